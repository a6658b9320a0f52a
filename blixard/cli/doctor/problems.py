"""Reports the problems that the daemon has found in the cluster."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.cli.doctor.facts import Facts, Finding, Level
from blixard.model.problem import ProblemKind, Severity

_CHECK_NAMES: dict[str, str] = {
    ProblemKind.NO_QUORUM: "quorum",
    ProblemKind.QUORUM_AT_RISK: "quorum",
    ProblemKind.QUORUM_DEPENDS_ON_RELAY: "quorum",
    ProblemKind.CLOCK_SKEW: "clocks",
    ProblemKind.LINK_DOWN: "links",
    ProblemKind.LINK_LOSES_PACKETS: "links",
    ProblemKind.LINK_DROPS_LARGE_PACKETS: "links",
    ProblemKind.RAID_DEGRADED: "raid",
    ProblemKind.BOND_DEGRADED: "bond",
    ProblemKind.DUPLICATE_HOST_UUID: "host-uuid",
    ProblemKind.NETWORK_UNAVAILABLE: "networks",
    ProblemKind.NETWORK_MTU_MISMATCH: "mtu",
    ProblemKind.NETWORK_PATH_DOWN: "vxlan",
    ProblemKind.SPLIT_BRAIN: "split brain",
    ProblemKind.VM_DISK_DAMAGED: "disks",
    ProblemKind.REPLICA_DAMAGED: "replicas",
}
"""The kinds that get a finding each. One more finding counts all other problems."""


def check_problems(facts: Facts) -> Iterator[Finding]:
    """Report the problems. Only a missing quorum keeps this node from working."""
    # A failed host check would only repeat an earlier finding of doctor itself.
    problems = [
        found
        for found in facts.daemon.problems
        if found.severity is not Severity.INFO and found.kind != ProblemKind.HOST_CHECK_FAILED
    ]
    for problem in problems:
        if check := _CHECK_NAMES.get(problem.kind):
            yield Finding(
                check=check,
                level=Level.FAIL if problem.kind == ProblemKind.NO_QUORUM else Level.WARN,
                message=": ".join(filter(None, (problem.summary, problem.detail))),
                remedy=problem.remedy,
            )
    if others := [problem for problem in problems if problem.kind not in _CHECK_NAMES]:
        more = f" (and {len(others) - 1} more)" if len(others) > 1 else ""
        message = others[0].summary + more
        yield Finding(check="cluster", level=Level.WARN, message=message, remedy="blixard status")
