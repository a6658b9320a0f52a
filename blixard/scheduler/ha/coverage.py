"""Checks that high availability can work: for a new setting, a replica node and a drain. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.ha import HaMode
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmSpec
from blixard.scheduler.placement.replica_warnings import format_vm_names, has_replica_on
from blixard.state.cluster import ClusterState
from blixard.state.failover import vms_left_on
from blixard.state.ha import requirements, reservation
from blixard.state.indexes import node_load
from blixard.state.liveness import unreachable_since
from blixard.state.placement import affinity, capacity


def check_spec(spec: VmSpec) -> None:
    """Check that a spec with high availability has replicas that can be recent enough."""
    if spec.ha is not HaMode.RESTART:
        return
    if not spec.protect.copies:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            "high availability starts the VM from a replica, and the VM has none: set "
            "protect.copies to 1 or more (--copies 1), or set ha to none",
            field="spec.ha",
            reason=Reason.HA_NEEDS_REPLICA,
        )
    if spec.allowed_loss_seconds <= spec.protect.every_seconds:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"a replica that is updated every {spec.protect.every_seconds} s lags by more than "
            f"{spec.max_loss_seconds} s at times: raise max_loss, or lower the interval",
            field="spec.max_loss_seconds",
        )


def check_cluster(state: ClusterState, node: str) -> None:
    """Check that a VM on `node` may turn high availability on."""
    for blocker, reason in (
        (requirements.quorum_blocker(state), Reason.HA_NEEDS_VOTERS),
        (requirements.fencing_blocker(state, node), Reason.HA_NEEDS_FENCING),
    ):
        if blocker:
            raise BlixardError(Code.FAILED_PRECONDITION, blocker, field="spec.ha", reason=reason)


def keeps_quorum(state: ClusterState, *lost_nodes: str) -> bool:
    """Return whether the voters that are reachable now would have a quorum without these nodes."""
    voters = [member.name for member in state.voters()]
    left = [
        name for name in voters if name not in lost_nodes and not unreachable_since(state, name)
    ]
    return 2 * len(left) > len(voters)


def is_poor_failover_target(state: ClusterState, vm: VmRecord, node: str) -> bool:
    """Return whether a replica on `node` could not start when the VM's host fails.

    Always False for a VM without high availability.
    """
    if vm.spec.ha is not HaMode.RESTART:
        return False
    return (
        _lacks_capacity(state, vm, node)
        or bool(affinity.affinity_blocker(state, vm, node, vms_left_on(state, vm.node)))
        or _splits_group(state, vm, node)
    )


def _lacks_capacity(state: ClusterState, vm: VmRecord, node: str) -> bool:
    """Return whether the VM does not fit beside the other VMs that its node would send there.

    If the node is overbooked, only the VMs that sort last look for another node. Otherwise all
    replicas would move at once, and overbook the next node.
    """
    if node in node_load.loads_of_vm(vm, state.operations):
        return False
    is_new = vm.standby_on(node) is None
    others = (
        other
        for other in reservation.vms_reserved_on(state, node)
        if other.node == vm.node and (is_new or other.uuid < vm.uuid)
    )
    needs = reservation.total_size((vm, *others))
    load = state.loads.get(node, node_load.ZERO_LOAD)
    limits = capacity.guest_limits(state.placement_rules, state.nodes[node])
    return (
        load.memory_mib + needs.memory_mib > limits.memory_mib
        or load.vcpus + needs.vcpus > limits.vcpus > 0
    )


def _splits_group(state: ClusterState, vm: VmRecord, node: str) -> bool:
    """Return whether the first VM of an affinity group would fail over to another node."""
    for constraint in affinity.group_constraints(state, vm, "together"):
        members = (state.vms[uuid] for uuid in sorted(constraint.others.get(vm.node, ())))
        first = next((member for member in members if member.spec.ha is HaMode.RESTART), None)
        if first and first.uuid < vm.uuid and first.standbys and not first.standby_on(node):
            return True
    return False


def drain_warnings(state: ClusterState, node: str) -> Iterator[str]:
    """Yield warnings about what high availability loses while a node is out of service."""
    vms = [vm for vm in state.visible_vms() if vm.spec.ha is HaMode.RESTART]
    if not vms:
        return
    out_of_service = {node, *state.cordons}
    if uncovered := [
        vm.name
        for vm in vms
        if has_replica_on(vm, node)
        and not any(
            has_replica_on(vm, replica.node) and not unreachable_since(state, replica.node)
            for replica in vm.kept_standbys
            if replica.node not in out_of_service
        )
    ]:
        yield (
            f"high availability does not cover {format_vm_names(uncovered)} while node {node} is "
            "cordoned, because no other node has a usable replica"
        )
    others = [member.name for member in state.voters() if member.name not in out_of_service]
    if not keeps_quorum(state, *out_of_service):
        yield (
            f"the cluster loses its quorum if the hosts of {', '.join(sorted(out_of_service))} are "
            "off together, and guests with high availability are then frozen: keep a host "
            "running, or run 'blixard cluster ha disarm' first"
        )
    elif not all(keeps_quorum(state, other, *out_of_service) for other in others):
        yield (
            f"while the host of node {node} is off, the loss of one more voter costs the quorum: "
            "no VM could fail over, and guests with high availability would be frozen"
        )
