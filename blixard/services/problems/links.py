"""Finds the links between nodes that are down, or that drop large packets. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.model.replicated.health import LinkFault
from blixard.services.problems.facts import Facts
from blixard.services.problems.text import join_names
from blixard.state.liveness import unreachable_since
from blixard.state.nodes import links

_FaultsByPeer = dict[str, list[LinkFault]]


def down(facts: Facts) -> Iterator[Problem]:
    """Report the links that pass no packets."""
    for node, by_peer in _by_likely_cause(facts, drops_only_large=False):
        cut = [peer for peer in by_peer if links.is_cut(facts.state, node, peer)]
        effect = f"; {node} has no other link to {join_names(cut)}" if cut else ""
        yield Problem(
            kind=ProblemKind.LINK_DOWN,
            subject=f"node/{node}",
            severity=Severity.CRITICAL if cut else Severity.WARNING,
            summary=f"{_name(node, by_peer)} is down at {_addresses(by_peer)}",
            detail=f"probes get no answer from {_ends(by_peer)}{effect}",
            remedy=f"check the cable, the switch and the firewall between {node} and "
            f"{join_names(by_peer)}",
            node=node,
        )


def dropping_large_packets(facts: Facts) -> Iterator[Problem]:
    """Report the links that pass small packets, but not those of the hosts' MTU."""
    for node, by_peer in _by_likely_cause(facts, drops_only_large=True):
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
    facts: Facts, *, drops_only_large: bool
) -> Iterator[tuple[str, _FaultsByPeer]]:
    """Assign each link to its end with more faulty links, so that one cable is one problem."""
    state = facts.state
    graph: dict[str, _FaultsByPeer] = defaultdict(lambda: defaultdict(list))
    for node in state.health:
        for fault in links.link_faults(state, node):
            peer = fault.peer
            is_up = not unreachable_since(state, peer) or links.is_cut(state, node, peer)
            if is_up and bool(fault.lost_bytes) == drops_only_large:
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


def _ends(by_peer: _FaultsByPeer) -> str:
    faults = (fault for faults in by_peer.values() for fault in faults)
    return join_names({f"{f.peer} at its {f.role} address {f.address}" for f in faults})
