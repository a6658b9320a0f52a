"""Finds the networks that some nodes cannot provide, or provide with another MTU. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.services.problems.facts import Facts
from blixard.services.problems.text import join_names, join_reasons
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_since
from blixard.state.network.links import smaller_mtus
from blixard.state.network.usage import networks_on, unavailable_nodes


def unavailable(facts: Facts) -> Iterator[Problem]:
    """Report each network that a reachable node offers but cannot provide."""
    state = facts.state
    for name in {name for health in state.health.values() for name in health.networks}:
        reasons = unavailable_nodes(state, name)
        if not (nodes := [node for node in reasons if not unreachable_since(state, node)]):
            continue
        vms = (vm for node in nodes for vm in state.vms_on(node))
        is_used = any(nic.network == name for vm in vms for nic in vm.spec.nics)
        more = f" and {len(nodes) - 1} more" if len(nodes) > 1 else ""
        cause, _, repair = reasons[nodes[0]].partition(": ")
        alternative = "" if is_used else _exclusion_advice(state, name)
        yield Problem(
            kind=ProblemKind.NETWORK_UNAVAILABLE,
            subject=f"network/{name}",
            severity=Severity.CRITICAL if is_used else Severity.WARNING,
            summary=f"network {name} is unavailable on node {nodes[0]}{more}",
            detail=cause,
            remedy=facts.privileged(f"on {nodes[0]}, {repair}{alternative}"),
            node="" if more else nodes[0],
            tenant=state.networks[name].spec.tenant if name in state.networks else "",
        )


def unequal_mtus(facts: Facts) -> Iterator[Problem]:
    """Report each network whose host bridges differ in their MTU."""
    state = facts.state
    for name in {name for health in state.health.values() for name in health.bridge_links or ()}:
        smaller, largest = smaller_mtus(state, name)
        if not smaller:
            continue
        yield Problem(
            kind=ProblemKind.NETWORK_MTU_MISMATCH,
            subject=f"network/{name}",
            summary=f"network {name} has an MTU below {largest} on {join_names(smaller)}, where "
            "the guests' larger packets are dropped",
            detail=join_reasons({node: f"MTU {mtu}" for node, mtu in smaller.items()}),
            remedy="give the network's bridge and its uplinks the same MTU on all nodes. To accept "
            f"the difference, add mtu to the setting node.ignored_checks on {join_names(smaller)}",
            node=min(smaller) if len(smaller) == 1 else "",
            tenant=state.networks[name].spec.tenant if name in state.networks else "",
        )


def _exclusion_advice(state: ClusterState, name: str) -> str:
    """Return the advice to offer a cluster network only on the nodes that can provide it, or ''."""
    offering = {node.name for node in state.nodes.values() if name in networks_on(state, node)}
    working = sorted(offering - unavailable_nodes(state, name).keys())
    if name not in state.networks or not working:
        return ""
    return f", or run 'blixard network update {name} --node {' --node '.join(working)}'"
