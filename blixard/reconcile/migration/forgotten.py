"""Moves the target's files of a migration that a restored state has forgotten to the trash.

The source describes a migration only while the migration runs. If the log is lost just before or
after that time, the target's note is the only trace of the files.
"""

from __future__ import annotations

import asyncio

import structlog

from blixard.hypervisor.host.domain_dir import remove_storage
from blixard.model.errors import BlixardError
from blixard.reconcile.deletion import guest_data
from blixard.reconcile.deletion.rules import Cause
from blixard.reconcile.migration import incoming_notes
from blixard.reconcile.migration.incoming_notes import IncomingNote
from blixard.reconcile.migration.onto_replica import take_back_replica
from blixard.reconcile.ports import ReconcilePorts
from blixard.state.catch_up_status import awaited_nodes
from blixard.state.cluster import ClusterState
from blixard.state.replication.last_copies import disks_at_risk_reason
from blixard.state.replication.old_disks import has_awaited_old_disk
from blixard.state.vm.retention import vm_of

_log = structlog.get_logger(__name__)

RETRY_SECONDS = 5.0


async def trash_forgotten_copies(ports: ReconcilePorts) -> None:
    """Return when no note is left. Every state restore restarts the daemon, and so this task."""
    while notes := await incoming_notes.read_all(ports.pools.paths.data, ports.state().cluster_id):
        for note in notes:
            try:
                if not must_wait(ports.state(), ports.node, note):
                    async with ports.vm_locks.lock(note.vm):
                        await _trash_copy(ports, note)
            except BlixardError as error:
                _log.warning("failed to clean up after a migration", uuid=note.vm, error=str(error))
        await asyncio.sleep(RETRY_SECONDS)


def must_wait(state: ClusterState, node: str, note: IncomingNote) -> bool:
    """Return whether other work uses the noted paths, or the files may be the VM's best copy."""
    uuids, vm = {note.vm, *note.volumes}, state.vms.get(note.vm)
    return (
        bool(awaited_nodes(state))  # The source may yet return with the migration's record.
        or bool(vm and (vm.unexamined or disks_at_risk_reason(state, vm)))
        or any(has_awaited_old_disk(state, uuid, node) for uuid in uuids)
        or any(
            not operation.ended or node in operation.leftovers
            for operation in state.operations.values()
            if not uuids.isdisjoint((operation.vm, *(operation.volumes or ())))
        )
    )


async def _trash_copy(ports: ReconcilePorts, note: IncomingNote) -> None:
    if await incoming_notes.read(ports.pools.paths.data, note.vm) != note:
        return
    pools = await ports.pools.require_local_layouts()
    await ports.read_index()
    state, paths, uuid = ports.state(), ports.pools.paths, note.vm
    if must_wait(state, ports.node, note):
        return
    if (vm := vm_of(state, uuid)) is None or vm.node != ports.node:
        own = {volume.uuid for volume in state.volumes.values() if volume.node == ports.node}
        data = guest_data.vm_files(paths, uuid, pools, sorted({*note.volumes} - own))
        found = (await ports.gate.examine(data, Cause.FORGOTTEN)).evidence
        # A guest that has run here has a description. This guest still waits for its run permit.
        if not found.is_newer and await ports.backend.has_arrived(uuid, persist=False):
            await ports.backend.destroy(uuid)
        await ports.gate.admit(data, Cause.FORGOTTEN)
        await ports.backend.undefine(uuid, str(ports.files(uuid).directory))
        for layout in pools:
            await remove_storage(str(layout.vm(uuid).directory))
        await take_back_replica(ports, uuid)
    await incoming_notes.remove(paths.data, uuid)
