"""Rules for the temporary VMs and the results of restore drills."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.drill import DrillHistory, DrillResult
from blixard.model.errors import Code, Reason
from blixard.model.operation import OperationKind, OperationState
from blixard.model.replicated import commands as c
from blixard.model.replicated.backup_operations import BackupOperationRecord
from blixard.model.replicated.records import VmRecord
from blixard.state.backup.coverage import all_schedules
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.placement import capacity
from blixard.state.replay_levels import OWNERSHIP_LEVEL
from blixard.state.tables import vms as vm_table

RESULTS_PER_VM = 12
ABSENT_VMS_MAX = 1000
"""The number of VMs whose results are retained although the cluster does not have these VMs."""


def temporary_name(operation_id: str) -> str:
    """Return the name of a drill's temporary VM."""
    return f"drill-{operation_id}"


def results_of(state: ClusterState, vm: str) -> tuple[DrillResult, ...]:
    """Return the retained drill results of the VM with that UUID, oldest first."""
    history = state.drills.get(vm)
    return () if history is None else history.results


def failure_remedy(name: str, result: DrillResult, copy_name: str = "NAME") -> str:
    """Return what to do after a backup of the VM `name` has failed its drill."""
    return (
        f"examine a copy from 'blixard vm backup restore {name} {result.backup} --store "
        f"{result.store} --name {copy_name}'. Repair the VM, back it up, and repeat the drill"
    )


def is_of_former_tenant(state: ClusterState, operation: BackupOperationRecord) -> bool:
    """Return whether a drill tests a backup that has stayed with a former tenant of its VM.

    The former tenant chooses the drill's command, so the result must not affect the VM. That does
    not apply to the drills of a schedule for all tenants.
    """
    schedule = all_schedules(state).get(operation.schedule)
    if state.level < OWNERSHIP_LEVEL or (schedule is not None and not schedule.tenant):
        return False
    deleted = state.deleted_vms.get(operation.vm)
    vm = state.vms.get(operation.vm) if deleted is None else deleted.vm
    return vm is not None and vm.owner != operation.tenant


def with_result(state: ClusterState, vm: str, result: DrillResult) -> ClusterState:
    """Return the state with a new result, which replaces an earlier result of the same backup."""
    others = (
        old
        for old in results_of(state, vm)
        if (old.store, old.backup) != (result.store, result.backup)
    )
    table = state.drills.insert(vm, DrillHistory(vm, (*others, result)[-RESULTS_PER_VM:]))
    absent = sorted(
        (history.results[-1].at_ms, uuid)
        for uuid, history in table.items()
        if uuid not in state.vms
    )
    for _, uuid in absent[:-ABSENT_VMS_MAX]:
        table = table.remove(uuid)
    return replace(state, drills=table)


def without_temporary_vm(state: ClusterState, operation: BackupOperationRecord) -> ClusterState:
    """Return the state in which the operation's temporary VM, if any, is marked for deletion."""
    is_drill = operation.kind is OperationKind.DRILL_BACKUP
    vm = state.vm(temporary_name(operation.id)) if is_drill else None
    if vm is None or vm.drill is UNSET or vm.deleting:
        return state
    return vm_table.put(
        state, replace(vm, deleting=True, stop_force=True, revision=vm.revision + 1)
    )


def check(state: ClusterState, body: c.Body) -> None:
    """Check a command that creates a drill's temporary VM.

    :raises Refused: if the VM could outlive its drill, or use the capacity that is reserved for
        failovers.
    """
    if isinstance(body, c.ImportVm) and body.vm.drill is not UNSET:
        _check_new_vm(state, body.vm, body.vm.drill.operation)


def _check_new_vm(state: ClusterState, vm: VmRecord, operation_id: str) -> None:
    operation = state.backup_operations.get(operation_id)
    # There is no operation yet while a drill is planned.
    if operation is not None and (operation.ended or operation.state is OperationState.COMPLETING):
        raise Refused(Code.FAILED_PRECONDITION, f"restore drill {operation_id} has ended")
    # Unlike other VMs, a drill also respects the limits of a cluster that does not enforce them.
    if reason := capacity.capacity_blocker(state, vm.node, vm, on=True):
        raise Refused(Code.RESOURCE_EXHAUSTED, reason, field="node", reason=Reason.NODE_FULL)
