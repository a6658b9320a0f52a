"""The types of stages.toml."""

from __future__ import annotations

from pathlib import Path

import msgspec

STAGES = Path(__file__).with_name("stages.toml")


class Step(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A shell script that installs or builds something, once per checkout or once per commit."""

    script: str
    per_commit: bool = False


class Stage(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One run of pytest.

    :param tests: the names of the tests in each file. An empty list selects the whole file.
    :param minutes: the planned duration, which is not enforced.
    :param lane: lanes run side by side. A stage without a lane runs alone, at the end.
    :param needs: the steps of the installation.
    :param is_ordered: the tests build on each other, and are repeated only together.
    """

    tests: dict[str, list[str]]
    minutes: int
    lane: int = 0
    needs: tuple[str, ...] = ()
    is_ordered: bool = False

    @property
    def selectors(self) -> list[str]:
        """The arguments for pytest."""
        return [
            f"tests/{file}::{name}".removesuffix("::")
            for file, names in self.tests.items()
            for name in names or [""]
        ]


class Plan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The seed, the installation and the stages."""

    seed: int
    install: dict[str, Step]
    stages: dict[str, Stage]


def load_plan(path: Path = STAGES) -> Plan:
    """Read and validate a plan."""
    return msgspec.toml.decode(path.read_bytes(), type=Plan)
