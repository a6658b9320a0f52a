"""Runs the stages of the release gate that have not passed on the current product.

The exit status is 0 only if all selected stages have passed on that product, or with --failed on
any product. A skip is not a pass.
"""

from __future__ import annotations

import argparse
import math
import os
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from threading import Event
from typing import TypeVar

import msgspec
import pytest

from tests.release_gate.commits import current_commit
from tests.release_gate.plan import Plan, load_plan
from tests.release_gate.processes import PYTEST, interrupt_on_signals, run
from tests.release_gate.record import DIRECTORY, WHOLE_STAGE, Attempt, Outcome, Record
from tests.release_gate.status import has_passed, is_outdated, status_lines

_PLAN = DIRECTORY / "stages.json"
_OPTIONS = ("-p", "tests.release_gate.results", f"--stages={_PLAN}", "--verbose", "--capture=no")
_NOTHING_WAS_DUE = pytest.ExitCode.NO_TESTS_COLLECTED

T = TypeVar("T")


class ReleaseGate:
    """One run of the selected stages."""

    def __init__(self, plan: Plan, options: argparse.Namespace) -> None:
        self._plan, self._options = plan, options
        selected = (name for name in plan.stages if name in (options.stages or plan.stages))
        self._names = sorted(selected, key=lambda name: plan.stages[name].minutes)
        self._commit, self._record = current_commit(), Record(plan.seed)
        self._deadline = time.monotonic() + options.minutes * 60
        self._stop = Event()

    def run(self) -> None:
        """Install what the due stages need, and then run those stages."""
        stages = self._plan.stages
        is_repeated = self._options.repeat == "all"
        due = [name for name in self._names if is_repeated or self._is_due(name)]
        DIRECTORY.mkdir(parents=True, exist_ok=True)
        _PLAN.write_bytes(msgspec.json.encode(self._plan))
        needed = {step for name in due for step in stages[name].needs}
        self._side_by_side(
            self._install, [step for step in self._plan.install if step in needed], 2
        )
        lanes: dict[int, list[str]] = {}
        for name in due:
            lanes.setdefault(0 if self._options.serial else stages[name].lane, []).append(name)
        self._side_by_side(self._run_lane, [lanes.pop(0, [])], 1)
        self._side_by_side(self._run_lane, lanes.values(), len(lanes) or 1)

    def report(self) -> bool:
        """Print the recorded results, and return whether the selected stages have passed."""
        histories = {name: self._record.history(name) for name in self._names}
        print(*status_lines(self._plan, histories), sep="\n")
        return not any(map(self._is_due, self._names))

    def _is_due(self, name: str) -> bool:
        history = self._record.history(name)
        if history.is_unfinished or not has_passed(history):
            return True
        return self._options.repeat != "failed" and is_outdated(history)

    def _stamp(self, name: str) -> tuple[Path, str]:
        """Return the file that marks a step as done, and the content that the file must have."""
        step = self._plan.install[name]
        content = step.script + self._commit * step.per_commit
        return DIRECTORY / f"install-{name}.done", content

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
            stage = self._plan.stages[name]
            fits = time.monotonic() + stage.minutes * 60 < self._deadline
            if not all(map(self._is_installed, stage.needs)):
                _announce(f"{name} cannot run, because its installation is incomplete")
            elif not (fits or self._plan.is_resumable(name)):
                _announce(f"{name} cannot be resumed, and does not fit into the remaining time")
            elif stage.script:
                self._run_script(name, stage.script)
            else:
                self._run_tests(name, stage.selectors)

    def _run_script(self, name: str, script: str) -> None:
        started = time.monotonic()
        if (status := self._execute(name, ["bash", "-exc", script])) is not None:
            self._record_result(name, Outcome.FAILED if status else Outcome.PASSED, started)

    def _run_tests(self, name: str, selectors: Sequence[str]) -> None:
        options = f"--stage={name}", f"--repeat={self._options.repeat}", f"--seed={self._plan.seed}"
        started, known = time.monotonic(), len(self._record.history(name).attempts)
        if self._execute(name, [*PYTEST, *_OPTIONS, *options, *selectors]) is None:
            return
        # pytest records a pass itself. Its exit status proves nothing, because a skip also gives 0.
        if all(each.test != WHOLE_STAGE for each in self._record.history(name).attempts[known:]):
            self._record_result(name, Outcome.FAILED, started)

    def _record_result(self, name: str, outcome: Outcome, started: float) -> None:
        times = round(time.time()), round(time.monotonic() - started)
        self._record.append(Attempt(name, WHOLE_STAGE, outcome, self._commit, *times))

    def _execute(self, name: str, command: Sequence[str]) -> int | None:
        if self._stop.is_set() or time.monotonic() >= self._deadline:
            return None
        path, started = DIRECTORY / f"{name}.log", time.monotonic()
        _announce(f"{name} begins: {path}")
        with path.open("a") as log:
            print(f"\n== {time.strftime('%F %T')}, commit {self._commit}", file=log, flush=True)
            status = run(command, self._deadline, log=log, stop=self._stop)
        ending = "has ended" if status in (0, _NOTHING_WAS_DUE) else "has FAILED"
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


def _announce(text: str) -> None:
    print(f"{time.strftime('%T')} {text}\n", end="", flush=True)


def main(arguments: Sequence[str], plan: Plan) -> int:
    """Run the command and return its exit status."""
    parser = argparse.ArgumentParser(prog="scripts/test --release-gate", description=__doc__)
    parser.add_argument("stages", nargs="*", metavar="STAGE", help=", ".join(plan.stages))
    parser.add_argument("--status", action="store_true", help="only print the stored results")
    parser.add_argument("--serial", action="store_true", help="run one stage at a time")
    parser.add_argument("--minutes", type=float, default=math.inf, help="stop after this time")
    scope = parser.add_mutually_exclusive_group()
    for option, repeat, text in (
        ("--failed", "failed", "omit the tests that have passed, at whichever commit"),
        ("--again", "all", "also run the tests that have passed"),
    ):
        scope.add_argument(option, dest="repeat", action="store_const", const=repeat, help=text)
    parser.set_defaults(repeat="outdated")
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
