"""A pytest plugin that decides which failures a second attempt may excuse.

A retry excuses only a time-out of a test that .ci/flaky-tests.toml lists. A wrong result can be a
rare safety violation, and an unlisted time-out would be forgotten.
"""

from __future__ import annotations

import subprocess
import tomllib
from collections.abc import Generator
from dataclasses import dataclass
from pathlib import Path

import pytest

from blixard.model.errors import BlixardError, Code
from tests.support.waiting import TimedOut

FLAKY_TESTS = ".ci/flaky-tests.toml"
EXCUSABLE = ("excusable", True)
"""The user property of a failed report that a retry may excuse."""


@dataclass(frozen=True)
class FlakyTest:
    """A test that can time out. The entry expires when the project's version reaches `fix_by`."""

    test: str
    cause: str
    fix_by: str


def load_flaky_tests(root: Path) -> list[FlakyTest]:
    """Return the entries of a checkout's list."""
    entries = tomllib.loads((root / FLAKY_TESTS).read_text()).get("flaky", [])
    return [FlakyTest(**entry) for entry in entries]


def is_timeout(error: BaseException) -> bool:
    """Return whether an error says only that something took too long."""
    if isinstance(error, BaseExceptionGroup):
        return all(map(is_timeout, error.exceptions))
    if isinstance(error, BlixardError):
        return error.code is Code.DEADLINE_EXCEEDED
    if isinstance(error, pytest.fail.Exception):
        return str(error).endswith("from pytest-timeout.")
    # The name also matches Playwright's class, which does not inherit from the built-in class.
    is_named = type(error).__name__ == "TimeoutError"
    return is_named or isinstance(error, TimedOut | subprocess.TimeoutExpired)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed and call.excinfo and is_timeout(call.excinfo.value):
        names = (item.nodeid, item.nodeid.partition("[")[0])
        if any(entry.test in names for entry in load_flaky_tests(item.config.rootpath)):
            report.user_properties.append(EXCUSABLE)
    return report


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--retry-list",
        type=Path,
        metavar="FILE",
        help="write the failed tests to FILE, if a retry may excuse all of them",
    )


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, exitstatus: int) -> None:
    path, stats = terminalreporter.config.getoption("--retry-list"), terminalreporter.stats
    if not path or exitstatus != pytest.ExitCode.TESTS_FAILED:
        return
    failed = stats.get("failed", []) + stats.get("error", [])
    is_excusable = all(EXCUSABLE in getattr(report, "user_properties", ()) for report in failed)
    # With --maxfail, the remaining tests may not have run.
    if is_excusable and not terminalreporter.config.getoption("maxfail"):
        path.write_text("".join(sorted({f"{report.nodeid}\n" for report in failed})))
