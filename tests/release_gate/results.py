"""A pytest plugin that runs the due tests of one stage, and records each attempt in the ledger."""

from __future__ import annotations

import time
from collections.abc import Generator
from pathlib import Path

import msgspec
import pytest

from tests.release_gate import ledger
from tests.release_gate.ledger import WHOLE_STAGE, Attempt, Outcome
from tests.release_gate.plan import Plan
from tests.release_gate.revision import all_tests_digest, current_revision, support_digest
from tests.support.runner.retries import EXCUSABLE
from tests.support.runner.selection import is_beyond_ci, keep

# pytest collects nothing if all tests of a stage have passed earlier.
_SUCCESS = (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED)


class Recorder:
    """Deselects the tests that have passed or belong to another stage, and records the others."""

    def __init__(self, plan: Plan, stage: str, repeat: str) -> None:
        self._stage, self._repeat = stage, repeat
        self._plan, self._revision = plan, current_revision()
        self._test_code: dict[str, str] = {}
        self._reports: list[pytest.TestReport] = []

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if report.skipped and self._plan.home_of(report.nodeid) in (self._stage, None):
            self._test_code[report.nodeid] = ""
            self._record(report.nodeid, Outcome.SKIPPED, "")

    @pytest.hookimpl(wrapper=True)
    def pytest_collection_modifyitems(
        self, config: pytest.Config, items: list[pytest.Item]
    ) -> Generator[None, None, None]:
        keep(config, items, self._is_own)
        yield
        files = {item.path for item in items}
        digests = {file: support_digest(file.relative_to(Path.cwd())) for file in files}
        self._test_code |= {item.nodeid: digests[item.path] for item in items}
        due = self._without_pass(None if self._repeat == "failed" else self._revision.product)
        if self._repeat != "all":
            units = set(map(self._plan.unit_of, due))
            keep(config, items, lambda item: self._plan.unit_of(item.nodeid) in units)
        self._start_with_unproven_files(items)

    def _start_with_unproven_files(self, items: list[pytest.Item]) -> None:
        # A test that has never passed is the most likely to find a fault, and a fix of the product
        # outdates every pass before the fix.
        attempts = ledger.load(self._stage)
        proven = {attempt.test for attempt in attempts if attempt.outcome is Outcome.PASSED}
        unproven_files = {item.path for item in items if item.nodeid not in proven}
        items.sort(key=lambda item: item.path not in unproven_files)

    def _is_own(self, item: pytest.Item) -> bool:
        return self._plan.home_of(item.nodeid, in_ci=not is_beyond_ci(item)) == self._stage

    def _without_pass(self, product: str | None) -> set[str]:
        attempts = ledger.load(self._stage)
        return {
            test
            for test, code in self._test_code.items()
            if not ledger.has_passed(attempts, test, code, product)
        }

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._reports.append(report)
        if report.failed:  # pytest prints the cause only at the end of the stage.
            print(f"\n{report.longreprtext}", flush=True)

    def pytest_runtest_logfinish(self, nodeid: str) -> None:
        reports, self._reports = self._reports, []
        outcome = Outcome.SKIPPED
        if failed := [report for report in reports if report.failed]:
            is_excusable = all(EXCUSABLE in report.user_properties for report in failed)
            outcome = Outcome.TIMED_OUT if is_excusable else Outcome.FAILED
        elif any(report.when == "call" and report.passed for report in reports):
            outcome = Outcome.PASSED
        seconds = sum(report.duration for report in reports)
        self._record(nodeid, outcome, self._test_code[nodeid], seconds)

    def pytest_sessionfinish(self, exitstatus: int) -> None:
        if any(report.failed for report in self._reports):  # interrupted during the teardown
            self.pytest_runtest_logfinish(self._reports[0].nodeid)
        is_complete = self._test_code and not self._without_pass(self._revision.product)
        if is_complete and exitstatus in _SUCCESS:
            self._record(WHOLE_STAGE, Outcome.PASSED, all_tests_digest())

    def _record(self, test: str, outcome: Outcome, code: str, seconds: float = 0) -> None:
        times = round(time.time() - seconds), round(seconds)
        ledger.append(Attempt(self._stage, test, outcome, self._revision, code, *times))


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--stages", type=Path, help="the plan of the release gate, as JSON")
    parser.addoption("--stage", help="the stage of the release gate")
    parser.addoption("--repeat", choices=("outdated", "failed", "all"), help="the tests to run")


def pytest_configure(config: pytest.Config) -> None:
    plan = msgspec.json.decode(config.option.stages.read_bytes(), type=Plan)
    config.pluginmanager.register(Recorder(plan, config.option.stage, config.option.repeat))
