"""Model checks VM migration: at most one instance of the guest runs, and no data is lost."""

from __future__ import annotations

import pytest

from tests.system.sim.moves.__main__ import main
from tests.system.sim.moves.search import Search
from tests.system.sim.moves.world import Budget
from tests.system.sim.planted import find_defect
from tests.system.sim.planted_migration import MIGRATION_DEFECTS, TEARDOWN_EVENTS, MigrationDefect


def test_invariants_hold_for_any_two_events() -> None:
    found = Search(Budget.of(2)).run(depth=1000)
    assert found.exhaustive
    assert found.worlds > 1000


@pytest.mark.slow
def test_invariants_hold_for_any_three_events() -> None:
    found = Search(Budget.of(3)).run(depth=1000)
    assert found.exhaustive
    assert found.worlds > 20_000


def test_invariants_hold_for_a_failover_during_a_migration() -> None:
    found = Search(Budget(all=3, migrations=1, powered_off=1, recoveries=1)).run(depth=1000)
    assert found.exhaustive
    assert found.worlds > 1000


def test_invariants_hold_if_a_migration_onto_a_replica_is_interrupted() -> None:
    events = Budget(all=2, migrations=1, faults=1, kills=1, late=1, requests=1, recoveries=1)
    assert Search(events).run(depth=1000).exhaustive


def test_invariants_hold_if_the_teardown_on_the_source_is_interrupted() -> None:
    found = Search(TEARDOWN_EVENTS).run(depth=1000)
    assert found.exhaustive
    assert found.worlds > 1000


@pytest.mark.parametrize("defect", MIGRATION_DEFECTS, ids=lambda defect: defect.name)
def test_planted_migration_bug_is_found(defect: MigrationDefect) -> None:
    assert find_defect(defect).caught_by == "search"


def test_command_prints_the_search_depth(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--events", "1", "--hosts", "3"]) == 0
    assert "deep, exhaustive: held" in capsys.readouterr().out
    assert main(["--events", "2", "--depth", "5"]) == 0
    assert "5 steps deep, not exhaustive: held" in capsys.readouterr().out
