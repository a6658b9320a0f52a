"""A pytest plugin that fails each skipped test that is not on a list (--allowed-skips).

Without the list, a missing program or a broken libvirt would turn whole suites off unnoticed.
"""

from __future__ import annotations

import tomllib
from collections.abc import Generator
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

import pytest

Report = TypeVar("Report", pytest.TestReport, pytest.CollectReport)


@dataclass(frozen=True)
class AllowedSkip:
    """Tests whose ID starts with `tests` may skip with a message that contains `message`."""

    tests: str
    message: str
    reason: str


class SkipCheck:
    """Turns the report of an unlisted skip into the report of a failure."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._allowed = [AllowedSkip(**entry) for entry in tomllib.loads(path.read_text())["skip"]]

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self) -> Generator[None, Report, Report]:
        return self._checked((yield))

    @pytest.hookimpl(wrapper=True)
    def pytest_make_collect_report(self) -> Generator[None, Report, Report]:
        return self._checked((yield))

    def _checked(self, report: Report) -> Report:
        # An expected failure also counts as skipped, but has a traceback instead of this tuple.
        if not report.skipped or not isinstance(report.longrepr, tuple):
            return report
        message = report.longrepr[2]
        if not any(
            report.nodeid.startswith(skip.tests) and skip.message in message
            for skip in self._allowed
        ):
            report.outcome = "failed"
            report.longrepr = (
                f"{message}\nThis skip is not allowed: provide what the test needs, or add the "
                f"skip and its reason to {self._path}."
            )
        return report


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--allowed-skips", type=Path, metavar="FILE", help="fail each skip that FILE does not list"
    )


def pytest_configure(config: pytest.Config) -> None:
    if path := config.getoption("--allowed-skips"):
        config.pluginmanager.register(SkipCheck(path))
