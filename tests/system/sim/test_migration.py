"""All orders of what can happen to a VM that moves: at most one copy runs, and none is lost."""

from __future__ import annotations

import pytest

from tests.system.sim.moves.__main__ import main
from tests.system.sim.moves.search import Search
from tests.system.sim.moves.world import Left
from tests.system.sim.planted import judge
from tests.system.sim.planted_migration import MOVE_DEFECTS, MoveDefect


def test_whatever_two_events_lead_to() -> None:
    found = Search(Left.of(2)).run(depth=1000)
    assert found.whole
    assert found.worlds > 1000


@pytest.mark.slow
def test_whatever_three_events_lead_to() -> None:
    found = Search(Left.of(3)).run(depth=1000)
    assert found.whole
    assert found.worlds > 20_000


def test_whatever_a_recovery_after_a_lost_host_leads_to_in_mid_move() -> None:
    found = Search(Left(all=3, moves=1, dark=1, recoveries=1)).run(depth=1000)
    assert found.whole
    assert found.worlds > 1000


@pytest.mark.parametrize("defect", MOVE_DEFECTS, ids=lambda defect: defect.name)
def test_each_rule_is_needed(defect: MoveDefect) -> None:
    assert judge(defect).caught_by == "search"


def test_the_command_says_how_far_it_looked(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--events", "1", "--hosts", "3"]) == 0
    assert "all that there is: held" in capsys.readouterr().out
    assert main(["--events", "2", "--depth", "5"]) == 0
    assert "5 steps deep, and there is more: held" in capsys.readouterr().out
