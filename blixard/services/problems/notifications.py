"""Finds the notification targets that keep failing. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.services.problems.facts import Facts

FAILURES_MIN = 3


def failing_targets(facts: Facts) -> Iterator[Problem]:
    """Report each target whose latest deliveries have all failed."""
    leader = next((member.name for member in facts.members if member.leads), facts.node)
    for name, target in facts.state.notifications.targets.items():
        if target.failures >= FAILURES_MIN:
            yield Problem(
                kind=ProblemKind.NOTIFICATION_FAILING,
                subject=f"notification-target/{name}",
                severity=Severity.WARNING,
                summary=f"messages to the notification target {name} keep failing",
                detail=target.error,
                remedy="repair the server or the target's settings, and run "
                f"'blixard notification test {name} --node {leader}'",
            )
