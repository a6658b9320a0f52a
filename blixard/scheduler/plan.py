"""Turns the desired state of one VM into the command that achieves it. Pure.

Real requests, dry runs and the leader's loops all use this planner, so they cannot disagree.

A VM's home is the node that the VM returns to after a drain.
"""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.placement import ANY_NODE, NodeVerdict, Verdict
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import DesiredState
from blixard.scheduler.backup.coverage import vm_change_warnings
from blixard.scheduler.migration.clone_placement import place_clone
from blixard.scheduler.placement.filters import choose_node, no_node_error, node_verdicts
from blixard.scheduler.vm import clones
from blixard.scheduler.vm import create as new_vm
from blixard.scheduler.vm import update as vms
from blixard.scheduler.vm.labels import check_selector, with_edited_labels
from blixard.scheduler.vm.update import DesiredVm, VmPlan
from blixard.scheduler.what_if import with_copied_image
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import CHECKED_FIRST, Action
from blixard.state.cluster import ClusterState
from blixard.state.images.sources import replica_nodes_of
from blixard.state.placement.cordons import cordon_blocker
from blixard.state.vm.clones import change_blocker


def plan_vm(state: ClusterState, desired: DesiredVm) -> VmPlan:
    """Return the plan that brings the VM to its desired state.

    :raises BlixardError: if that is impossible; the error names the field.
    """
    planned = _plan(state, desired)
    if not isinstance(planned.body, c.ChangeVm):
        return planned
    warnings = _schedule_warnings(state, planned.body) + _forward_warnings(state, planned.body)
    return replace(planned, warnings=(*planned.warnings, *warnings))


def _plan(state: ClusterState, desired: DesiredVm) -> VmPlan:
    _check_node(state, desired)
    absent = desired.state is DesiredState.ABSENT
    if not absent and desired.new_name not in {"", desired.spec.name}:
        return _plan_rename(state, desired)
    record = state.vm(desired.spec.name)
    if record is not None:
        check_selector(record, desired.selector)
    if absent:
        planned = vms.plan_delete(state, record, desired)
    elif record is None:
        return _plan_new_vm(state, desired)
    else:
        planned = vms.plan_update(state, record, with_edited_labels(desired, record.spec.labels))
    if planned.body is None:
        return planned
    _check_no_disk_copy(state, planned.body)
    if reason := cordon_blocker(state, planned.body):
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="name")
    return planned


def current_name(state: ClusterState, desired: DesiredVm) -> str:
    """Return the current name of the requested VM, which may already have been renamed."""
    renamed = desired.new_name and state.vm(desired.spec.name) is None
    return desired.new_name if renamed else desired.spec.name


def _check_node(state: ClusterState, desired: DesiredVm) -> None:
    """Check that the requested node exists.

    :raises BlixardError: if the node is unusable.

    If the VM exists on another node, the requested node becomes the VM's home, and the VM stays
    where it is until it is migrated.
    """
    requested = desired.on_node or desired.home
    if requested in {"", ANY_NODE} or desired.state is DesiredState.ABSENT:
        return
    if requested not in state.nodes:
        known = ", ".join(sorted(state.nodes))
        field = "on_node" if desired.on_node else "home"
        raise BlixardError(
            Code.NOT_FOUND, f"there is no node {requested} (nodes: {known})", field=field
        )


def _check_no_disk_copy(state: ClusterState, body: c.Body | None) -> None:
    """Raise BlixardError (FAILED_PRECONDITION) if `body` would disturb a running disk copy."""
    if not isinstance(body, c.ChangeVm | c.DeleteVm):
        return
    vm = state.vms[body.uuid]
    reason = (
        change_blocker(state, vm, body)
        if isinstance(body, c.ChangeVm)
        else vm_activities.blocker(state, vm, Action.DELETE, ignoring=CHECKED_FIRST)
    )
    if reason:
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="name", retry_after=1.0)


def _plan_rename(state: ClusterState, desired: DesiredVm) -> VmPlan:
    """Plan the changes under the VM's old name, and add the rename."""
    old, new = state.vm(desired.spec.name), state.vm(desired.new_name)
    if old is None:
        if new is None:
            message = f"there is neither a VM {desired.spec.name} nor a VM {desired.new_name}"
            raise BlixardError(Code.NOT_FOUND, message, field="spec.name")
        done = replace(desired, spec=replace(desired.spec, name=desired.new_name), new_name="")
        return _plan(state, done)
    if new is not None:
        raise vms.name_in_use_error(new, "new_name")
    _check_schedules_keep(state, old, desired.new_name)
    planned = _plan(state, replace(desired, new_name=""))
    body = planned.body or c.ChangeVm(uuid=old.uuid, expect_revision=old.revision, spec=old.spec)
    assert isinstance(body, c.ChangeVm)
    assert planned.after is not None
    named = replace(planned.after.spec, name=desired.new_name)
    return VmPlan(
        body=replace(body, new_name=desired.new_name),
        before=planned.before,
        after=planned.after._replace(spec=named),
        actions=("rename", *planned.actions),
        reboot_required=planned.reboot_required,
        restart_fields=planned.restart_fields,
        warnings=planned.warnings,
    )


def _schedule_warnings(state: ClusterState, change: c.ChangeVm) -> tuple[str, ...]:
    """Warn if the VM leaves its last backup schedule."""
    vm = state.vms[change.uuid]
    name, tenant = change.new_name or vm.name, change.tenant or vm.tenant
    return vm_change_warnings(state, vm, replace(vm, name=name, spec=change.spec, tenant=tenant))


def _check_schedules_keep(state: ClusterState, vm: VmRecord, new_name: str) -> None:
    """Refuse a rename that takes a VM out of a backup schedule.

    The schedule cannot follow the VM, because its name may be meant for a successor.
    """
    renamed = replace(vm, name=new_name)
    for name, schedule in sorted(state.schedules.items()):
        if schedule.covers(vm) and not schedule.covers(renamed):
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"backup schedule {name} selects the VM as {vm.name}, and would not back it up "
                f"after the rename: first add {new_name} to the schedule, or remove {vm.name}",
                field="new_name",
            )


def _forward_warnings(state: ClusterState, change: c.ChangeVm) -> tuple[str, ...]:
    """Warn if adding or removing an interface also removes all port forwards of another."""
    vm = state.vms[change.uuid]
    if len(vm.spec.nics) == len(change.spec.nics):
        return ()
    without_forwards = {(nic.mac, nic.network) for nic in change.spec.nics if not nic.forwards}
    return tuple(
        f"host port {forward.host_port} is no longer forwarded to port {forward.guest_port} of VM "
        f"{vm.name}: to keep a forward, list it with its interface"
        for nic in vm.spec.nics
        if (nic.mac, nic.network) in without_forwards
        for forward in nic.forwards or ()
    )


def _plan_new_vm(state: ClusterState, desired: DesiredVm) -> VmPlan:
    """Plan a new VM on the best node that can take it.

    :raises BlixardError: if no node can take the VM.
    """
    if desired.new_tenant:
        message = f"there is no VM {desired.spec.name} to transfer to tenant {desired.new_tenant}"
        raise BlixardError(Code.NOT_FOUND, message, field="new_tenant")
    if desired.backups_from:
        message = f"there is no VM {desired.spec.name} whose backups could be transferred"
        raise BlixardError(Code.NOT_FOUND, message, field="backups_from")
    if desired.clone_of:
        state = with_copied_image(state, state.vm(desired.clone_of))
        return place_clone(state, desired, clones.plan_clone(state, desired))
    desired = with_edited_labels(desired, {})
    draft = new_vm.draft_record(state, desired)
    if desired.on_node:
        planned = new_vm.plan_create(state, desired, draft, desired.on_node)
        chosen = NodeVerdict(
            node=desired.on_node, verdict=Verdict.CHOSEN, reason="requested by name"
        )
        return replace(planned, nodes=(chosen,))
    if draft.image and not replica_nodes_of(state, state.images[draft.image].sha256):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"no node has a replica of image {draft.image}: import the same file again as "
            f"{draft.image}",
            field="spec.image",
        )
    choice = choose_node(
        state,
        draft,
        lambda node: new_vm.plan_create(state, desired, draft, node),
        preferred_node=desired.preferred_node,
        excluded_nodes=desired.excluded_nodes,
        explain=desired.explain,
    )
    if choice.result is None:
        raise no_node_error(state, draft, choice.refusals, field="spec")
    nodes = node_verdicts(state, draft, choice) if desired.explain else ()
    return replace(choice.result, nodes=nodes)
