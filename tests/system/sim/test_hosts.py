"""Runs a sample of the migration simulation, `python -m tests.system.sim.hosts`."""

from __future__ import annotations

import re
from unittest.mock import patch

import pytest

from blixard.model.errors import BlixardError
from blixard.reconcile.drain import deadline_loop
from blixard.reconcile.migration.source import MigrationSource
from tests.system.sim.hosts.__main__ import main
from tests.system.sim.hosts.run import LOSS_EVERY, run


@pytest.mark.parametrize("first", [1, 11])
def test_no_guest_runs_twice_or_is_lost(first: int) -> None:
    outcomes = [run(seed) for seed in range(first, first + 10)]
    assert not [outcome for outcome in outcomes if outcome.violation]
    assert sum(outcome.completed for outcome in outcomes) > 0


@pytest.mark.parametrize("seed", [1688970685, 1990652484])
def test_regression_seeds_satisfy_the_invariants(seed: int) -> None:
    """In the first seed, a migration is cancelled after the guest's shutdown was requested. In the
    second, a report that a VM is running arrives after its host has lost power.
    """
    assert not run(seed).violation


def test_permit_released_after_any_error_is_found() -> None:
    """Planted bug: the source treats any error as proof that the guest has left."""

    async def gone(self: MigrationSource, error: BlixardError) -> None:
        await self._release_permit()

    with patch.object(MigrationSource, "_handle_failure", gone):
        violations = (run(seed).violation for seed in range(1, 40))
        violation = next(filter(None, violations), "")
    assert violation
    assert not re.search(r"(Attribute|Name|Type)Error", violation), "the patch is outdated"


def test_migration_that_waits_forever_for_a_lost_host_is_found() -> None:
    with patch.object(deadline_loop, "expiry_command", lambda *arguments: None):
        assert any(" is preparing" in run(seed).violation for seed in range(0, 200, LOSS_EVERY))


def test_command_prints_the_number_of_seeds(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--seed", "1", "--seeds", "2", "--seconds", "5"]) == 0
    assert "2 seeds from 1: " in capsys.readouterr().out
