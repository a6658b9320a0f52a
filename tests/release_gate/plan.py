"""The types of stages.toml."""

from __future__ import annotations

from functools import cached_property
from pathlib import Path

import msgspec

STAGES = Path(__file__).with_name("stages.toml")
BY_HAND = "by hand"


class Step(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A shell script that installs or builds something, once per checkout or once per commit."""

    script: str
    per_commit: bool = False


class Stage(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One run of pytest, or a shell script.

    :param tests: the names of the tests in each file. An empty list selects the whole file.
        A directory selects the tests that CI omits, except those that a longer path selects.
    :param minutes: the planned duration. The shorter stages of a lane run first.
    :param lane: lanes run side by side. A stage without a lane runs alone, before the lanes.
    :param needs: the steps of the installation.
    """

    minutes: int
    tests: dict[str, list[str]] = msgspec.field(default_factory=dict)
    script: str = ""
    lane: int = 0
    needs: tuple[str, ...] = ()

    @property
    def selectors(self) -> list[str]:
        """The arguments for pytest."""
        return [
            f"tests/{file}::{name}".removesuffix("::").removesuffix("/.")
            for file, names in self.tests.items()
            for name in names or [""]
        ]


class Plan(msgspec.Struct, frozen=True, dict=True, forbid_unknown_fields=True):
    """The seed, the installation and the stages.

    :param by_hand: the reason for each test that no stage runs.
    :param ordered: the files whose tests build on each other.
    """

    seed: int
    install: dict[str, Step]
    stages: dict[str, Stage]
    by_hand: dict[str, str] = msgspec.field(default_factory=dict)
    ordered: list[str] = msgspec.field(default_factory=list)

    def unit_of(self, test: str) -> str:
        """Return what must be repeated to repeat a test: the test itself, or its whole file."""
        file = test.partition("::")[0]
        return file if file.removeprefix("tests/") in self.ordered else test

    def is_resumable(self, name: str) -> bool:
        """Return whether an interrupted run of a stage can save work for the next run."""
        return any(file not in self.ordered for file in self.stages[name].tests)

    def home_of(self, test: str, *, in_ci: bool = False) -> str | None:
        """Return the stage with the most specific selector for a test, BY_HAND, or None."""
        file = test.partition("::")[0]
        directories = () if in_ci else map(str, Path(file).parents)
        for selector in (test, test.partition("[")[0], file, *directories):
            if selector in self._homes:
                return self._homes[selector]
        return None

    @cached_property
    def _homes(self) -> dict[str, str]:
        homes = {each: name for name, stage in self.stages.items() for each in stage.selectors}
        return homes | {f"tests/{selector}": BY_HAND for selector in self.by_hand}


def load_plan(path: Path = STAGES) -> Plan:
    """Read and validate a plan."""
    return msgspec.toml.decode(path.read_bytes(), type=Plan)
