"""Simulated hosts whose guests move: a sample of what `python -m tests.system.sim.hosts` goes
through.
"""

from __future__ import annotations

from unittest.mock import patch

import pytest

from blixard.model.errors import BlixardError
from blixard.reconcile.drain import deadline_loop
from blixard.reconcile.migration.source import MigrationSource
from tests.system.sim.hosts.__main__ import main
from tests.system.sim.hosts.run import LOSS_EVERY, run


@pytest.mark.parametrize("first", [1, 11])
def test_whatever_is_drawn_no_guest_runs_twice_nor_is_lost(first: int) -> None:
    outcomes = [run(seed) for seed in range(first, first + 10)]
    assert not [outcome for outcome in outcomes if outcome.violation]
    assert sum(outcome.completed for outcome in outcomes) > 0


@pytest.mark.parametrize("seed", [1688970685, 1990652484])
def test_what_was_wrong_once_holds(seed: int) -> None:
    """A move was cancelled when the guest's power button was pressed already. A word that a VM runs
    came late, after its host had lost its power.
    """
    assert not run(seed).violation


def test_a_mistake_is_found() -> None:
    """The source takes any error for the end of the guest there."""

    async def gone(self: MigrationSource, error: BlixardError) -> None:
        await self._release_permit()

    with patch.object(MigrationSource, "_handle_failure", gone):
        assert any(run(seed).violation for seed in range(1, 40))


def test_a_migration_that_waits_for_ever_for_a_lost_host_is_found() -> None:
    with patch.object(deadline_loop, "expiry_command", lambda *arguments: None):
        assert any(" is preparing" in run(seed).violation for seed in range(0, 200, LOSS_EVERY))


def test_the_command_counts(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--seed", "1", "--seeds", "2", "--seconds", "5"]) == 0
    assert "2 seeds from 1: " in capsys.readouterr().out
