"""No advised command costs a write that has survived. See docs/development/simulation.md."""

from __future__ import annotations

import os
from random import Random
from unittest.mock import AsyncMock

import pytest

from blixard.reconcile.deletion.gate import DeletionGate
from tests.support.simulation.cluster import SimulatedCluster
from tests.system.sim.cluster.remedies import MISHAPS, LostWriteError, Operator

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]

FIRST_SEED = int(os.environ.get("BLIXARD_TEST_SEED", "1"))
SEEDS = int(os.environ.get("BLIXARD_TEST_REMEDY_SEEDS", "2"))
MISHAPS_PER_SEED = 5
OLD_DISK_ON_A_REPLACED_DRIVE = 111


@pytest.mark.parametrize(
    "seed", sorted({*range(FIRST_SEED, FIRST_SEED + SEEDS), OLD_DISK_ON_A_REPLACED_DRIVE})
)
async def test_surviving_writes_are_in_use_or_listed(cluster: SimulatedCluster, seed: int) -> None:
    operator = Operator(cluster, seed)
    await operator.set_up()
    for mishap in Random(f"mishaps {seed}").choices(MISHAPS, k=MISHAPS_PER_SEED):
        await operator.live_through(mishap)


async def test_rule_is_broken_if_replaced_disks_are_not_kept(
    cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(DeletionGate, "keep", AsyncMock())
    operator = Operator(cluster, 0)
    await operator.set_up()
    with pytest.raises(LostWriteError):
        await operator.live_through("restore")
