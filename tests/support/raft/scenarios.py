"""Checks and regenerates the expected output of Blixard's own scenarios in tests/scenarios.

    python -m tests.support.raft.scenarios tests/scenarios/figure_8.txt ...

This writes the Raft core's current output into the files. Review the diff before committing.
"""

from __future__ import annotations

import sys
from difflib import unified_diff
from pathlib import Path

from tests.support.raft.datadriven import read
from tests.support.raft.interaction import Interaction

SCENARIOS = Path(__file__).parents[2] / "scenarios"


def first_difference(path: Path) -> str:
    """Return the first diff between a scenario and the core's output, or an empty string."""
    interaction = Interaction()
    for directive in read(path):
        try:
            got = interaction.run(directive)
        except Exception as error:  # report a crash in the core as a difference
            got = f"{type(error).__name__}: {error}"
        if got != directive.expected:
            lines = unified_diff(
                directive.expected.splitlines(), got.splitlines(), "expected", "got", lineterm=""
            )
            return "\n".join([f"{directive.place}: {directive.command}", *lines])
    return ""


def regenerate(path: Path) -> str:
    """Return the scenario's text with the core's current output."""
    interaction, lines = Interaction(), path.read_text().splitlines()
    found: list[str] = []
    at = 0
    for directive in read(path):
        start = int(directive.place.rpartition(":")[2]) - 1
        end = lines.index("----", start)
        found += [*lines[at : end + 1], *interaction.run(directive).splitlines()]
        at = end + 1
        while at < len(lines) and lines[at].strip():
            at += 1
    return "\n".join([*found, *lines[at:]]).rstrip() + "\n"


def main(paths: list[str]) -> None:
    """Rewrite files."""
    for path in map(Path, paths):
        path.write_text(regenerate(path))


if __name__ == "__main__":
    main(sys.argv[1:])
