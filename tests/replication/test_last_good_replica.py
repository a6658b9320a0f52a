"""No other operation discards the replica of a VM whose own disk is damaged."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import DomainState
from blixard.hypervisor.contract.migration import MigrationSockets, TargetLayout
from blixard.model.errors import BlixardError
from blixard.model.operation import OperationState
from blixard.model.replicated import commands as c
from blixard.model.standby import Protect
from blixard.model.vm import Power, SnapshotState, VmState
from blixard.scheduler.backup.restores import check_no_newer_replica
from blixard.scheduler.vm.disks import resolve_media
from blixard.state.replication.last_copies import vms_with_last_replica_on
from blixard.state.tables import vms as vm_table
from blixard.state.vm.disk_damage import known_damage
from tests.replication.test_damage import overwrite_header, stop
from tests.replication.test_failover import with_volume
from tests.replication.test_replication import VOLUME, Guest, guest

__all__ = ["guest"]


async def crash_with_damage(guest: Guest) -> None:
    overwrite_header(guest.hosts["n1"].layout.volume(VOLUME.uuid))
    await guest.hosts["n1"].backend.crash(guest.uuid)


async def test_known_damage_protects_the_replica(guest: Guest) -> None:
    await with_volume(guest)
    await crash_with_damage(guest)
    await guest.until(lambda: known_damage(guest.vm))
    vm, state, replica = guest.vm, guest.hosts.state, guest.replica

    with pytest.raises(BlixardError, match="would drop its intact replica"):
        guest.hosts.migrate("web1", replica.node, force=True)

    detached = replace(vm.spec, disks=())
    with pytest.raises(BlixardError, match="would delete its intact replica"):
        resolve_media(state, detached, vm, node="n1", tenant=vm.owner)
    resolve_media(state, replace(detached, protect=Protect()), vm, node="n1", tenant=vm.owner)

    with pytest.raises(BlixardError, match="newer than the backup"):
        check_no_newer_replica(vm, replica.taken_at_ms - 1)
    check_no_newer_replica(vm, replica.taken_at_ms)

    stopped = replace(vm, report=replace(vm.report, state=VmState.STOPPED))
    assert (
        "damaged header"
        in vms_with_last_replica_on(vm_table.put(state, stopped), replica.node)["web1"]
    )


async def test_an_offline_migration_onto_the_replica_checks_the_disks(guest: Guest) -> None:
    await with_volume(guest)
    await stop(guest)
    good, hosts = guest.disks(), guest.hosts
    overwrite_header(hosts["n1"].layout.volume(VOLUME.uuid))
    ended = await hosts.wait_finished(hosts.migrate("web1", guest.replica.node))
    assert ended.state is OperationState.FAILED
    assert "blixard vm recover web1" in ended.message
    assert await guest.promoted_disks() == good


async def test_a_guest_that_crashes_during_a_migration_is_checked_before_its_restart(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    await with_volume(guest)
    good, hosts = guest.disks(), guest.hosts

    async def crash(uuid: str, berth: TargetLayout, sockets: MigrationSockets, **_: object) -> bool:
        await crash_with_damage(guest)
        return False

    monkeypatch.setattr(hosts["n1"].backend, "send", crash)
    (target,) = {"n2", "n3"} - {guest.replica.node}
    ended = await hosts.wait_finished(hosts.migrate("web1", target))
    assert "blixard vm recover web1" in ended.message
    assert await hosts["n1"].domain_state(guest.uuid) is DomainState.FAILED
    assert await guest.promoted_disks() == good


async def test_a_revert_checks_the_disks_first(guest: Guest) -> None:
    await with_volume(guest)
    hosts = guest.hosts
    hosts.commit(
        c.CreateVmSnapshot(uuid=guest.uuid, expect_revision=guest.vm.revision, name="before")
    )
    await guest.until(lambda: guest.vm.kept_snapshots[0].state is SnapshotState.READY)
    await stop(guest)
    overwrite_header(hosts["n1"].layout.volume(VOLUME.uuid))
    revision = guest.vm.revision
    hosts.commit(
        c.RevertVm(
            uuid=guest.uuid, expect_revision=revision, snapshot="before", power=Power.RUNNING
        )
    )
    await guest.until(lambda: "blixard vm recover web1" in guest.vm.report.message)
    assert not await hosts.running(guest.uuid)
