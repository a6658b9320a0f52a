"""Long work on some VMs does not hold up the work on other VMs."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from blixard.hypervisor.fake import pools
from blixard.state.backup.schedules import last_run
from blixard.state.pools.disks import moving_disk
from tests.support.clusters.operated import OperatedCluster


async def test_disk_moves_take_no_slots_of_the_backup_schedule(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    may_copy, copy = asyncio.Event(), pools.copy_idle_disk

    async def slow_copy(*arguments: Any) -> bool:
        await may_copy.wait()
        return await copy(*arguments)

    def is_backed_up(name: str) -> bool:
        run = last_run(cluster.state, "hourly", cluster.vm(name).uuid)
        return bool(run and run.backup)

    monkeypatch.setattr(pools, "copy_idle_disk", slow_copy)
    await cluster.add_shared_pool()
    for name in "abc":
        await cluster.add_vm(name)
    try:
        for name in "ab":
            await cluster.run(f"vm update {name} --pool shared --no-wait")
        await cluster.until(lambda: all(moving_disk(cluster.state, cluster.vm(n)) for n in "ab"))
        await cluster.run("vm backup schedule set hourly --all --every 1h")
        await cluster.until(lambda: is_backed_up("c"))
        assert "is moving to" in await cluster.run("vm backup schedule show hourly")
    finally:
        may_copy.set()
    await cluster.until(lambda: all(map(is_backed_up, "ab")))
