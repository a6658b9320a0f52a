"""The advice for a full pool leads to the data that fills the pool."""

from __future__ import annotations

import pytest

from blixard.hypervisor.fake.volumes import create_volume
from tests.support.clusters.operated import OperatedCluster
from tests.support.storage.local_pool import create_pool, pool_layout
from tests.support.storage.orphans import ORPHAN_UUID


async def test_full_pool_lists_its_unused_data(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.reconcile.host.pool_loop.INTERVAL_SECONDS", 0.1)
    await create_pool(cluster)
    orphan = pool_layout(cluster).volume(ORPHAN_UUID)
    create_volume(orphan, 1 << 20)

    def measure(*arguments: object, **options: object) -> tuple[int, int]:
        return 100_000, 4_000 if orphan.exists() else 50_000

    monkeypatch.setattr("blixard.hypervisor.host.pools.measure", measure)
    problem = await cluster.problem("pool_space_low", "pool/fast")
    advice = await cluster.run_advice(problem)
    await cluster.run(advice.partition("delete:")[2].splitlines()[0].replace("blixard ", ""))
    await cluster.until_cleared(problem)
