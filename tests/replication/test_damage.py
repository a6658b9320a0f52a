"""Damage to a replica or to a VM's own disk, with the real loops of three hosts in one process."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

from msgspec import UNSET
from msgspec.structs import replace

from blixard.daemon.telemetry.gauges import update_replication_gauges
from blixard.model.replicated import commands as c
from blixard.model.standby import Protect, ReportStandbys
from blixard.model.vm import Power, VmState
from blixard.observability.metrics import Metrics
from blixard.reconcile.replication import plan as replication_plan
from blixard.replication import health
from blixard.services.views import records as views
from blixard.state.vm.disk_damage import known_damage
from tests.replication.test_failover import wait_running, with_volume
from tests.replication.test_replication import VOLUME, Guest, guest
from tests.replication.test_verify import flip_in

__all__ = ["guest"]


def replica_file(guest: Guest, pattern: str) -> Path:
    (path,) = guest.hosts[guest.replica.node].layout.replicas.glob(f"*/{pattern}")
    return path


async def merge(guest: Guest) -> None:
    store = guest.hosts[guest.replica.node].replicas
    async with store.open_replica(guest.uuid) as replica:
        await store.load(replica)
        await replica.merge()


async def stop(guest: Guest) -> None:
    guest.change(power=Power.STOPPED, stop_timeout_seconds=60)
    await guest.until(lambda: replication_plan.is_current(guest.vm, guest.replica))


def damaged_vms(guest: Guest) -> dict[str, float]:
    metrics = Metrics(version="0", node="n1")
    update_replication_gauges(metrics, guest.hosts.state, "n1", 0)
    (family,) = metrics.replication.damaged.collect()
    return {sample.labels["part"]: sample.value for sample in family.samples}


def overwrite_header(path: Path, header: bytes = bytes(4)) -> None:
    with path.open("r+b") as file:
        file.write(header)


async def test_a_replica_damaged_while_its_node_was_down_is_reported_kept_and_rebuilt(
    guest: Guest,
) -> None:
    await stop(guest)
    await merge(guest)
    source, replica_host, good = guest.hosts["n1"], guest.hosts[guest.replica.node], guest.replica
    await source.stop()
    await replica_host.stop()
    disk = replica_file(guest, "disk-*")
    flip_in(disk, b"a" * 99)
    await replica_host.start()
    await guest.until(lambda: guest.replica.is_damaged)
    status = views.status(guest.vm, guest.hosts.state).protection
    assert status is not None
    assert (status.late, status.taken_at_ms, status.copies[0].damaged) == (True, 0, True)
    assert (guest.vm.has_copy, disk.exists(), replica_host.damage_found.value) == (False, True, 1)
    assert damaged_vms(guest) == {"disk": 0, "replica": 1}

    guest.hosts.commit(ReportStandbys(uuid=guest.uuid, epoch=0, standbys=(good,)))
    await guest.until(lambda: guest.replica.is_damaged)

    await source.start()
    await guest.until(lambda: replication_plan.is_current(guest.vm, guest.replica))
    assert await guest.promoted_disks() == guest.disks()
    assert not replica_host.replicas.damaged


async def test_the_periodic_scrub_finds_a_flipped_bit(guest: Guest) -> None:
    await merge(guest)
    replica_host, disk = guest.hosts[guest.replica.node], replica_file(guest, "disk-*")
    flip_in(disk, b"a" * 99)
    record = health.read(disk.parent)
    health.write(disk.parent, replace(record, verified_at=record.verified_at - 3600))
    await guest.replicate()
    await asyncio.wait_for(replica_host.damage_found.wait_for(1), 30)
    await guest.until(lambda: guest.replica.is_whole and not disk.exists())
    assert await guest.promoted_disks() == guest.disks()


async def test_replication_cycle_replaces_a_truncated_replica(guest: Guest) -> None:
    await merge(guest)
    os.truncate(replica_file(guest, "disk-*"), 4096)
    await guest.replicate()
    assert guest.hosts[guest.replica.node].damage_found.value == 1
    await guest.until(lambda: guest.replica.is_whole)
    assert await guest.promoted_disks() == guest.disks()


async def test_a_failover_to_a_replica_with_a_flipped_bit_fails(guest: Guest) -> None:
    await stop(guest)
    await merge(guest)
    replica_host = guest.hosts[guest.replica.node]
    flip_in(replica_file(guest, "disk-*"), b"a" * 99)
    body = c.RecoverVm(uuid=guest.uuid, expect_revision=guest.vm.revision, node=replica_host.name)
    guest.hosts.commit(body)
    await guest.until(lambda: guest.vm.state is VmState.FAILED and guest.replica.is_damaged)
    assert "has corrupt data at byte 0" in guest.vm.report.message
    assert not replica_host.layout.vm(guest.uuid).disk.exists()


async def test_a_disk_damaged_in_a_crash_does_not_replace_the_replica(guest: Guest) -> None:
    await with_volume(guest)
    source, good, checkpoint = guest.hosts["n1"], guest.disks(), guest.replica.checkpoint
    volume = source.layout.volume(VOLUME.uuid)
    overwrite_header(volume)
    await source.backend.crash(guest.uuid)
    await guest.until(lambda: guest.vm.state is VmState.FAILED)
    await guest.replicate()
    guest.change(power=Power.RUNNING)
    await guest.until(lambda: "blixard vm recover web1" in guest.vm.report.message)
    assert (guest.replica.checkpoint, await guest.promoted_disks()) == (checkpoint, good)
    assert known_damage(guest.vm)


async def test_a_failover_keeps_the_damaged_disk_and_replication_resumes(guest: Guest) -> None:
    await with_volume(guest)
    hosts, good = guest.hosts, guest.disks()
    overwrite_header(hosts["n1"].layout.volume(VOLUME.uuid))
    await hosts["n1"].backend.crash(guest.uuid)
    await guest.until(lambda: known_damage(guest.vm))
    assert views.status(guest.vm, hosts.state).disk_damage == "volume data has a damaged header"
    assert views.volume(hosts.state.volumes["data"], guest.vm).state == "failed"
    assert damaged_vms(guest) == {"disk": 1, "replica": 0}

    hosts.commit(
        c.RecoverVm(uuid=guest.uuid, expect_revision=guest.vm.revision, node=guest.replica.node)
    )
    await wait_running(guest)
    assert (guest.disks(), guest.vm.disk_damage) == (good, UNSET)
    await guest.until(lambda: not any(old.awaited for old in hosts.state.old_disks.values()))
    (old,) = hosts.state.old_disks.values()
    assert Path(old.paths[-1]).read_bytes().startswith(bytes(4))
    await guest.wait_replicated()


async def test_only_a_start_of_the_repaired_vm_resumes_replication(guest: Guest) -> None:
    await with_volume(guest)
    disk, checkpoint = guest.hosts["n1"].layout.volume(VOLUME.uuid), guest.replica.checkpoint
    overwrite_header(disk)
    await guest.hosts["n1"].backend.crash(guest.uuid)
    await guest.until(lambda: known_damage(guest.vm))
    await guest.replicate()
    overwrite_header(disk, b"fake")
    await guest.replicate()
    assert guest.replica.checkpoint == checkpoint
    guest.change(power=Power.RUNNING)
    await wait_running(guest)
    guest.write(0, b"new")
    await guest.replicate()
    assert guest.replica.checkpoint != checkpoint
    assert not known_damage(guest.vm)


async def test_the_damage_of_a_vm_without_replicas_is_reported_too(guest: Guest) -> None:
    await with_volume(guest)
    guest.change(spec={"protect": Protect()})
    await guest.until(lambda: not guest.vm.standbys)
    overwrite_header(guest.hosts["n1"].layout.volume(VOLUME.uuid))
    await guest.hosts["n1"].backend.crash(guest.uuid)
    await guest.until(lambda: known_damage(guest.vm))
    guest.change(spec={"disks": ()})
    assert not known_damage(guest.vm), "a detached volume is no longer the VM's"
