"""The Raft core's output matches the scenarios in tests/scenarios exactly."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.raft.scenarios import SCENARIOS, first_difference, regenerate


@pytest.mark.parametrize("path", sorted(SCENARIOS.glob("*.txt")), ids=lambda path: path.stem)
def test_scenario(path: Path) -> None:
    assert first_difference(path) == ""


def test_regenerating_a_scenario_reproduces_it() -> None:
    path = SCENARIOS / "figure_8.txt"
    assert regenerate(path) == path.read_text()


def test_changed_scenario_is_reported(tmp_path: Path) -> None:
    text = (SCENARIOS / "one_vote_a_term.txt").read_text()
    changed = tmp_path / "changed.txt"
    changed.write_text(text.replace("1: StateLeader", "1: StateFollower"))
    assert "-1: StateFollower" in first_difference(changed)
    changed.write_text(text.replace("campaign 2", "campaign 9"))
    assert "KeyError" in first_difference(changed)
