"""Rules for VM replicas. Only the node with the VM's run permit reports where they are.

A run permit is the fencing token (node and epoch) that allows one node to run a VM.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.standby import AdvanceReplicas, LoseStandby, ReportStandbys, StandbyRecord
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.tables import vms as vm_table
from blixard.state.vm import permits

RuleResult = tuple[ClusterState, str]


def report(state: ClusterState, command: c.Command, body: ReportStandbys) -> RuleResult:
    """Record the replicas that the VM's node reports, if its run permit is still current."""
    vm = permits.require_vm(state, body.uuid)
    if body.epoch != vm.permit_epoch or any(map(vm.has_former_root, body.standbys)):
        raise Refused(Code.CONFLICT, f"the run permit of VM {vm.name} has changed")
    nodes = [replica.node for replica in body.standbys]
    if vm.node in nodes or len(set(nodes)) < len(nodes):
        raise Refused(Code.INVALID_ARGUMENT, "each replica of a VM must be on a different node")
    for node in nodes:
        if node not in state.nodes:
            raise Refused(Code.CONFLICT, f"node {node} is not a member")
    for replica in body.standbys:
        pool = state.pools.get(replica.pool or "")
        if replica.pool and (pool is None or not pool.spec.includes(replica.node)):
            raise Refused(Code.CONFLICT, f"node {replica.node} has no pool {replica.pool}")
    return vm_table.put(state, replace(vm, standbys=body.standbys or UNSET)), vm.uuid


def advance(state: ClusterState, command: c.Command, body: AdvanceReplicas) -> RuleResult:
    """Record newer checkpoints. The command is never refused.

    An entry has waited for its batch, so it is skipped if its VM has moved since, or if its replica
    was lost, dropped or reported again.
    """
    for entry in body.advances:
        vm = state.vms.get(entry.uuid)
        if vm is None or (vm.node, vm.permit_epoch) != (command.proposer, entry.epoch):
            continue
        old = vm.standby_on(entry.node)
        if old is not None and old.is_whole and old.checkpoint == entry.old_checkpoint:
            replicas = (entry.applied_to(old) if kept is old else kept for kept in vm.kept_standbys)
            state = vm_table.put(state, replace(vm, standbys=tuple(replicas)))
    return state, command.proposer


def record_loss(state: ClusterState, command: c.Command, body: LoseStandby) -> RuleResult:
    """Record that a node lost its complete replica, unless a newer replica has arrived since."""
    vm = permits.require_vm(state, body.uuid)
    old = vm.standby_on(body.node)
    if old is None or old.checkpoint != body.checkpoint:
        raise Refused(
            Code.CONFLICT, f"the replica of VM {vm.name} on {body.node} was changed concurrently"
        )
    lost = StandbyRecord(
        node=old.node, size_bytes=old.size_bytes, error=body.error, fault=body.fault, pool=old.pool
    )
    if body.older and not vm.has_former_root(body.older):  # It may be the VM's last copy.
        lost = replace(body.older, node=old.node, error=body.error, fault=body.fault, pool=old.pool)
    replicas = tuple(lost if replica is old else replica for replica in vm.kept_standbys)
    return vm_table.put(state, replace(vm, standbys=replicas)), vm.uuid


def check_proposer(state: ClusterState, command: c.Command, body: LoseStandby) -> None:
    """Check the proposer.

    :raises Refused: PERMISSION_DENIED for a replica on another node.
    """
    if body.node != command.proposer:
        raise Refused(Code.PERMISSION_DENIED, "a node may report only its own VM replicas")


def without_replica(vm: VmRecord, node: str) -> VmRecord:
    """Return the VM's record without its replica on `node`."""
    remaining = tuple(replica for replica in vm.kept_standbys if replica.node != node)
    return replace(vm, standbys=remaining or UNSET)


def without_replica_node(state: ClusterState, node: str) -> ClusterState:
    """Return the state without the replicas that a removed node stored."""
    for uuid in sorted(state.replicas_by_node.get(node, ())):
        state = vm_table.put(state, without_replica(state.vms[uuid], node))
    return state
