"""After a state restore, a replica without a record may be the last copy of a VM."""

from __future__ import annotations

import asyncio

import pytest

from blixard.model.restore_pause import SetRestorePause
from blixard.model.standby import Protect
from tests.replication.test_replication import Guest, guest
from tests.support.waiting import until

__all__ = ["guest"]


async def test_unrecorded_replica_stays_until_the_pause_ends(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    target = guest.hosts[guest.replica.node]
    directory = target.layout.replicas / guest.uuid
    monkeypatch.setattr("blixard.reconcile.replication.target_loop.RESYNC_SECONDS", 0.01)
    guest.hosts.commit(SetRestorePause(paused=True))
    guest.change(spec={"protect": Protect()})
    await guest.until(lambda: not guest.vm.kept_standbys)

    listings, list_replicas = asyncio.Queue[None](), target.replicas.uuids

    async def announce_and_list() -> object:
        listings.put_nowait(None)
        return await list_replicas()

    monkeypatch.setattr(target.replicas, "uuids", announce_and_list)
    for _ in range(3):  # Each pass of the loop begins with a listing.
        await listings.get()
    assert directory.exists()

    guest.hosts.commit(SetRestorePause(paused=False))
    await until(lambda: not directory.exists(), "the replica is removed")
