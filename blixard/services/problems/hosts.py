"""Finds the faults in the setup of hosts and BMCs, and the internal errors of daemons. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.problem import INTERNAL_ERROR_MINUTES, Problem, ProblemKind
from blixard.services.problems.facts import Facts
from blixard.services.problems.text import join_names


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
    """Report the findings of each node's periodic run of doctor."""
    for node, observed in facts.observations.items():
        if checks := observed.failed_checks:
            yield Problem(
                kind=ProblemKind.HOST_CHECK_FAILED,
                subject=f"node/{node}",
                summary=f"the host of node {node} fails checks: "
                + join_names({check.name for check in checks}),
                detail="; ".join(check.message for check in checks),
                remedy=f"on {node}: {'; '.join(check.remedy for check in checks)}. To accept a "
                "finding, add its check to the setting node.ignored_checks",
                node=node,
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
