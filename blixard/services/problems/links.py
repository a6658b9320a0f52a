"""Finds the links between nodes that are down, lose packets, or drop large packets. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator

from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.model.replicated.health import LinkFault
from blixard.services.problems.facts import Facts
from blixard.services.problems.text import join_names
from blixard.state.liveness import unreachable_since
from blixard.state.nodes import links

_FaultsByPeer = dict[str, list[LinkFault]]


def down(facts: Facts) -> Iterator[Problem]:
    """Report the links that pass no packets."""
    duplicates = {problem.node: problem for problem in _duplicate_addresses(facts)}
    for node, by_peer in _by_likely_cause(facts, lambda fault: fault.is_down):
        duplicates.pop(node, None)  # A subject has one problem of each kind.
        cut = [peer for peer in by_peer if links.is_cut(facts.state, node, peer)]
        effect = f"; {node} has no other link to {join_names(cut)}" if cut else ""
        yield Problem(
            kind=ProblemKind.LINK_DOWN,
            subject=f"node/{node}",
            severity=Severity.CRITICAL if cut else Severity.WARNING,
            summary=f"{_name(node, by_peer)} is down at {_addresses(by_peer)}",
            detail=f"these probes get no answer: {_probes(node, by_peer)}{effect}",
            remedy=f"check the cable, the switch and the firewall between {node} and "
            f"{join_names(by_peer)}, and that each host has the address that its settings name",
            node=node,
        )
    yield from duplicates.values()


def _duplicate_addresses(facts: Facts) -> Iterator[Problem]:
    """Report each standby address that two members name. The wrong host answers the probes."""
    members = sorted(facts.state.members.values(), key=lambda member: member.name)
    owners = {member.address: member.name for member in members}
    for member in members:
        for address in member.standby_addresses or ():
            if (owner := owners.setdefault(address, member.name)) != member.name:
                yield Problem(
                    kind=ProblemKind.LINK_DOWN,
                    subject=f"node/{member.name}",
                    severity=Severity.WARNING,
                    summary=f"nodes {owner} and {member.name} have the same address {address}",
                    detail="only one of these nodes can be reached at that address",
                    remedy="correct cluster.standby_addresses on the host that lacks the address, "
                    "and restart its blixardd",
                    node=member.name,
                )


def lossy(facts: Facts) -> Iterator[Problem]:
    """Report the links that lose a part of their packets, whatever their size."""
    for node, by_peer in _by_likely_cause(facts, lambda fault: bool(fault.loss_percent)):
        percent = max(fault.loss_percent or 0 for faults in by_peer.values() for fault in faults)
        yield Problem(
            kind=ProblemKind.LINK_LOSES_PACKETS,
            subject=f"node/{node}",
            severity=Severity.WARNING,
            summary=f"{_name(node, by_peer)} loses packets at {_addresses(by_peer)}",
            detail=f"up to {percent}% of these probes get no answer: {_probes(node, by_peer)}",
            remedy=f"check the cables, the transceivers, and the error counters and load of the "
            f"switch ports between {node} and {join_names(by_peer)}",
            node=node,
        )


def dropping_large_packets(facts: Facts) -> Iterator[Problem]:
    """Report the links that pass small packets, but not those of the hosts' MTU."""
    for node, by_peer in _by_likely_cause(facts, lambda fault: bool(fault.lost_bytes)):
        size = max(fault.lost_bytes for faults in by_peer.values() for fault in faults)
        yield Problem(
            kind=ProblemKind.LINK_DROPS_LARGE_PACKETS,
            subject=f"node/{node}",
            severity=Severity.WARNING,
            summary=f"{_name(node, by_peer)} drops large packets at {_addresses(by_peer)}",
            detail=f"small packets reach {_ends(by_peer)}, but packets of {size} bytes do not",
            remedy=f"raise the MTU of the switches and hosts on that link to {size}, or lower the "
            "MTU of all its hosts",
            node=node,
        )


def _by_likely_cause(
    facts: Facts, is_relevant: Callable[[LinkFault], bool]
) -> Iterator[tuple[str, _FaultsByPeer]]:
    """Assign each link to its end with more faulty links, so that one cable is one problem."""
    state = facts.state
    graph: dict[str, _FaultsByPeer] = defaultdict(lambda: defaultdict(list))
    for node in state.health:
        for fault in links.link_faults(state, node):
            peer = fault.peer
            is_up = not unreachable_since(state, peer) or links.is_cut(state, node, peer)
            if is_up and is_relevant(fault):
                graph[node][peer].append(fault)
                graph[peer][node].append(fault)
    while graph:
        node = min(graph, key=lambda name: (-len(graph[name]), name))
        by_peer = graph.pop(node)
        for peer in by_peer:
            del graph[peer][node]
        if by_peer:
            yield node, by_peer


def _name(node: str, by_peer: _FaultsByPeer) -> str:
    return f"the link from node {node} to {join_names(by_peer)}"


def _addresses(by_peer: _FaultsByPeer) -> str:
    faults = (fault for faults in by_peer.values() for fault in faults)
    return join_names({fault.address.rpartition(":")[0] for fault in faults})


def _probes(node: str, by_peer: _FaultsByPeer) -> str:
    probes = {
        f"from {peer if f.peer == node else node} to the {f.role} address {f.address} of {f.peer}"
        for peer, faults in by_peer.items()
        for f in faults
    }
    return join_names(probes)


def _ends(by_peer: _FaultsByPeer) -> str:
    faults = (fault for faults in by_peer.values() for fault in faults)
    return join_names({f"{f.peer} at its {f.role} address {f.address}" for f in faults})
