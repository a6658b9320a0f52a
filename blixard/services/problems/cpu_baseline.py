"""Finds the nodes that cannot provide the cluster's CPU baseline. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.scheduler.placement import platform as platforms
from blixard.services.problems.facts import Facts
from blixard.state.cluster import ClusterState


def nodes_below(facts: Facts) -> Iterator[Problem]:
    """Report each node that joined with older hardware, or lost a CPU feature in an update."""
    state, remedy = facts.state, ""
    if (current := state.platform) is None:
        return
    for node in state.nodes.values():
        if node.offer and (reason := platforms.platform_blocker(current, node)):
            remedy = remedy or _remedy(state)
            yield Problem(
                kind=ProblemKind.NODE_BELOW_BASELINE,
                subject=f"node/{node.name}",
                severity=Severity.WARNING,
                summary=f"node {node.name} is below the CPU baseline, which limits live migration",
                detail=reason,
                remedy=remedy,
                node=node.name,
            )


def _remedy(state: ClusterState) -> str:
    if platforms.newest_common_platform(state) is None:
        return (
            "start and upgrade all hosts. No common baseline exists yet, because "
            f"{platforms.no_platform_reason(state)}"
        )
    return (
        "run 'blixard cluster platform --raise' to give new VMs a baseline that fits all nodes. "
        "For existing VMs, see docs/guides/vms.md"
    )
