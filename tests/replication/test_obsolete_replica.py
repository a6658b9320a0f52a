"""A node removes its replica of a VM that has migrated to the node with a full copy."""

from __future__ import annotations

import asyncio

import pytest

from blixard.model.volume import MIB
from tests.replication.test_replication import Guest, guest
from tests.support.waiting import until

__all__ = ["guest"]


async def test_replica_is_removed_when_the_migration_ends(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    target, has_listed = guest.hosts[guest.replica.node], asyncio.Event()
    list_replicas, start = target.replicas.uuids, target.backend.start

    async def list_and_announce() -> object:
        uuids = await list_replicas()
        if guest.vm.node == target.name:
            has_listed.set()
        return uuids

    async def start_late(uuid: str) -> None:
        await has_listed.wait()  # The loop sees the obsolete replica while the VM still migrates.
        await start(uuid)

    monkeypatch.setattr(target.replicas, "uuids", list_and_announce)
    monkeypatch.setattr(target.backend, "start", start_late)
    guest.change(spec={"disk_mib": 128}, disk_bytes=128 * MIB)  # The replica is now too small.
    await guest.hosts.wait_finished(guest.hosts.migrate("web1", target.name))
    assert guest.vm.node == target.name
    await until(
        lambda: not (target.layout.replicas / guest.uuid).exists(), "the replica is removed", 60
    )
