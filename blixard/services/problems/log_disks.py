"""Reports members whose Raft log is on a slow disk. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.model.replicated.log_disk import CRITICAL_FLUSH_MS
from blixard.services.problems.facts import Facts


def slow_disks(facts: Facts) -> Iterator[Problem]:
    """Report each slow disk. The problem is critical if leases depend on very slow disks."""
    voters = {voter.name for voter in facts.state.voters()}
    slow = slow_members(facts)
    critical = {name for name in voters if slow.get(name, 0) >= CRITICAL_FLUSH_MS}
    delays_commits = len(voters - slow.keys()) <= len(voters) // 2
    risks_leases = len(voters) > 1 and len(voters - critical) <= len(voters) // 2
    for node, flush_ms in slow.items():
        effect = "Changes take longer on this node"
        if node in critical and risks_leases:
            effect = "If the leader fails now, guests with high availability can be fenced"
        elif node in voters and delays_commits:
            effect = "Every change, election and lease renewal in the cluster takes longer"
        yield Problem(
            kind=ProblemKind.LOG_DISK_SLOW,
            subject=f"node/{node}",
            severity=Severity.CRITICAL if node in critical and risks_leases else Severity.WARNING,
            summary=f"the disk of the Raft log on node {node} is slow",
            detail=f"a flush of {facts.observations[node].log_disk} takes "
            f"{flush_ms / 1000:.1f} s. {effect}",
            remedy=f"on {node}, reduce the load on that disk or repair it, or give the log a disk "
            "of its own: see docs/operations/nodes.md#give-the-log-its-own-disk",
            node=node,
        )


def slow_members(facts: Facts) -> dict[str, int]:
    """Return the flush time in milliseconds of each member whose disk is slow."""
    observations = facts.observations.items()
    return {node: found.slow_flush_ms for node, found in observations if found.slow_flush_ms}
