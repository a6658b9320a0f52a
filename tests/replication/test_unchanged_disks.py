"""An update of unchanged disks writes nothing, and still advances the recovery point."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.hypervisor.fake import checkpoints
from blixard.model.formats.boot_state import BootState
from blixard.model.quiesce import Quiesce
from blixard.model.volume import MIB
from blixard.reconcile.replication import replicator
from blixard.replication import index
from blixard.replication.index import ReplicaCheckpoint
from tests.replication.test_failover import fail_over, restart_source, stop_source, wait_running
from tests.replication.test_replication import Guest, guest
from tests.support.waiting import until

__all__ = ["guest"]


def stamps(directory: Path) -> dict[Path, tuple[int, int]]:
    return {path: (path.stat().st_ino, path.stat().st_mtime_ns) for path in directory.rglob("*")}


def stored(guest: Guest) -> ReplicaCheckpoint:
    point = index.read(guest.hosts[guest.replica.node].layout.replicas / guest.uuid).whole
    assert point is not None
    return point


async def confirm(guest: Guest) -> None:
    """Update the replica until its time has advanced. Two updates can share a millisecond."""
    before_ms = guest.replica.taken_at_ms

    async def update() -> bool:
        await guest.replicate()
        return guest.replica.taken_at_ms > before_ms

    await until(update)


async def test_only_the_recorded_time_changes(guest: Guest, tmp_path: Path) -> None:
    await confirm(guest)
    before, files = guest.replica, stamps(tmp_path)
    await confirm(guest)
    assert stamps(tmp_path) == files
    assert replace(guest.replica, taken_at_ms=before.taken_at_ms) == before
    point = stored(guest)
    assert point.recovery_point_ms(guest.replica) == guest.replica.taken_at_ms > point.taken_at_ms
    other = replace(guest.replica, checkpoint="newer")
    assert point.recovery_point_ms(other) == point.taken_at_ms, "the replica went back in time"

    guest.write(MIB, b"b")
    await guest.replicate()
    assert await guest.promoted_disks() == guest.disks()
    assert dict(guest.replica.ages or ())[guest.uuid] > dict(before.ages or ())[guest.uuid]


async def test_lost_replica_is_not_confirmed(guest: Guest) -> None:
    shutil.rmtree(guest.hosts[guest.replica.node].layout.replicas / guest.uuid)
    await guest.replicate()
    assert await guest.promoted_disks() == guest.disks()


@pytest.mark.parametrize("reason", ["firmware state", "size", "freeze", "upgrade", "no ages"])
async def test_checkpoint_is_taken_without_a_written_block(
    guest: Guest, monkeypatch: pytest.MonkeyPatch, reason: str
) -> None:
    before = stored(guest)
    if reason == "firmware state":
        monkeypatch.setattr(checkpoints, "read_boot_state", lambda _: BootState(variables=b"new"))
    elif reason == "size":
        await guest.hosts["n1"].backend.grow_disk(guest.uuid, 128 * MIB)
    elif reason == "freeze":
        guest.change(spec={"quiesce_replicas": Quiesce.AUTO})
    elif reason == "upgrade":
        monkeypatch.setattr(replicator, "upgrade_is_finished", lambda _: False)
    else:
        async with guest.hosts[guest.replica.node].replicas.open_replica(guest.uuid) as replica:
            replica.load()
            await replica.save(replace(replica.index, whole=replace(before, ages=UNSET)))
    await guest.replicate()
    assert guest.replica.checkpoint != before.checkpoint


async def test_failover_reports_the_confirmed_time(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    await confirm(guest)
    await stop_source(guest, monkeypatch)
    confirmed_ms, disks = guest.replica.taken_at_ms, guest.disks()
    fail_over(guest)
    await wait_running(guest)
    assert guest.vm.recovery and guest.vm.recovery.copy_at_ms == confirmed_ms
    assert guest.disks() == disks
    await restart_source(guest)
