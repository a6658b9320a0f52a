"""Runs the tests of the release gate that have not passed at this commit.

The exit status is 0 only if every test of the selected stages has passed. A skip is not a pass.
"""

from __future__ import annotations

import argparse
import os
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from threading import Event
from typing import TypeVar

import pytest

from tests.release_gate import results
from tests.release_gate.plan import Plan, load_plan
from tests.support.runner.long_results import Outcome, save
from tests.support.runner.processes import PYTEST, current_commit, interrupt_on_signals, run

DIRECTORY = Path(".cache/release-gate")
_OPTIONS = ("-p", "tests.release_gate.results", "--verbose", "--capture=no")
# pytest collects nothing if all tests of a stage have a stored pass.
_PYTEST_SUCCESS = (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED)
_ROW = "{:<15}{:<12}{:>6}{:>9}{:>9}  {:<18}{}".format

T = TypeVar("T")


class ReleaseGate:
    """One run of the selected stages."""

    def __init__(self, plan: Plan, options: argparse.Namespace) -> None:
        self._plan, self._options = plan, options
        self._names = [name for name in plan.stages if name in (options.stages or plan.stages)]
        self._commit = current_commit()
        self._required_commit = None if options.failed else self._commit
        self._stop = Event()

    def run(self) -> None:
        """Install what the due stages need, and then run those stages."""
        stages = self._plan.stages
        due = [name for name in self._names if self._options.again or not self._has_passed(name)]
        for name in due:
            self._discard_outdated_passes(name)
        needed = {step for name in due for step in stages[name].needs}
        self._side_by_side(
            self._install, [step for step in self._plan.install if step in needed], 2
        )
        lanes: dict[int, list[str]] = {}
        for name in due:
            lanes.setdefault(0 if self._options.serial else stages[name].lane, []).append(name)
        alone = lanes.pop(0, [])
        self._side_by_side(self._run_lane, lanes.values(), len(lanes) or 1)
        self._side_by_side(self._run_lane, [alone], 1)

    def report(self) -> bool:
        """Print the stored results, and return whether the selected stages have passed."""
        print(_ROW("stage", "result", "tests", "minutes", "planned", "last run", "commits"))
        for name in self._names:
            self._print_stage(name)
        passed = sum(map(self._has_passed, self._names))
        where = self._required_commit or "the listed commits"
        print(f"\n{passed} of {len(self._plan.stages)} stages have passed at {where}")
        return passed == len(self._names)

    def _print_stage(self, name: str) -> None:
        stored = results.load(_file(name))
        ran = [result for result in stored.tests.values() if result]
        if stored.has_passed(self._arguments(name)):
            state = "passed" if self._has_passed(name) else "outdated"
        else:
            state = "FAILED" if any(r.outcome is Outcome.FAILED for r in ran) else "incomplete"
        last = max((result.started_at for result in ran), default=0)
        date = time.strftime("%F %R", time.localtime(last)) if ran else "-"
        count = f"{len(stored.passes())}/{len(stored.tests)}"
        minutes = f"{sum(result.seconds for result in ran) / 60:.1f}"
        commits = " ".join(sorted({result.commit for result in ran}))
        print(_ROW(name, state, count, minutes, self._plan.stages[name].minutes, date, commits))
        for test, result in stored.tests.items():
            if result and result.outcome is not Outcome.PASSED:
                print(f"  {result.outcome}: {test}")
            elif result and result.is_retry:
                print(f"  flaky: {test}")

    def _arguments(self, name: str) -> list[str]:
        return [f"--seed={self._plan.seed}", *self._plan.stages[name].selectors]

    def _has_passed(self, name: str) -> bool:
        return results.load(_file(name)).has_passed(self._arguments(name), self._required_commit)

    def _discard_outdated_passes(self, name: str) -> None:
        stored, arguments = results.load(_file(name)), self._arguments(name)
        has_new_seed = stored.arguments[:1] != arguments[:1]
        repeats_all = self._options.again or self._plan.stages[name].is_ordered or has_new_seed
        kept = {} if repeats_all else stored.passes(self._required_commit)
        tests = stored.tests | dict.fromkeys(stored.passes()) | kept
        save(_file(name), results.StageResults(arguments, self._commit, tests=tests))

    def _stamp(self, name: str) -> tuple[Path, str]:
        """Return the file that marks a step as done, and the content that the file must have."""
        step = self._plan.install[name]
        return DIRECTORY / f"install-{name}.done", step.script + self._commit * step.per_commit

    def _is_installed(self, name: str) -> bool:
        file, content = self._stamp(name)
        return file.exists() and file.read_text() == content

    def _install(self, name: str) -> None:
        if self._is_installed(name):
            return
        file, content = self._stamp(name)
        file.unlink(missing_ok=True)
        if self._execute(f"install-{name}", ["bash", "-exc", self._plan.install[name].script]) == 0:
            file.write_text(content)

    def _run_lane(self, names: Iterable[str]) -> None:
        for name in names:
            if not all(map(self._is_installed, self._plan.stages[name].needs)):
                _announce(f"{name} cannot run, because its installation has failed")
                continue
            command = [*PYTEST, *_OPTIONS, f"--stage-results={_file(name).resolve()}"]
            status = self._execute(name, [*command, *self._arguments(name)], _PYTEST_SUCCESS)
            stored = results.load(_file(name))
            stored.succeeded = status in _PYTEST_SUCCESS
            save(_file(name), stored)

    def _execute(
        self, name: str, command: Sequence[str], success: Sequence[int] = (0,)
    ) -> int | None:
        if self._stop.is_set():
            return None
        path, started = DIRECTORY / f"{name}.log", time.monotonic()
        _announce(f"{name} begins: {path}")
        with path.open("a") as log:
            print(f"\n== {time.strftime('%F %T')}, commit {self._commit}", file=log, flush=True)
            status = run(command, log=log, stop=self._stop)
        ending = "has ended" if status in success else "has FAILED"
        if status is None:
            ending = "was interrupted"
        _announce(f"{name} {ending} after {(time.monotonic() - started) / 60:.1f} minutes")
        return status

    def _side_by_side(self, work: Callable[[T], None], items: Iterable[T], count: int) -> None:
        with ThreadPoolExecutor(count) as threads:
            try:
                list(threads.map(work, items))
            except BaseException:
                self._stop.set()
                raise


def _file(stage: str) -> Path:
    return DIRECTORY / f"{stage}.json"


def _announce(text: str) -> None:
    print(f"{time.strftime('%T')} {text}\n", end="", flush=True)


def main(arguments: Sequence[str], plan: Plan) -> int:
    """Run the command and return its exit status."""
    parser = argparse.ArgumentParser(prog="scripts/test --release-gate", description=__doc__)
    parser.add_argument("stages", nargs="*", metavar="STAGE", help=", ".join(plan.stages))
    parser.add_argument("--status", action="store_true", help="only print the stored results")
    parser.add_argument("--serial", action="store_true", help="run one stage at a time")
    scope = parser.add_mutually_exclusive_group()
    scope.add_argument("--failed", action="store_true", help="keep the passes of other commits")
    scope.add_argument("--again", action="store_true", help="also run the tests that have passed")
    options = parser.parse_intermixed_args(arguments)
    if unknown := set(options.stages) - plan.stages.keys():
        parser.error(f"there is no stage {min(unknown)}: see --help")
    gate = ReleaseGate(plan, options)
    if not options.status:
        with suppress(KeyboardInterrupt):
            gate.run()
    return 0 if gate.report() else 1


if __name__ == "__main__":
    interrupt_on_signals()
    os.environ.pop("PYTEST_ADDOPTS", None)  # These options could deselect tests.
    os.environ |= {
        "RELEASE_DIRECTORY": str(DIRECTORY.resolve() / "release"),
        "PYTEST_TIMEOUT": "1800",  # Three stages share the processor.
        "PYTHONUNBUFFERED": "1",
    }
    sys.exit(main(sys.argv[1:], load_plan()))
