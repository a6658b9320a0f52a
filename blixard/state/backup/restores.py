"""Rules for restoring VMs from backups, and the audit descriptions of backup actions.

An old disk is the set of files that a VM left on its previous node in a failover.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.advice import Confirmation, advise
from blixard.model.errors import Code, Reason
from blixard.model.replicated import commands as c
from blixard.model.replicated.backup_commands import NoteVmBackups, VmRestored
from blixard.model.replicated.records import Restoring, VmRecord, VmReport
from blixard.model.replicated.rollbacks import Captures
from blixard.model.vm import VmState
from blixard.model.volume import VolumeRecord
from blixard.state import failover
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.outcome import Refused
from blixard.state.replay_levels import (
    ACTIVITIES_LEVEL,
    LOST_DISKS_LEVEL,
    RELEASE_0_20_LEVEL,
    ROLLBACKS_LEVEL,
)
from blixard.state.tables import vms as vm_table
from blixard.state.tables.operations import leftover_operation
from blixard.state.vm import clones, deletion_protection, generation_id, permits
from blixard.state.vm.lost_disks import has_nothing_to_protect

RuleResult = tuple[ClusterState, str]


def replace_blocker(state: ClusterState, vm: VmRecord) -> str:
    """Return why the VM's disks cannot be replaced from a backup now, or '' if they can."""
    if reason := vm_activities.blocker(state, vm, Action.RESTORE):
        return reason
    is_off = vm.state in clones.OFF_STATES or (
        vm.state is VmState.CREATING and has_nothing_to_protect(state, vm)
    )
    if not is_off:
        return f"VM {vm.name} is {vm.state}: stop the VM before replacing its disks"
    if vm.kept_snapshots and not has_nothing_to_protect(state, vm):
        names = ", ".join(snapshot.name for snapshot in vm.kept_snapshots)
        return (
            f"VM {vm.name} has the snapshots {names}, which would be lost with its disks: delete "
            "them first, or restore the VM under another name"
        )
    return ""


def replace_error_reason(vm: VmRecord) -> str:
    """Return the machine-readable `Reason` for a refusal by `replace_blocker`, or ''."""
    return vm_activities.error_reason(vm) or (
        "" if vm.state in clones.OFF_STATES else Reason.VM_NOT_STOPPED
    )


def takeover_blocker(state: ClusterState, vm: VmRecord, node: str) -> str:
    """Return why a VM whose host is off cannot be restored on `node`, or '' if it can.

    Unlike `replace_blocker`, this check accepts a VM that is recorded as running, has snapshots or
    is being deleted. A host that is off cannot stop the VM or delete anything, and the VM's files
    on that host are kept as an old disk.
    """
    if not unreachable_reason(state, vm.node):
        return f"node {vm.node} is reachable, so its host is not off"
    if vm.location.is_shared:
        recover = advise(f"vm recover {vm.name}", Confirmation.HOST_IS_OFF)
        if state.level < RELEASE_0_20_LEVEL:
            recover = f"'blixard vm recover {vm.name} --host-is-off'"
        return (
            f"the root disk of VM {vm.name} is on the shared pool {vm.location.pool}: run "
            f"{recover} first, or restore under another name"
        )
    if reason := vm_activities.blocker(state, vm, Action.RESTORE_FENCED) or failover.resolve_advice(
        state, vm
    ):
        return reason
    operation = leftover_operation(state, vm.uuid, node)
    if vm.moving is not UNSET:
        migration = state.operations[vm.moving]
        if node in {migration.source, migration.target}:
            operation = migration.id
    if operation:  # The operation's cleanup would remove the restored files.
        return (
            f"node {node} has files of VM {vm.name} from migration {operation}: restore the VM on "
            "another node, or cancel the migration and try again"
        )
    return ""


def replaced_vm(state: ClusterState, body: c.ImportVm) -> VmRecord | None:
    """Return the VM that the restored VM replaces, if any."""
    restoring = body.vm.restoring
    return state.vms.get(body.vm.uuid) if restoring is not UNSET and restoring.revision else None


def without_vm(state: ClusterState, vm: VmRecord, volumes: tuple[str, ...]) -> ClusterState:
    """Return the state without the VM and without its volumes whose UUIDs are in `volumes`."""
    remaining = state.volumes
    for disk in vm.spec.disks:
        if remaining[disk.volume].uuid in volumes:
            remaining = remaining.remove(disk.volume)
    return replace(vm_table.remove(state, vm), volumes=remaining)


def remove_replaced_vm(state: ClusterState, body: c.ImportVm) -> ClusterState:
    """Return the state without the VM being replaced, so that the restored VM can be created.

    :raises Refused: if the old VM changed meanwhile or cannot be replaced.
    """
    restoring = body.vm.restoring
    if restoring is UNSET or not restoring.revision:
        return state
    old = replaced_vm(state, body)
    if old is not None:
        attached = (state.volumes.get(disk.volume) for disk in old.spec.disks)
        replaced = (volume for volume in attached if volume and volume.uuid in restoring.volumes)
        records: list[VmRecord | VolumeRecord] = [old, *replaced]
        intact = (record for record in records if not has_nothing_to_protect(state, record))
        deletion_protection.check(intact, "replace")
    if restoring.host_is_off is True:
        return _fence_and_remove(state, old, body, restoring)
    if old is None or (old.revision, old.node) != (restoring.revision, body.vm.node):
        raise Refused(Code.CONFLICT, f"VM {body.vm.name} was changed concurrently")
    if reason := replace_blocker(state, old):
        raise Refused(
            Code.FAILED_PRECONDITION, reason, field="replace", reason=replace_error_reason(old)
        )
    return without_vm(state, old, restoring.volumes)


def _fence_and_remove(
    state: ClusterState, old: VmRecord | None, body: c.ImportVm, restoring: Restoring
) -> ClusterState:
    """Remove the VM being replaced from its node, whose host is off.

    That node is fenced as in a failover: when it returns, it must stop the guest.
    """
    if old is None or old.revision != restoring.revision or old.node == body.vm.node:
        raise Refused(Code.CONFLICT, f"VM {body.vm.name} was changed concurrently")
    if reason := takeover_blocker(state, old, body.vm.node):
        raise Refused(Code.FAILED_PRECONDITION, reason, field="replace")
    names = [d.volume for d in old.spec.disks if state.volumes[d.volume].uuid in restoring.volumes]
    state = failover.fence_old_node(state, old, names, f"VM {old.name} was restored from a backup")
    return without_vm(state, state.vms[old.uuid], restoring.volumes)


def fencing_audit_fields(before: ClusterState, body: c.ImportVm) -> tuple[str, ...]:
    """Return the audit fields: the host that was confirmed to be off, and the VM's new node."""
    restoring, old = body.vm.restoring, replaced_vm(before, body)
    if restoring is UNSET or restoring.host_is_off is not True or old is None:
        return ()
    return (f"host_is_off={old.node}", f"to={body.vm.node}")


def inherit_revisions(state: ClusterState, old: VmRecord) -> ClusterState:
    """Return the cluster state with the restored VM's counters continuing from those of `old`.

    The counters are the revisions, the number of power requests, and the epoch that increases
    whenever the VM changes nodes.

    The replicas of `old` are not carried over, because the restored VM may have a different base
    image. New replicas are created instead.
    """
    new = replace(state.vms[old.uuid], generation_uuid=old.generation_uuid)
    obsolete = None if old.location.pool in {"", new.location.pool} else old.location.pool
    if obsolete is None and new.node == old.node and state.level >= ACTIVITIES_LEVEL:
        # The node has yet to delete the copy that an earlier move or restore has left.
        obsolete = None if old.location.obsolete == new.location.pool else old.location.obsolete
    return vm_table.put(
        state,
        replace(
            generation_id.renewed(state, new),
            revision=old.revision + 1,
            config_revision=old.config_revision + 1,
            power_generation=old.power_generation + 1,
            report=VmReport(power_generation=old.power_generation),
            created_at_ms=old.created_at_ms,
            platform=old.platform,
            epoch=old.epoch if new.node == old.node else old.permit_epoch + 1,
            root_epoch=old.root_epoch,
            home=old.home,
            recent_backups=old.recent_backups,
            # The restored disks are older than their markers and later backups on purpose.
            captures=Captures(old.permit_epoch) if state.level >= ROLLBACKS_LEVEL else UNSET,
            recovery=old.recovery and replace(old.recovery, verification=UNSET),
            root_location=replace(new.location, obsolete=obsolete, turn=old.location.turn + 1)
            if old.root_location
            else new.root_location,
        ),
    )


def finish_restore(state: ClusterState, command: c.Command, body: VmRestored) -> RuleResult:
    """Record that a restored VM has its files."""
    vm = permits.require_vm(state, body.uuid)
    if command.level >= LOST_DISKS_LEVEL:
        vm = replace(vm, root_disk_created=True)
    return vm_table.put(state, replace(vm, restoring=UNSET)), vm.uuid


def audit_resource(state: ClusterState, body: NoteVmBackups) -> str:
    """Return the resource name for the audit log: the VM, or else the backup store."""
    return f"vm/{body.name}" if body.name else f"store/{body.store}"


def audit_fields(before: ClusterState, command: c.Command, body: NoteVmBackups) -> tuple[str, ...]:
    """Return the audit fields: the action, the store and the backups."""
    return (body.action, f"store={body.store}", *(f"backup={backup}" for backup in body.backups))
