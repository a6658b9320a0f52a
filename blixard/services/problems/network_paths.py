"""Finds the VXLAN networks whose packets do not get from one node to another. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from blixard.model.network import SMALL_PROBE_MTU, VXLAN_OVERHEAD, VXLAN_PORT, NetworkSpec
from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.services.problems.facts import Facts
from blixard.services.problems.text import join_names, join_reasons


class _Loss(NamedTuple):
    sender: str
    receiver: str
    mtu: int


def dead_paths(facts: Facts) -> Iterator[Problem]:
    """Report each network that has a pair of nodes between which probes are lost.

    A loss counts only if the sender has a result for the opposite direction. A sender without a
    result is down or has just started, and may have sent nothing.
    """
    results = {node: observed.vxlan_lost_mtus for node, observed in facts.observations.items()}
    losses = [
        _Loss(sender, receiver, mtu)
        for receiver, lost_mtus in results.items()
        for sender, mtu in lost_mtus.items()
        if mtu and receiver in results.get(sender, ())
    ]
    if not losses:
        return
    users: dict[str, set[str]] = defaultdict(set)
    for vm in facts.state.visible_vms():
        for nic in vm.spec.nics:
            users[nic.network].add(vm.node)
    for network in facts.state.networks.values():
        spec, nodes = network.spec, set(network.spec.nodes or facts.state.nodes)
        is_visible = facts.tenants is None or any(map(spec.admits, facts.tenants))
        affecting = [loss for loss in losses if loss.mtu <= spec.mtu and _is_within(loss, nodes)]
        if affecting and is_visible:
            yield _problem(facts, spec, affecting, users[spec.name])


def _is_within(loss: _Loss, nodes: set[str]) -> bool:
    return loss.sender in nodes and loss.receiver in nodes


def _problem(facts: Facts, spec: NetworkSpec, losses: list[_Loss], users: set[str]) -> Problem:
    blocked = [loss for loss in losses if loss.mtu == SMALL_PROBE_MTU]
    senders: dict[str, list[str]] = defaultdict(list)
    for loss in blocked or losses:
        senders[loss.receiver].append(loss.sender)
    if blocked:
        packets = "packets"
        remedy = (
            f"open UDP port {VXLAN_PORT} on {join_names(senders)}, and in any firewall between the "
            "hosts: see docs/operations/firewall.md"
        )
    else:
        packets = "large packets"
        remedy = (
            f"raise the MTU of the switches between the hosts to {spec.mtu + VXLAN_OVERHEAD[4]} "
            f"({spec.mtu + VXLAN_OVERHEAD[6]} with IPv6), or use a network with a smaller MTU"
        )
    separates_vms = any(_is_within(loss, users) for loss in losses)
    return Problem(
        kind=ProblemKind.NETWORK_PATH_DOWN,
        subject=f"network/{spec.name}",
        severity=Severity.CRITICAL if separates_vms else Severity.WARNING,
        summary=f"{packets} of VXLAN network {spec.name} do not reach {join_names(senders)}",
        detail=join_reasons(
            {node: f"no {packets} from {join_names(names)}" for node, names in senders.items()}
        ),
        remedy=facts.privileged(remedy),
        tenant=spec.tenant,
    )
