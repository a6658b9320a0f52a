"""Finds the faults in the setup of hosts and BMCs, and the internal errors of daemons. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from blixard.model.problem import (
    BOND_CHECK,
    INTERNAL_ERROR_MINUTES,
    RAID_CHECK,
    Problem,
    ProblemKind,
)
from blixard.scheduler.migration.host_uuid import NEW_HOST_UUID
from blixard.services.problems.facts import Facts
from blixard.services.problems.text import join_names

_OWN_KINDS = {BOND_CHECK: ProblemKind.BOND_DEGRADED, RAID_CHECK: ProblemKind.RAID_DEGRADED}
"""With their own kinds, these findings cause a notification even while another check fails."""
_SUMMARIES = {
    ProblemKind.BOND_DEGRADED: "has a degraded bond",
    ProblemKind.RAID_DEGRADED: "has a degraded RAID array",
}


def internal_errors(facts: Facts) -> Iterator[Problem]:
    """Report the nodes that have recently had an unexpected error in a call or a task."""
    for node, observed in facts.observations.items():
        if observed.internal_errors:
            yield Problem(
                kind=ProblemKind.INTERNAL_ERROR,
                subject=f"node/{node}",
                summary=f"node {node} has had an internal error in the last "
                f"{INTERNAL_ERROR_MINUTES} minutes",
                detail=f"affected: {join_names(observed.internal_errors)}",
                remedy=f"read 'journalctl -u blixardd' on {node}, and report the bug with the "
                "archive of 'blixard support'",
                node=node,
            )


def failed_checks(facts: Facts) -> Iterator[Problem]:
    """Report the findings of each node's periodic checks."""
    for node, observed in facts.observations.items():
        by_kind = defaultdict(list)
        for check in observed.failed_checks:
            by_kind[_OWN_KINDS.get(check.name, ProblemKind.HOST_CHECK_FAILED)].append(check)
        for kind, checks in by_kind.items():
            names = join_names({check.name for check in checks})
            fault = _SUMMARIES.get(kind, f"fails checks: {names}")
            check_name = names if kind in _SUMMARIES else "its check"
            yield Problem(
                kind=kind,
                subject=f"node/{node}",
                summary=f"the host of node {node} {fault}",
                detail="; ".join(check.message for check in checks),
                remedy=f"on {node}: {'; '.join(check.remedy for check in checks)}. To accept a "
                f"finding, add {check_name} to the setting node.ignored_checks",
                node=node,
            )


def duplicate_uuids(facts: Facts) -> Iterator[Problem]:
    """Report each node that has the host UUID of an earlier node."""
    first_by_uuid: dict[str, str] = {}
    for name in sorted(facts.state.nodes):
        uuid = facts.state.nodes[name].host_uuid
        if uuid and (first := first_by_uuid.setdefault(uuid, name)) != name:
            yield Problem(
                kind=ProblemKind.DUPLICATE_HOST_UUID,
                subject=f"node/{name}",
                summary=f"VMs cannot migrate live between nodes {first} and {name}",
                detail=f"libvirt has the host UUID {uuid} on both nodes",
                remedy=f"on {name}, {NEW_HOST_UUID}. Guests keep running",
                node=name,
            )


def unverified_bmcs(facts: Facts) -> Iterator[Problem]:
    """Report the BMCs that fencing does not use."""
    for node, bmc in facts.state.bmcs.items():
        if not bmc.is_verified:
            yield Problem(
                kind=ProblemKind.BMC_UNVERIFIED,
                subject=f"node/{node}",
                summary=f"the BMC of node {node} is not verified, and is not used for fencing",
                detail=bmc.message or "the first check has not ended",
                remedy=f"repair the BMC or its settings, then run 'blixard node bmc check {node}'",
                node=node,
            )
