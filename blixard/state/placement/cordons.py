"""Rules for cordoned nodes, which accept no new VMs and start none.

The rules apply to every caller. A running guest may still be restarted, reset or reverted. The
cordon is checked once, before such a request stops the guest, because refusing the start that
follows the stop would leave the guest off.
"""

from __future__ import annotations

from collections.abc import Collection

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.placement import CordonRecord
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power, VmState
from blixard.state.activities import node_activities
from blixard.state.activities.kinds import NodeAction
from blixard.state.cluster import ClusterState
from blixard.state.indexes import node_load
from blixard.state.outcome import Refused
from blixard.state.tables import vms as vm_table

RuleResult = tuple[ClusterState, str]

_ON = frozenset({VmState.RUNNING, VmState.PAUSED})


def cordon(state: ClusterState, command: c.Command, body: c.CordonNode) -> RuleResult:
    """Cordon a node explicitly, so that the cordon stays even if a drain is cancelled."""
    if body.node not in state.nodes:
        raise Refused(Code.NOT_FOUND, f"there is no node {body.node}", field="name")
    old = state.cordons.get(body.node)
    if old is None:
        new = CordonRecord(
            node=body.node,
            reason=body.reason,
            principal=command.principal,
            since_ms=state.clock_ms,
        )
    else:
        # Admitting test guests does not turn the cordon of a drain into an explicit cordon.
        operation = old.operation if body.admitted_vms else UNSET
        new = replace(old, reason=body.reason or old.reason, operation=operation)
    if body.admitted_vms:
        new = replace(new, admitted_vms=body.admitted_vms)
    return replace(state, cordons=state.cordons.insert(body.node, new)), body.node


def check(state: ClusterState, body: c.Body) -> None:
    """Check that a command does not create or start a VM on a cordoned node.

    For migrations, see :func:`blixard.state.migration.operations.migration_blocker`.

    :raises Refused: FAILED_PRECONDITION if it does.
    """
    if reason := cordon_blocker(state, body):
        field = "on_node" if isinstance(body, c.CreateVm | c.ImportVm) else "name"
        raise Refused(Code.FAILED_PRECONDITION, reason, field=field)


def cordon_blocker(state: ClusterState, body: c.Body | None) -> str:
    """Return why a cordon blocks the command, or '' if none does."""
    match body:
        case c.CreateVm() | c.ImportVm():
            return cordon_message(state, body.vm.node, body.vm.name)
        case c.ChangeVm() | c.RevertVm() if body.power not in {None, Power.STOPPED}:
            vm = state.vms.get(body.uuid)
            if (
                vm is not None
                and not is_on(vm)
                and (why := cordon_message(state, vm.node, vm.name))
            ):
                return f"VM {vm.name} is off, and {why}"
    return ""


def cordon_message(state: ClusterState, node: str, vm_name: str = "") -> str:
    """Return why the node, for example because of a cordon, accepts and starts no VM, or ''."""
    return node_activities.blocker(state, node, NodeAction.RUN_VM, vm_name)


def drain_shutdown_message(state: ClusterState, vm: VmRecord) -> str:
    """Return a message if a drain of its node shut the VM down, or else ''."""
    cordon = state.cordons.get(vm.node)
    if cordon is None or cordon.stopped is UNSET or vm.uuid not in cordon.stopped:
        return ""
    return (
        f"it could not be migrated off node {vm.node}, and starts again when the node is uncordoned"
    )


def is_on(vm: VmRecord) -> bool:
    """Return whether the guest is on or about to start. A guest that is shutting down is not on."""
    return vm.report.state in _ON if vm.settled else vm.power is not Power.STOPPED


def possibly_running_vms(state: ClusterState, node: str) -> list[VmRecord]:
    """Return the node's VMs whose guests may be running, sorted by name.

    The host must not be shut down while any remain. A VM with a pending power change counts,
    because a start followed at once by a stop may have left the guest running. A VM that is being
    deleted also counts.
    """
    vms = (vm for vm in state.vms_on(node) if _may_be_on(state, vm))
    return sorted(vms, key=lambda vm: vm.name)


def _may_be_on(state: ClusterState, vm: VmRecord) -> bool:
    return vm.deleting or not vm.settled or node_load.is_on(vm, state.operations)


def mark_stopped_by_drain(state: ClusterState, vm: VmRecord) -> ClusterState:
    """Return the state in which the VM is marked to start when its node is uncordoned."""
    old = state.cordons.get(vm.node)
    if old is None:
        raise Refused(Code.CONFLICT, f"node {vm.node} is no longer cordoned")
    stopped = () if old.stopped is UNSET else old.stopped
    new = replace(old, stopped=tuple(sorted({*stopped, vm.uuid})))
    return replace(state, cordons=state.cordons.insert(vm.node, new))


def lift_cordon(state: ClusterState, node: str) -> ClusterState:
    """Return the state with the node uncordoned. VMs that the drain stopped are set to run."""
    old = state.cordons.get(node)
    if old is None:
        return state
    state = restart_stopped_vms(state, node, () if old.stopped is UNSET else old.stopped)
    return replace(state, cordons=state.cordons.discard(node))


def restart_stopped_vms(state: ClusterState, node: str, uuids: Collection[str]) -> ClusterState:
    """Return the state in which the given VMs, which a drain shut down, are set to run again.

    VMs that have left the node, are being deleted or are no longer set to be stopped are skipped.
    """
    for uuid in sorted(uuids):
        vm = state.vms.get(uuid)
        if vm is not None and vm.node == node and vm.power is Power.STOPPED and not vm.deleting:
            state = with_power(state, vm, Power.RUNNING)
    if (old := state.cordons.get(node)) is None or old.stopped is UNSET:
        return state
    left = tuple(uuid for uuid in old.stopped if uuid not in uuids)
    new = replace(old, stopped=left or UNSET)
    return replace(state, cordons=state.cordons.insert(node, new))


def with_power(
    state: ClusterState, vm: VmRecord, power: Power, stop_timeout_seconds: int = 0
) -> ClusterState:
    """Return the state with a new desired power state for the VM."""
    new = replace(
        vm,
        power=power,
        power_generation=vm.power_generation + 1,
        revision=vm.revision + 1,
        action=UNSET,
        stop_force=False,
        stop_timeout_seconds=stop_timeout_seconds,
    )
    return vm_table.put(state, new)
