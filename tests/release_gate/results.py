"""The stored results of the stages, and the pytest plugin that writes them after each test."""

from __future__ import annotations

import time
from collections.abc import Generator
from pathlib import Path

import msgspec
import pytest

from tests.support.runner.long_results import Outcome, save
from tests.support.runner.selection import keep


class Result(msgspec.Struct):
    """The latest run of a test. `is_retry` means that the test had failed at the same commit."""

    outcome: Outcome
    commit: str
    started_at: float
    seconds: float = 0.0
    is_retry: bool = False


class StageResults(msgspec.Struct):
    """The result of each test of a stage, or None for a test that has not run.

    :param arguments: the seed and the selectors of the latest run.
    :param commit: the commit of the latest run.
    :param succeeded: whether that run of pytest has ended without an error.
    """

    arguments: list[str] = msgspec.field(default_factory=list)
    commit: str = ""
    succeeded: bool = False
    tests: dict[str, Result | None] = msgspec.field(default_factory=dict)

    def passes(self, commit: str | None = None) -> dict[str, Result]:
        """Return the tests that have passed at a commit, or by default at any commit."""
        return {
            name: result
            for name, result in self.tests.items()
            if result and result.outcome is Outcome.PASSED and commit in (None, result.commit)
        }

    def has_passed(self, arguments: list[str], commit: str | None = None) -> bool:
        """Return whether every test that the arguments select has passed."""
        is_complete = self.succeeded and self.arguments == arguments
        return is_complete and len(self.passes(commit)) == len(self.tests) > 0


def load(path: Path) -> StageResults:
    """Return the stored results, which are empty for a stage that has never run."""
    return msgspec.json.decode(path.read_bytes() if path.exists() else b"{}", type=StageResults)


class Recorder:
    """Deselects the tests that have a stored pass, and stores the results of the others."""

    def __init__(self, path: Path) -> None:
        self._path, self._stage = path, load(path)
        self._reports: list[pytest.TestReport] = []
        self._skipped_files: list[str] = []

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if report.skipped:
            self._skipped_files.append(report.nodeid)

    @pytest.hookimpl(wrapper=True)
    def pytest_collection_modifyitems(
        self, session: pytest.Session, items: list[pytest.Item]
    ) -> Generator[None, None, None]:
        yield
        if session.testsfailed:  # The list is incomplete, and no test will run.
            return
        stage = self._stage
        stage.tests = {item.nodeid: stage.tests.get(item.nodeid) for item in items}
        for file in self._skipped_files:
            stage.tests[file] = Result(Outcome.SKIPPED, stage.commit, time.time())
        save(self._path, stage)
        passes = stage.passes()
        keep(session.config, items, lambda item: item.nodeid not in passes)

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
        commit, last = self._stage.commit, self._stage.tests[nodeid]
        is_retry = last is not None and (last.outcome, last.commit) == (Outcome.FAILED, commit)
        seconds = sum(report.duration for report in reports)
        self._stage.tests[nodeid] = Result(outcome, commit, reports[0].start, seconds, is_retry)
        save(self._path, self._stage)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--stage-results", type=Path, help="the results of a release gate's stage")


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Recorder(config.getoption("--stage-results")))
