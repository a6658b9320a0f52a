"""Finds the nodes whose state differs from the state of the other nodes."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.model.replicated.state_check import DIGESTS_KEPT
from blixard.services.problems.facts import Facts
from blixard.services.problems.text import join_names

_Tables = frozenset[tuple[str, str]]
"""The name and the hash of each table."""


def diverged_states(facts: Facts) -> Iterator[Problem]:
    """Report each node that differs from the majority, or the cluster if there is no majority."""
    index, by_node = _comparable_digests(facts)
    groups = defaultdict(set)
    for node, tables in sorted(by_node.items()):
        groups[tables].add(node)
    if len(groups) < 2:
        return
    common, agreeing = max(groups.items(), key=lambda group: len(group[1]))
    voters = {voter.name for voter in facts.state.voters()}.intersection(by_node)

    def detail(*others: _Tables) -> str:
        names = {name for tables in others for name, _ in tables ^ common}
        return f"after log entry {index}, these tables differ: {join_names(names)}"

    if 2 * len(agreeing) <= len(by_node) or 2 * len(agreeing & voters) <= len(voters):
        sides = join_names([f"({join_names(nodes)})" for nodes in groups.values()])
        yield Problem(
            kind=ProblemKind.STATE_DIVERGED,
            subject="cluster",
            severity=Severity.CRITICAL,
            summary=f"the nodes have different cluster states, and none has a majority: {sides}",
            detail=detail(*groups),
            remedy="choose the node whose state to keep, and copy that state to the other nodes: "
            "see docs/operations/disaster-recovery.md#a-nodes-state-differs",
        )
        return
    source = min(agreeing & voters)
    for node in by_node.keys() - agreeing:
        yield Problem(
            kind=ProblemKind.STATE_DIVERGED,
            subject=f"node/{node}",
            node=node,
            severity=Severity.CRITICAL,
            summary=f"the cluster state on {node} differs from the state on most nodes",
            detail=detail(by_node[node]),
            remedy=f"run 'blixard cluster resync {node} --from {source}'. "
            "For the causes, see docs/operations/disaster-recovery.md#a-nodes-state-differs",
        )


def _comparable_digests(facts: Facts) -> tuple[int, dict[str, _Tables]]:
    """Return the recent check that most nodes have completed: its index, and each node's digest."""
    checks: dict[int, dict[str, _Tables]] = defaultdict(dict)
    for node, observed in facts.observations.items():
        for digest in observed.state_digests:
            checks[digest.index][node] = frozenset(digest.tables.items())
    recent = sorted(checks, reverse=True)[:DIGESTS_KEPT]
    index = max(recent, key=lambda index: len(checks[index]), default=0)
    return index, checks[index]
