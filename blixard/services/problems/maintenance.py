"""Reports the maintenance lock. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.services.problems.facts import Facts
from blixard.state.liveness import unreachable_since


def locked(facts: Facts) -> Iterator[Problem]:
    """Report the lock, as a warning if its owner seems to have gone."""
    state = facts.state
    if (lock := state.maintenance_lock) is None:
        return
    age_ms = state.age_ms + max(0, facts.now_ms - state.clock_ms)
    is_rebooting = any(unreachable_since(state, node) for node in lock.nodes)
    if lock.is_expired(age_ms) and not is_rebooting:
        severity, detail = Severity.WARNING, "the owner has stopped renewing the lock"
        advice = "run the interrupted playbook again, or"
    else:
        severity, detail = Severity.INFO, "no other playbook run can take a host down"
        advice = "wait for the maintenance. If the owner is no longer at work,"
    yield Problem(
        kind=ProblemKind.MAINTENANCE_LOCK,
        subject="cluster",
        severity=severity,
        summary=lock.describe(),
        detail=detail,
        remedy=f"{advice} run 'blixard node lock release {lock.owner}'",
    )
