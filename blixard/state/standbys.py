"""The rules for standby copies. Only who has the permit to run a VM says where they are."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import Code
from blixard.model.record import VmRecord
from blixard.model.standby import LoseStandby, ReportStandbys, StandbyRecord
from blixard.state import permits, vm_table
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused

Step = tuple[ClusterState, str]


def report(state: ClusterState, command: c.Command, body: ReportStandbys) -> Step:
    """Take over what the VM's node says, if it was said under the permit that it has now."""
    vm = permits.known(state, body.uuid)
    if body.epoch != vm.permit_epoch:
        raise Refused(Code.CONFLICT, f"VM {vm.name} has another permit by now")
    nodes = [one.node for one in body.standbys]
    if vm.node in nodes or len(set(nodes)) < len(nodes):
        raise Refused(Code.INVALID_ARGUMENT, "each copy of a VM is on another node")
    for node in nodes:
        if node not in state.nodes:
            raise Refused(Code.CONFLICT, f"node {node} is not a member")
    return vm_table.put(state, replace(vm, standbys=body.standbys or UNSET)), vm.uuid


def lose(state: ClusterState, command: c.Command, body: LoseStandby) -> Step:
    """A holder has no whole copy, unless another one has come since it looked."""
    vm = permits.known(state, body.uuid)
    old = vm.standby_on(body.node)
    if old is None or old.checkpoint != body.checkpoint:
        raise Refused(Code.CONFLICT, f"the copy of VM {vm.name} on {body.node} is another by now")
    lost = StandbyRecord(node=old.node, size_bytes=old.size_bytes, error=body.error)
    standbys = tuple(lost if one is old else one for one in vm.kept_standbys)
    return vm_table.put(state, replace(vm, standbys=standbys)), vm.uuid


def its_holder(state: ClusterState, command: c.Command, body: LoseStandby) -> None:
    """:raises Refused: PERMISSION_DENIED for the copy on another node."""
    if body.node != command.proposer:
        raise Refused(Code.PERMISSION_DENIED, "a node tells only of its own copies")


def without(vm: VmRecord, node: str) -> VmRecord:
    """The record of a VM that has no copy on that node."""
    left = tuple(one for one in vm.kept_standbys if one.node != node)
    return replace(vm, standbys=left or UNSET)


def without_holder(state: ClusterState, node: str) -> ClusterState:
    """The state when a node is gone, and the copies that it kept."""
    for uuid in sorted(state.holdings.get(node, ())):
        state = vm_table.put(state, without(state.vms[uuid], node))
    return state
