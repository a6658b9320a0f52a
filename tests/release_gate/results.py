"""A pytest plugin that runs the due tests of one stage, and records each attempt."""

from __future__ import annotations

import time
from collections.abc import Generator
from pathlib import Path

import msgspec
import pytest

from tests.release_gate.commits import current_commit
from tests.release_gate.plan import Plan
from tests.release_gate.record import WHOLE_STAGE, Attempt, Outcome, Record
from tests.support.runner.selection import is_beyond_ci, keep

# pytest collects nothing if all tests of a stage have passed earlier.
_SUCCESS = (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED)


class Recorder:
    """Deselects the tests that have passed or belong to another stage, and records the others."""

    def __init__(self, plan: Plan, stage: str, repeat: str) -> None:
        self._stage, self._repeat = stage, repeat
        self._plan, self._commit, self._record = plan, current_commit(), Record(plan.seed)
        self._tests: set[str] = set()
        self._reports: list[pytest.TestReport] = []

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if report.skipped and self._plan.home_of(report.nodeid) in (self._stage, None):
            self._tests.add(report.nodeid)
            self._append(report.nodeid, Outcome.SKIPPED)

    @pytest.hookimpl(wrapper=True)
    def pytest_collection_modifyitems(
        self, config: pytest.Config, items: list[pytest.Item]
    ) -> Generator[None, None, None]:
        keep(config, items, self._is_own)
        yield
        self._tests |= {item.nodeid for item in items}
        if self._repeat != "all":
            units = set(map(self._plan.unit_of, self._tests - self._passes().keys()))
            keep(config, items, lambda item: self._plan.unit_of(item.nodeid) in units)
        self._start_with_unproven_files(items)

    def _start_with_unproven_files(self, items: list[pytest.Item]) -> None:
        # A test that has never passed is the most likely to find a fault, and after the fix the
        # stage starts again.
        attempts = self._record.history(self._stage).attempts
        proven = {attempt.test for attempt in attempts if attempt.outcome is Outcome.PASSED}
        unproven_files = {item.path for item in items if item.nodeid not in proven}
        items.sort(key=lambda item: item.path not in unproven_files)

    def _is_own(self, item: pytest.Item) -> bool:
        return self._plan.home_of(item.nodeid, in_ci=not is_beyond_ci(item)) == self._stage

    def _passes(self) -> dict[str, Attempt]:
        """Return the passes that count: those at this commit, or with --failed at any commit."""
        commit = None if self._repeat == "failed" else self._commit
        passes = self._record.history(self._stage).passes(commit)
        return {test: attempt for test, attempt in passes.items() if test in self._tests}

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._reports.append(report)
        if report.failed:  # pytest prints the cause only at the end of the stage.
            print(f"\n{report.longreprtext}", flush=True)

    def pytest_runtest_logfinish(self, nodeid: str) -> None:
        reports, self._reports = self._reports, []
        outcome = Outcome.SKIPPED
        if any(report.failed for report in reports):
            outcome = Outcome.FAILED
        elif any(report.when == "call" and report.passed for report in reports):
            outcome = Outcome.PASSED
        self._append(nodeid, outcome, sum(report.duration for report in reports))

    def pytest_sessionfinish(self, exitstatus: int) -> None:
        if any(report.failed for report in self._reports):  # interrupted during the teardown
            self.pytest_runtest_logfinish(self._reports[0].nodeid)
        passes = self._passes()
        if passes and passes.keys() == self._tests and exitstatus in _SUCCESS:
            earlier = {attempt.commit for attempt in passes.values()} - {self._commit}
            seconds = sum(attempt.seconds for attempt in passes.values())
            self._append(WHOLE_STAGE, Outcome.PASSED, seconds, tuple(sorted(earlier)))

    def _append(
        self, test: str, outcome: Outcome, seconds: float = 0, earlier_commits: tuple[str, ...] = ()
    ) -> None:
        times = round(time.time()), round(seconds)
        self._record.append(
            Attempt(self._stage, test, outcome, self._commit, *times, earlier_commits)
        )


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--stages", type=Path, help="the plan of the release gate, as JSON")
    parser.addoption("--stage", help="the stage of the release gate")
    parser.addoption("--repeat", choices=("outdated", "failed", "all"), help="the tests to run")


def pytest_configure(config: pytest.Config) -> None:
    plan = msgspec.json.decode(config.option.stages.read_bytes(), type=Plan)
    config.pluginmanager.register(Recorder(plan, config.option.stage, config.option.repeat))
