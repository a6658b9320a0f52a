"""Frees a VM's paths on a migration's target, and removes the files that a migration leaves.

The files of an incoming VM have no description yet. Once the deletion gate has cleared their paths,
the target therefore notes the operation's ID. Without that note, the files are not the migration's.
"""

from __future__ import annotations

from collections.abc import Collection

from blixard.hypervisor.host.domain_dir import remove_storage
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationRecord
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.deletion import guest_data
from blixard.reconcile.deletion.gate import DeletionRefusedError
from blixard.reconcile.deletion.rules import Cause
from blixard.reconcile.migration import incoming_notes
from blixard.reconcile.migration.incoming_notes import IncomingNote
from blixard.reconcile.ports import ReconcilePorts
from blixard.state.descriptions.content import volumes_of
from blixard.state.pools.disks import local_pools_of


async def admit_incoming(ports: ReconcilePorts, operation: OperationRecord, vm: VmRecord) -> None:
    """Let the migration overwrite the VM's paths on its target, or raise FAILED_PRECONDITION."""
    paths, is_own = ports.pools.paths, await _owns_paths(ports, operation)
    # The note lets the cleanup delete in all local pools, so the gate has to see all of them.
    required = map(paths.layout, local_pools_of(paths.state, vm))
    pools = {
        pool.vms: pool for pool in (*required, *await ports.pools.available_layouts())
    }.values()
    volumes = tuple(volume.uuid for volume in volumes_of(paths.state, vm))
    data = guest_data.vm_files(paths, vm.uuid, pools, volumes)
    try:
        await ports.gate.admit(data, _cause(is_own=is_own), ends_guest=is_own)
    except DeletionRefusedError as error:
        raise BlixardError(Code.FAILED_PRECONDITION, error.message) from error
    note = IncomingNote(vm.uuid, paths.state.cluster_id, operation.id, volumes)
    await incoming_notes.write(paths.data, note)


async def forget_incoming(ports: ReconcilePorts, operation: OperationRecord) -> None:
    """Remove the note of a migration that has ended."""
    if await _has_note(ports, operation):
        await incoming_notes.remove(ports.pools.paths.data, operation.vm)


async def remove_leftovers(
    ports: ReconcilePorts, operation: OperationRecord, volumes: Collection[str]
) -> None:
    """Remove the VM's domain, its root disk and the `volumes` by UUID. Shared disks stay."""
    uuid, paths, is_own = operation.vm, ports.pools.paths, await _owns_paths(ports, operation)
    if is_own:  # First, because probing a hung pool must not delay the end of the guest.
        await ports.gate.admit(guest_data.vm_files(paths, uuid), Cause.ORDERED, ends_guest=True)
        await ports.backend.undefine(uuid, str(ports.files(uuid).directory))
    pools = await ports.pools.available_layouts()
    try:
        data = guest_data.vm_files(paths, uuid, pools, volumes)
        await ports.gate.admit(data, _cause(is_own=is_own))
    except DeletionRefusedError:
        if is_own:
            raise
        return  # The migration has written nothing here, so its cleanup is complete.
    if not is_own:
        await ports.backend.undefine(uuid, str(ports.files(uuid).directory))
    for layout in pools:
        await remove_storage(str(layout.vm(uuid).directory))
    for volume in volumes:
        await ports.volumes.discard(volume)


def _cause(*, is_own: bool) -> Cause:
    return Cause.ORDERED if is_own else Cause.OBSTRUCTING


async def _owns_paths(ports: ReconcilePorts, operation: OperationRecord) -> bool:
    return ports.node == operation.source or await _has_note(ports, operation)


async def _has_note(ports: ReconcilePorts, operation: OperationRecord) -> bool:
    note = await incoming_notes.read(ports.pools.paths.data, operation.vm)
    return note is not None and note.operation == operation.id
