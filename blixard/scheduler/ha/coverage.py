"""Tells what the loss or the drain of a node means for the quorum and for failovers. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from blixard.model.ha import VOTERS_MIN, HaMode, LeaseState
from blixard.model.replicated.records import VmRecord
from blixard.scheduler.ha.brakes import lost_nodes, suggests_network_failure
from blixard.scheduler.ha.watch import LeaseWatch
from blixard.scheduler.placement.onto_replica import uses_replica
from blixard.scheduler.placement.replica_warnings import format_vm_names, has_replica_on
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_since
from blixard.state.network.usage import has_networks_of
from blixard.state.nodes.links import describe_cut, largest_quorum
from blixard.state.nodes.log_disks import slowest_needed_voter
from blixard.state.pools.failover import as_replicas


def shut_down_nodes(state: ClusterState) -> frozenset[str]:
    """Return the nodes that have announced the shutdown of their host, and have not returned."""
    leases = state.leases.values()
    return frozenset(lease.node for lease in leases if lease.state is LeaseState.SHUT_DOWN)


def keeps_quorum(state: ClusterState, *nodes: str) -> bool:
    """Return whether the voters that are reachable now would have a quorum without these nodes."""
    voters = [member.name for member in state.voters()]
    fenced = [node for node, lease in state.leases.items() if lease.state is LeaseState.EXPIRED]
    lost = {*nodes, *fenced, *shut_down_nodes(state)}
    left = [name for name in voters if name not in lost and not unreachable_since(state, name)]
    return 2 * largest_quorum(state, left) > len(voters)


def host_loss_blocker(state: ClusterState, node: str, *, needs_voters: bool = True) -> str:
    """Return why no VM could fail over if the node's host failed in addition, or ''."""
    if needs_voters and not keeps_quorum(state, node):
        cut = describe_cut(state, {voter.name for voter in state.voters()} - {node})
        cause = f", because {cut} is down" if cut else ""
        return f"the cluster would have no quorum without the VM's host{cause}"
    lost = lost_nodes(state, LeaseWatch(), also_lost=[node])
    if suggests_network_failure(state, len(lost)):
        others = [name for name in lost if name != node]
        return (
            f"the loss of another host besides {', '.join(others)} would suggest a network "
            "failure, which starts no failover"
        )
    return ""


def is_routine_drain(state: ClusterState, node: str) -> bool:
    """Return whether the cluster keeps its quorum, and all other members are in service.

    The findings of `drain_warnings` then follow from the cluster's size, so waiting would not help.
    """
    silent = (name for name in state.members if unreachable_since(state, name))
    return keeps_quorum(state, node) and {*state.cordons, *shut_down_nodes(state), *silent} <= {
        node
    }


def drain_warnings(
    state: ClusterState, node: str, targets: Mapping[str, str] | None = None
) -> Iterator[str]:
    """Yield warnings about how taking a node out of service weakens high availability.

    :param targets: where the drain moves each VM, by UUID. A VM that migrates onto its replica
        leaves its new replica on the drained node.
    """
    targets = targets or {}
    vms = [vm for vm in state.visible_vms() if vm.spec.ha is HaMode.RESTART]
    out_of_service = {node, *state.cordons}
    if not vms:
        if keeps_quorum(state, node) and not keeps_quorum(state, *out_of_service):
            yield (
                f"the cluster loses its quorum if the hosts of {', '.join(sorted(out_of_service))} "
                "are off together: keep a host running"
            )
        return
    if uncovered := [
        vm.name
        for vm in vms
        if (has_replica_on(vm, node) or uses_replica(state, vm, targets.get(vm.uuid, "")))
        and not any(
            has_replica_on(vm, replica.node) and not unreachable_since(state, replica.node)
            for replica in vm.kept_standbys
            if replica.node not in {*out_of_service, targets.get(vm.uuid)}
        )
    ]:
        yield (
            f"high availability does not cover {format_vm_names(uncovered)} while node {node} is "
            "cordoned, because no other node has a usable replica"
        )
    if uncovered := [vm.name for vm in vms if _loses_pool_cover(state, vm, node, out_of_service)]:
        yield (
            f"high availability does not cover {format_vm_names(uncovered)} while node {node} is "
            "cordoned, because fewer than two other nodes can use the shared pool and the "
            "required networks"
        )
    others = [member.name for member in state.voters() if member.name not in out_of_service]
    if not keeps_quorum(state, *out_of_service):
        yield (
            f"the cluster loses its quorum if the hosts of {', '.join(sorted(out_of_service))} are "
            "off together, and guests with high availability may then be fenced: keep a host "
            "running, or run 'blixard cluster ha disarm' first"
        )
    elif not all(keeps_quorum(state, other, *out_of_service) for other in others):
        yield (
            f"while the host of node {node} is off, the loss of one more voter costs the quorum: "
            "no VM could fail over, so high availability protects no VM meanwhile"
        )
    if slow := slowest_needed_voter(state, out_of_service):
        yield f"while the host of node {node} is off, {slow.describe()}"


def demotion_warnings(state: ClusterState, node: str) -> Iterator[str]:
    """Name the VMs that have no high availability if a node does not vote."""
    voters = sum(member.name != node for member in state.voters())
    names = [vm.name for vm in state.visible_vms() if vm.spec.ha is HaMode.RESTART]
    if names and voters < VOTERS_MIN:
        yield (
            f"without the vote of {node}, high availability does not cover "
            f"{format_vm_names(names)}: it needs {VOTERS_MIN} voters, and the cluster is left with "
            f"{voters}. Promote another node, or add a host or a witness"
        )


def removal_warnings(state: ClusterState, node: str) -> Iterator[str]:
    """Name the VMs that lack the voters or the nodes of a shared pool once a node is removed."""
    yield from demotion_warnings(state, node)
    vms = (vm for vm in state.visible_vms() if vm.spec.ha is HaMode.RESTART)
    if names := [vm.name for vm in vms if _loses_pool_cover(state, vm, node, {node})]:
        yield (
            f"without node {node}, high availability does not cover {format_vm_names(names)}: "
            "fewer than two nodes can use the shared pool and the required networks"
        )


def _loses_pool_cover(
    state: ClusterState, vm: VmRecord, node: str, out_of_service: Collection[str]
) -> bool:
    """Return whether a VM on a shared pool would have fewer than two usable nodes without `node`.

    The VM needs one node to run on, and another node to fail over to.
    """
    if not vm.location.is_shared:
        return False
    spares = (replica.node for replica in as_replicas(state, vm))
    hosts = {vm.node, *(name for name in spares if has_networks_of(state, name, vm))}
    left = [
        name for name in hosts if not (name in out_of_service or unreachable_since(state, name))
    ]
    return node in hosts and len(left) < 2
