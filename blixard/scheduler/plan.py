"""Turns the desired state of one VM into the command that achieves it. Pure.

Real requests, dry runs and the leader's loops all use this planner, so they cannot disagree.
"""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.placement import ANY_NODE, NodeVerdict, Verdict
from blixard.model.vm import DesiredState
from blixard.scheduler.placement.filters import choose, nowhere, verdicts
from blixard.scheduler.vm import clones
from blixard.scheduler.vm import create as new_vm
from blixard.scheduler.vm import update as vms
from blixard.scheduler.vm.update import Plan, Wish
from blixard.state.cluster import ClusterState
from blixard.state.images.sources import holders_of
from blixard.state.placement.cordons import why_refused
from blixard.state.vm.clones import why_left_alone, why_unchanged


def plan(state: ClusterState, wish: Wish) -> Plan:
    """Return the plan that brings the VM to its desired state.

    :raises BlixardError: if that is impossible; the error names the field.
    """
    _check_node(state, wish)
    absent = wish.state is DesiredState.ABSENT
    if not absent and wish.new_name not in {"", wish.spec.name}:
        return _renamed(state, wish)
    record = state.vm(wish.spec.name)
    if absent:
        planned = vms.delete(record, wish)
    elif record is None:
        return _created(state, wish)
    else:
        planned = vms.change(state, record, wish)
    if planned.body is None:
        return planned
    _let_copies_finish(state, planned.body)
    if reason := why_refused(state, planned.body):
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="name")
    return planned


def name_now(state: ClusterState, wish: Wish) -> str:
    """Return the current name of the requested VM, which may already have been renamed."""
    renamed = wish.new_name and state.vm(wish.spec.name) is None
    return wish.new_name if renamed else wish.spec.name


def _check_node(state: ClusterState, wish: Wish) -> None:
    """Check that the requested node exists. :raises BlixardError: if the node is unusable.

    Before PLACEMENT_LEVEL, a VM that is on a different node is refused. From that level on, the
    requested node becomes the VM's home, and the VM stays where it is until it is migrated.
    """
    asked = wish.on_node or wish.home
    if asked in {"", ANY_NODE} or wish.state is DesiredState.ABSENT:
        return
    if asked not in state.nodes:
        known = ", ".join(sorted(state.nodes))
        field = "on_node" if wish.on_node else "home"
        raise BlixardError(
            Code.NOT_FOUND, f"there is no node {asked} (nodes: {known})", field=field
        )
    existing = state.vm(wish.spec.name) or (state.vm(wish.clone_of) if wish.clone_of else None)
    if state.level < c.PLACEMENT_LEVEL and existing is not None and existing.node != asked:
        same = existing.name == wish.spec.name
        which, do = ("is", ": migrate the VM first") if same else ("can only be cloned", "")
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"VM {existing.name} {which} on node {existing.node}{do}",
            field="on_node",
        )


def _let_copies_finish(state: ClusterState, body: c.Body | None) -> None:
    """Raise BlixardError (FAILED_PRECONDITION) if `body` would disturb a running disk copy."""
    if not isinstance(body, c.ChangeVm | c.DeleteVm):
        return
    vm = state.vms[body.uuid]
    reason = (
        why_unchanged(state, vm, body)
        if isinstance(body, c.ChangeVm)
        else why_left_alone(state, vm)
    )
    if reason:
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="name", retry_after=1.0)


def _renamed(state: ClusterState, wish: Wish) -> Plan:
    """Plan the changes under the VM's old name, and add the rename."""
    old, new = state.vm(wish.spec.name), state.vm(wish.new_name)
    if old is None:
        if new is None:
            message = f"there is neither a VM {wish.spec.name} nor a VM {wish.new_name}"
            raise BlixardError(Code.NOT_FOUND, message, field="spec.name")
        done = replace(wish, spec=replace(wish.spec, name=wish.new_name), new_name="")
        return plan(state, done)
    if new is not None:
        raise vms.taken(new, "new_name")
    planned = plan(state, replace(wish, new_name=""))
    body = planned.body or c.ChangeVm(uuid=old.uuid, expect_revision=old.revision, spec=old.spec)
    assert isinstance(body, c.ChangeVm)
    assert planned.after is not None
    named = replace(planned.after.spec, name=wish.new_name)
    return Plan(
        body=replace(body, new_name=wish.new_name),
        before=planned.before,
        after=planned.after._replace(spec=named),
        actions=("rename", *planned.actions),
        reboot_required=planned.reboot_required,
        warnings=planned.warnings,
    )


def _created(state: ClusterState, wish: Wish) -> Plan:
    """Plan a new VM on the best node that can take it. :raises BlixardError: if none can."""
    if wish.give_to:
        message = f"there is no VM {wish.spec.name} to transfer to tenant {wish.give_to}"
        raise BlixardError(Code.NOT_FOUND, message, field="new_tenant")
    if wish.clone_of:
        return clones.create(state, wish)
    if "image" not in wish.given:
        raise invalid(
            "spec.image", f"missing: required because VM {wish.spec.name} does not exist yet"
        )
    outline = new_vm.outlined(state, wish)
    if wish.on_node:
        planned = new_vm.create(state, wish, outline, wish.on_node)
        chosen = NodeVerdict(node=wish.on_node, verdict=Verdict.CHOSEN, reason="requested by name")
        return replace(planned, nodes=(chosen,))
    if not holders_of(state, state.images[outline.image].sha256):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"no node has a replica of image {outline.image}: import the same file again as "
            f"{outline.image}",
            field="spec.image",
        )
    choice = choose(
        state,
        outline,
        lambda node: new_vm.create(state, wish, outline, node),
        asked=wish.asked,
        barred=wish.barred,
        every=wish.explain,
    )
    if choice.found is None:
        raise nowhere(state, outline, choice.refusals, field="spec")
    nodes = verdicts(state, outline, choice) if wish.explain else ()
    return replace(choice.found, nodes=nodes)
