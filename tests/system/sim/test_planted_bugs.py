"""Every bug planted in the Raft core is found by the scenario written for it.

tests/consensus/core/test_scenarios.py checks that the unmodified core passes the same scenarios.
"""

from __future__ import annotations

import pytest

from tests.support.raft.scenarios import SCENARIOS, first_difference
from tests.system.sim.planted import find_defect, main
from tests.system.sim.planted_core import DEFECTS, Defect


@pytest.mark.parametrize("defect", DEFECTS, ids=lambda defect: defect.name)
def test_a_planted_defect_is_caught(defect: Defect) -> None:
    verdict = find_defect(defect)
    assert verdict.caught_by == f"scenario {defect.scenarios[0]}", verdict


def test_planted_defects_are_removed_afterwards() -> None:
    for defect in DEFECTS:
        for name in defect.scenarios:
            assert first_difference(SCENARIOS / f"{name}.txt") == "", defect.name


def test_simulation_finds_defects_without_a_scenario() -> None:
    (defect,) = [defect for defect in DEFECTS if defect.name == "two_votes_a_term"]
    verdict = find_defect(defect, by_scenario=False)
    assert verdict.caught_by.startswith("simulation, seed")


def test_command_prints_what_caught_each_defect(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["figure_8_commit", "learner_counts"]) == 0
    output = capsys.readouterr().out
    assert "scenario figure_8" in output
    assert "2 planted, 0 not caught" in output
    assert main(["no_such_defect"]) == 1
