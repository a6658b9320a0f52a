"""The first step of a VM that is recovered: the copy that this node keeps becomes its disks."""

from __future__ import annotations

from blixard.aiokit.blocking import in_thread
from blixard.model.errors import BlixardError, Code
from blixard.model.record import VmRecord
from blixard.model.vm_recovery import FinishRecovery
from blixard.reconcile.disk_checks import report_damage
from blixard.reconcile.ports import Ports
from blixard.state.cluster import ClusterState
from blixard.state.old_disks import why_in_the_way
from blixard.state.operation_table import left_there


def has_to_wait(state: ClusterState, uuid: str, node: str) -> bool:
    """Whether older files of a VM lie where its disks belong. Other loops see to them."""
    vm = state.vms.get(uuid)
    if vm is None or vm.node != node:
        return False
    return bool(
        why_in_the_way(state, vm, node) or (vm.recovering and left_there(state, uuid, node))
    )


async def way_is_clear(ports: Ports, uuid: str) -> None:
    """Wait until a VM has not to."""
    if has_to_wait(ports.state(), uuid, ports.node):
        async for _ in ports.watch():
            if not has_to_wait(ports.state(), uuid, ports.node):
                return


async def take_copy(ports: Ports, record: VmRecord) -> None:
    """Put the disks in place and take note of it; after a crash in between it is done again.

    So it is for a VM that is to be deleted, as far as it can be: its volumes outlive it.

    :raises BlixardError: as StandbyStore.hand_over.
    """
    assert record.recovery, "it is being recovered"
    known, copy_at_ms = ports.state().volumes, record.recovery.copy_at_ms
    try:
        async with ports.images.hold(record.image_sha256):
            volumes = [known[disk.volume].uuid for disk in record.spec.disks]
            copy_at_ms = (await ports.standbys.hand_over(record, volumes)).taken_at_ms
    except BlixardError as error:
        if not record.deleting:
            why = f"its copy cannot become its disk: {error.message}"
            raise BlixardError(error.code, why) from error
    await report_damage(ports, record, ())  # the damaged disks stayed on the old node
    await ports.propose(
        FinishRecovery(uuid=record.uuid, epoch=record.permit_epoch, copy_at_ms=copy_at_ms)
    )


async def check_disk(ports: Ports, record: VmRecord) -> None:
    """A VM with a copy gets no new and empty root disk: that would be copied over the good one.

    :raises BlixardError: FAILED_PRECONDITION where the one that it had is gone.
    """
    disk = ports.files(record.uuid).disk
    if record.has_copy and not await in_thread(disk.exists):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"its disk {disk} is gone: blixard vm recover {record.name} starts it from its copy",
        )
