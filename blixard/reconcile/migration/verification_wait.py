"""Delays a migration while the source verifies the VM's disks after a failover.

Only the source has the checksums, and the migration could replace an intact replica on its target.
"""

from __future__ import annotations

from blixard.model.operation import OperationRecord, OperationState
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.migration.ports import MigrationPorts
from blixard.reconcile.migration.target import advance_migration
from blixard.scheduler.placement.replica_warnings import has_replica_on
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action, Activity
from blixard.state.vm.verification import (
    corrupt_disks,
    describe_verification,
)


async def wait_for_verification(
    ports: MigrationPorts, operation: OperationRecord, vm: VmRecord
) -> bool:
    """Return False if the target may prepare. Otherwise return True once the records are stale."""
    if corrupt_disks(vm) and has_replica_on(vm, operation.target):
        await advance_migration(ports, operation, OperationState.FAILED, describe_verification(vm))
        return True
    if not vm_activities.wait_reason(
        ports.vms.state(), vm, Action.MIGRATE, only=[Activity.VERIFICATION]
    ):
        return False
    # Each new message counts as progress, so the migration expires only if the verification stalls.
    message = f"waiting for {operation.source}: {describe_verification(vm)}"
    if operation.message != message:
        await advance_migration(ports, operation, operation.state, message)
        return True
    async for _ in ports.vms.watch():
        state = ports.vms.state()
        if state.vms.get(vm.uuid) != vm or state.operations.get(operation.id) != operation:
            break
    return True
