"""Rules for a handover, in which a reachable node fences one VM so that the VM can fail over.

`blixard.state.failover` has the rule for the failover itself.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.handover import (
    BeginHandover,
    CancelHandover,
    ConfirmHandover,
    HandoverRecord,
)
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import CLONE_SOURCES, EXCLUSIVE, Action
from blixard.state.cluster import ClusterState
from blixard.state.ha.failover import check_enabled
from blixard.state.outcome import Refused
from blixard.state.tables import vms as vm_table
from blixard.state.vm import permits

RuleResult = tuple[ClusterState, str]


def busy_reason(state: ClusterState, vm: VmRecord, action: Action = Action.HAND_OVER) -> str:
    """Return which work on the VM prevents a handover, or ''. An unfinished failover does not."""
    is_failing_over = vm.recovering and vm.current_handover is None
    superseded = (*EXCLUSIVE, *CLONE_SOURCES) if is_failing_over else ()
    return vm_activities.blocker(state, vm, action, ignoring=superseded)


def begin(state: ClusterState, command: c.Command, body: BeginHandover) -> RuleResult:
    """Begin a handover, if the VM has not changed since the proposer's decision."""
    vm = permits.require_vm(state, body.uuid)
    if (vm.revision, vm.since_ms) != (body.expect_revision, body.expect_since_ms):
        raise Refused(Code.CONFLICT, f"VM {vm.name} was changed concurrently")
    if reason := busy_reason(state, vm):
        raise Refused(Code.CONFLICT, reason)
    if body.is_automatic:
        check_enabled(state, vm)
    handover = HandoverRecord(
        id=vm.revision,
        epoch=vm.permit_epoch,
        reason=body.reason,
        age_ms=state.age_ms,
        stopped_at_ms=body.stopped_at_ms,
        is_automatic=body.is_automatic,
    )
    return vm_table.put(state, replace(vm, handover=handover, revision=vm.revision + 1)), vm.uuid


def require_handover(vm: VmRecord, handover_id: int) -> HandoverRecord:
    """Return the VM's handover. Refuse a delayed command that belongs to an earlier handover."""
    handover = vm.current_handover
    if handover is None or handover.id != handover_id:
        raise Refused(Code.CONFLICT, f"that handover of VM {vm.name} has ended")
    return handover


def confirm(state: ClusterState, command: c.Command, body: ConfirmHandover) -> RuleResult:
    """Record that the guest is fenced."""
    vm = permits.require_vm(state, body.uuid)
    handover = require_handover(vm, body.id)
    stopped_at_ms = handover.stopped_at_ms or command.at_ms
    fenced = replace(handover, is_fenced=True, stopped_at_ms=stopped_at_ms)
    return vm_table.put(state, replace(vm, handover=fenced)), vm.uuid


def cancel(state: ClusterState, command: c.Command, body: CancelHandover) -> RuleResult:
    """End a handover, and request a start, because the guest may have been killed."""
    vm = permits.require_vm(state, body.uuid)
    require_handover(vm, body.id)
    return vm_table.put(state, without_handover(vm)), vm.uuid


def without_handover(vm: VmRecord) -> VmRecord:
    """Return the record after a cancelled handover. Its new revision refuses a delayed failover."""
    if vm.power is Power.RUNNING and vm.settled:
        vm = replace(vm, power_generation=vm.power_generation + 1, action=UNSET)
    return replace(vm, handover=UNSET, revision=vm.revision + 1)


def with_old_disk_marked(state: ClusterState, vm: VmRecord) -> ClusterState:
    """Record that the VM left its node without a running guest. `vm` is the earlier record."""
    table = state.old_disks
    for key, old_disk in state.old_disks.items():
        if (old_disk.vm, old_disk.node, old_disk.awaited) == (vm.uuid, vm.node, True):
            table = table.insert(key, replace(old_disk, handed_over=True))
    return replace(state, old_disks=table)


def begin_audit_fields(
    before: ClusterState, command: c.Command, body: BeginHandover
) -> tuple[str, ...]:
    """Return the audit fields: the node that gives the VM up, and who decided that."""
    vm = before.vms.get(body.uuid)
    return (*([f"from={vm.node}"] if vm else []), "automatic" if body.is_automatic else "manual")
