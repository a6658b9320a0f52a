"""Replica updates and migrations that begin before the node has applied a disk change."""

from __future__ import annotations

import pytest
from blixard.reconcile.pending_changes import PendingChanges

from blixard.model.operation import OperationState
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import DiskSpec, Power
from blixard.model.volume import MIB
from blixard.reconcile.replication.plan import is_current
from tests.replication.test_replication import VOLUME, Guest, guest
from tests.support.waiting import until

__all__ = ["guest"]


async def stop(guest: Guest) -> None:
    guest.change(power=Power.STOPPED)
    await guest.until(lambda: is_current(guest.vm, guest.replica))


async def test_replica_of_a_stopped_vm_is_current_only_with_the_new_size(
    guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    await stop(guest)
    asked, is_pending = [], PendingChanges.is_pending

    def record_question(tracker: PendingChanges, vm: VmRecord) -> bool:
        asked.append(vm)
        return is_pending(tracker, vm)

    monkeypatch.setattr(PendingChanges, "is_pending", record_question)
    async with guest.hosts["n1"].vm_locks.lock(guest.uuid):
        guest.change(spec={"disk_mib": 128}, disk_bytes=128 * MIB)
        await until(
            lambda: len(asked) > 1 or is_current(guest.vm, guest.replica),
            "the update is postponed or done",
        )
    await guest.until(lambda: is_current(guest.vm, guest.replica))
    assert [size for size, _ in await guest.promoted_disks()] == [128 * MIB]


@pytest.mark.parametrize("is_running", [True, False])
async def test_migration_follows_an_attach_and_a_growth(guest: Guest, is_running: bool) -> None:
    if not is_running:
        await stop(guest)
    ((_, blocks),) = guest.disks()
    spec = {"disk_mib": 128, "disks": (DiskSpec(volume=VOLUME.name, size_mib=VOLUME.size_mib),)}
    guest.change(spec=spec, disk_bytes=128 * MIB, volumes=(VOLUME,))
    operation = await guest.hosts.wait_finished(guest.hosts.migrate("web1", "n2"))
    assert operation.state is OperationState.COMPLETED, operation.message
    assert guest.disks() == [(128 * MIB, blocks), (VOLUME.size_mib * MIB, {})]
