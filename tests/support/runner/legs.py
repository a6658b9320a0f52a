"""A pytest plugin that divides the tests of scripts/test into legs, and runs one leg.

One process collects the whole tree, and writes a list of test IDs for each leg (--write-legs).
The process of a leg then imports only its own files (--leg).
"""

from __future__ import annotations

import os
import tomllib
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.runner.selection import keep

COSTS = tomllib.loads((Path(__file__).parents[2] / "costs.toml").read_text())

SCOPES = {
    "fast": ("fast",),
    "default": ("smoke", "fast"),
    "extended": ("lab", "guests", "slow", "web", "expensive", "backend", "openapi"),
}
"""The groups of each scope. The longest legs come first, so that all cores are busy to the end."""
_GROUPS_BY_PATH = {
    "tests/system/lab/": "lab",
    "tests/web/": "web",
    "tests/transport/http/test_openapi_live.py": "openapi",
}
_BACKEND = tuple(
    f"tests/hypervisor/contract/test_{name}.py"
    for name in ("backend", "clone", "snapshots", "volumes")
)
"""These tests see only their own domains, and can share libvirtd with the leg `guests`."""
_LEGS_PER_CORE = {"fast": 2, "slow": 3, "expensive": 2}
_UNLISTED_FILE_SECONDS = {"slow": 10}


@dataclass(frozen=True)
class Case:
    """A collected test."""

    id: str
    markers: frozenset[str]

    @property
    def file(self) -> str:
        """The path below the directory `tests`."""
        return self.id.partition("::")[0].removeprefix("tests/")

    @property
    def group(self) -> str | None:
        """The kind of leg that runs the test, or None if CI omits the test."""
        if self.markers & {"long", "benchmark"}:
            return None
        if not self.markers & {"slow", "libvirt"}:
            return "expensive" if self.markers & {"programs", "expensive"} else "fast"
        if "smoke" in self.markers:
            return "smoke"
        if "libvirt" in self.markers:
            return "backend" if self.id.startswith(_BACKEND) else "guests"
        by_path = (group for path, group in _GROUPS_BY_PATH.items() if self.id.startswith(path))
        return next(by_path, "slow")


def divide(cases: Sequence[Case], seconds: Mapping[str, float], count: int) -> list[list[Case]]:
    """Divide the files among at most `count` legs of about equal duration."""
    by_file = defaultdict[str, list[Case]](list)
    for case in cases:
        by_file[case.file].append(case)
    legs: list[list[Case]] = [[] for _ in range(count)]
    totals = [0.0] * count
    for file in sorted(by_file, key=lambda file: -seconds[file]):
        shortest = totals.index(min(totals))
        legs[shortest] += by_file[file]
        totals[shortest] += seconds[file]
    return [leg for leg in legs if leg]


class LegWriter:
    """Writes the file NAME.tests for each leg of a scope, and their names to the file `order`."""

    def __init__(self, directory: Path, scope: str) -> None:
        self._directory, self._scope = directory, scope
        self._summary = ""

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed:
            raise session.Interrupted("errors during collection")
        cases = [_case(item) for item in session.items]
        chosen = [case for case in cases if case.group in SCOPES[self._scope]]
        names = []
        for group in SCOPES[self._scope]:
            of_group = [case for case in chosen if case.group == group]
            count = _LEGS_PER_CORE.get(group, 0) * len(os.sched_getaffinity(0)) or 1
            legs = divide(of_group, _seconds(group, of_group, chosen), count)
            for number, leg in enumerate(legs, 1):
                names.append(f"{group}-{number}" if len(legs) > 1 else group)
                _write_lines(self._directory / f"{names[-1]}.tests", (case.id for case in leg))
        _write_lines(self._directory / "order", names)
        self._summary = f"{len(chosen)} of {len(cases)} tests run in {len(names)} legs"
        return True

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        terminalreporter.write_line(self._summary)


def _case(item: pytest.Item) -> Case:
    return Case(item.nodeid, frozenset(marker.name for marker in item.iter_markers()))


def _seconds(group: str, of_group: list[Case], of_scope: list[Case]) -> dict[str, float]:
    """Estimate how long a group's tests take in each file."""
    listed = COSTS["seconds"] if group in SCOPES["extended"] else {}
    totals = Counter(case.file for case in of_scope)
    return {
        file: listed.get(file, _UNLISTED_FILE_SECONDS.get(group, 3)) * count / totals[file]
        for file, count in Counter(case.file for case in of_group).items()
    }


def _write_lines(path: Path, lines: Iterable[str]) -> None:
    path.write_text("".join(f"{line}\n" for line in lines))


class LegSelector:
    """Selects exactly the tests that a file lists."""

    def __init__(self, path: Path, root: Path) -> None:
        self._tests = set(path.read_text().splitlines())
        files = {root / test.partition("::")[0] for test in self._tests}
        self._paths = files.union(*(file.parents for file in files))

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        return None if collection_path in self._paths else True

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(
        self, session: pytest.Session, items: list[pytest.Item]
    ) -> None:
        keep(session.config, items, lambda item: item.nodeid in self._tests)
        if not session.testsfailed and (missing := self._tests - {item.nodeid for item in items}):
            raise pytest.UsageError(f"{min(missing)} was not found: a test's ID must not be random")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--write-legs", type=Path, metavar="DIRECTORY", help="only plan the legs")
    parser.addoption("--scope", choices=SCOPES, default="default", help="the legs to plan")
    parser.addoption("--leg", type=Path, metavar="FILE", help="run the tests that FILE lists")


def pytest_configure(config: pytest.Config) -> None:
    options = config.option
    if options.write_legs:
        config.pluginmanager.register(LegWriter(options.write_legs, options.scope))
    if options.leg:
        config.pluginmanager.register(LegSelector(options.leg, config.rootpath))
