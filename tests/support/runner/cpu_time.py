"""A pytest plugin that measures the processor time of each test file (--cpu-report).

The time includes all descendants of pytest, such as daemons and playbooks. Guests and lab hosts are
not descendants, so only the elapsed time shows their cost.
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Generator
from contextlib import suppress
from pathlib import Path

import pytest

_SHOWN_FILES = 5


def process_tree_seconds() -> float:
    """Return the processor time of this process, and of its running and reaped descendants."""
    ticks: dict[int, int] = {}
    children: defaultdict[int, list[int]] = defaultdict(list)
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with suppress(OSError, IndexError):  # the process has exited
            fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
            children[int(fields[1])].append(pid)
            ticks[pid] = sum(map(int, fields[11:15]))

    def total(pid: int) -> int:
        return ticks[pid] + sum(map(total, children[pid]))

    return total(os.getpid()) / os.sysconf("SC_CLK_TCK")


class CpuReport:
    """Measures in each worker, and sends the figures to the main process inside test reports."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._file_began_at: float | None = None
        self._is_last_of_file = False
        self._cpu: defaultdict[str, float] = defaultdict(float)
        self._elapsed: defaultdict[str, float] = defaultdict(float)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None) -> None:
        if self._file_began_at is None:
            self._file_began_at = process_tree_seconds()
        self._is_last_of_file = nextitem is None or nextitem.path != item.path

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        if report.when == "teardown" and self._is_last_of_file and self._file_began_at is not None:
            now = process_tree_seconds()
            report.user_properties.append(("cpu_seconds", max(now - self._file_began_at, 0)))
            self._file_began_at = now
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._elapsed[report.fspath] += report.duration
        self._cpu[report.fspath] += dict(report.user_properties).get("cpu_seconds", 0)

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if hasattr(terminalreporter.config, "workerinput"):
            return
        rows = [
            f"{self._cpu[file]:.1f}s cpu {self._elapsed[file]:7.1f}s elapsed  {file}\n"
            for file in sorted(self._cpu, key=self._cpu.__getitem__, reverse=True)
        ]
        self._path.parent.mkdir(parents=True, exist_ok=True)
        self._path.write_text("".join(rows))
        terminalreporter.section(f"most expensive files; {self._path} lists all")
        terminalreporter.write("".join(rows[:_SHOWN_FILES]))


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--cpu-report", type=Path, metavar="FILE", help="write each file's processor time to FILE"
    )


def pytest_configure(config: pytest.Config) -> None:
    if path := config.getoption("--cpu-report"):
        config.pluginmanager.register(CpuReport(path))
