"""Runs the tests that CI omits, file by file, and resumes an earlier run of the same commit.

Further options go to pytest. They can deselect tests, so the results of such a run are not stored.
"""

from __future__ import annotations

import argparse
import math
import os
import random
import re
import shlex
import subprocess
import sys
import time
from collections.abc import Sequence
from itertools import takewhile
from pathlib import Path
from xml.etree import ElementTree

import pytest

from tests.support.runner import long_results
from tests.support.runner.long_results import Outcome, Result
from tests.support.runner.processes import PYTEST, current_commit, interrupt_on_signals, run

RESULTS = Path(".cache/long/results.json")
_JUNIT = RESULTS.with_name("junit.xml")
_REAL_HOST = "tests/system/real_host/"
_PYTEST = (*PYTEST, "-q", "--beyond-ci")


def main(arguments: Sequence[str]) -> int:
    """Run the pending parts and print the table. Return 1 if a part has failed at this commit."""
    options, rest = _parser().parse_known_args(arguments)
    paths = list(takewhile(lambda argument: not argument.startswith("-"), rest))
    pytest_options = rest[len(paths) :]
    commands = [] if rest else options.command
    names = [*_test_files(paths or ["tests"]), *commands]
    commit = current_commit()
    results = {} if pytest_options else long_results.load(RESULTS)
    deadline = time.monotonic() + options.minutes * 60
    seed = options.seed or random.SystemRandom().randrange(1, 2**31)
    os.environ["PYTHONHASHSEED"] = os.environ["BLIXARD_TEST_SEED"] = str(seed)
    due = names if options.again else long_results.pending(names, results, commit)
    for number, name in enumerate([] if options.status else due, 1):
        if time.monotonic() >= deadline:
            break
        print(f"\n== {name} ({number} of {len(due)}, seed {seed})", flush=True)
        started_at = time.time()
        if name in commands:
            outcome, skipped = _outcome(run(shlex.split(name), deadline)), 0
        else:
            outcome, skipped = _run_file(name, [f"--seed={seed}", *pytest_options], deadline)
        passed_earlier = results[name].passed_commit if name in results else ""
        results[name] = Result(
            outcome=outcome,
            commit=commit,
            passed_commit=commit if outcome is Outcome.PASSED else passed_earlier,
            seed=seed,
            started_at=started_at,
            seconds=time.time() - started_at,
            skipped_tests=skipped,
        )
        if not pytest_options:
            long_results.save(RESULTS, results)
        if outcome is Outcome.INTERRUPTED:
            break
    print(f"\n{long_results.table(names, results, commit)}")
    selected = (results[name] for name in names if name in results)
    return int(any(last.outcome is Outcome.FAILED and last.commit == commit for last in selected))


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        usage="scripts/test --long [PATH...] [OPTION...]", description=__doc__, allow_abbrev=False
    )
    parser.add_argument("--minutes", type=float, default=math.inf, help="stop after this time")
    parser.add_argument("--status", action="store_true", help="only print the stored results")
    parser.add_argument("--again", action="store_true", help="also run the files that have passed")
    parser.add_argument("--seed", type=int, help="replay this seed (default: a fresh seed)")
    parser.add_argument(
        "--command", action="append", default=[], help="a part that is not a test file"
    )
    return parser


def _test_files(paths: Sequence[str]) -> list[str]:
    """Return the files below the paths that have tests beyond those of CI."""
    command = [*_PYTEST, "--collect-only", *paths]
    listed = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    if listed.returncode or any("::" in path for path in paths):
        sys.exit(f"{listed.stdout}\nname files or directories with long tests; -k selects one test")
    return list(dict.fromkeys(re.findall(r"(?m)^(\S+\.py)::", listed.stdout)))


def _run_file(file: str, options: Sequence[str], deadline: float) -> tuple[Outcome, int]:
    """Return the outcome of a test file, and the number of skipped tests."""
    # The image is built here, so that the build does not count against a test's time limit.
    status = run(["scripts/real-host", "build"], deadline) if file.startswith(_REAL_HOST) else 0
    if status == 0:
        status = run([*_PYTEST, f"--junitxml={_JUNIT}", file, *options], deadline)
    if status not in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED):
        return _outcome(status), 0
    counts = ElementTree.parse(_JUNIT).getroot()[0].attrib
    skipped = int(counts["skipped"])
    return Outcome.SKIPPED if skipped == int(counts["tests"]) else Outcome.PASSED, skipped


def _outcome(status: int | None) -> Outcome:
    return {None: Outcome.INTERRUPTED, 0: Outcome.PASSED}.get(status, Outcome.FAILED)


if __name__ == "__main__":
    interrupt_on_signals()
    sys.exit(main(sys.argv[1:]))
