"""Delays the source's part of a migration while the VM still streams its image.

A VM *streams* its base image if the guest reads the image over NBD while the node is still fetching
the image.
"""

from __future__ import annotations

import asyncio

from blixard.model.operation import OperationRecord, Progress
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.migration.plan import abort_reason
from blixard.reconcile.migration.ports import MigrationPorts
from blixard.reconcile.migration.target import advance_migration
from blixard.reconcile.vm.streaming import switch_if_stored

POLL_SECONDS = 0.5


async def wait_for_local_image(
    ports: MigrationPorts, operation: OperationRecord, vm: VmRecord
) -> bool:
    """Wait until the VM's root disk is local, or until the migration is aborted.

    Return True if the call had to wait; `operation` and `vm` are then stale. Normally the VM's
    worker switches the disk from NBD to the fetched image. That worker is idle during a migration,
    so this function makes the switch.
    """
    vms, reported = ports.vms, ""
    while vm.report.streaming is True and not abort_reason(operation, vm) and not operation.ended:
        observed = await vms.backend.observe(vm.uuid)
        if observed is None or not observed.streaming or await switch_if_stored(vms, vm, observed):
            break
        stream = vms.streams.ensure(vm)
        if stream.message != reported:
            reported, transfer = stream.message, stream.transfer
            # Report the image's bytes as progress, so that the migration misses its progress
            # deadline only if the image's transfer stalls.
            progress = (
                None
                if transfer is None
                else Progress(bytes_done=transfer.done_bytes, bytes_total=transfer.total_bytes)
            )
            message = f"waiting for the VM's image on {operation.source}: {reported}"
            await advance_migration(ports, operation, operation.state, message, progress=progress)
        await asyncio.sleep(POLL_SECONDS)
        state = vms.state()
        if vm.uuid not in state.vms or operation.id not in state.operations:
            break
        vm, operation = state.vms[vm.uuid], state.operations[operation.id]
    return bool(reported)
