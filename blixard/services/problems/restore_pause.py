"""Reports the pause after a state restore. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.problem import Problem, ProblemKind, Severity
from blixard.services.problems.facts import Facts
from blixard.services.problems.text import join_names
from blixard.state.catch_up_status import awaited_nodes
from blixard.state.scope import ScopedState


def paused(facts: Facts) -> Iterator[Problem]:
    """Report the pause, also to tenants, because their backups are not taken."""
    if facts.state.is_rehearsal:
        summary = "this cluster is a recovery rehearsal"
        detail = "backup stores are read-only, and the network links of all guests are down"
        remedy = "reinstall the hosts after the rehearsal: see docs/operations/disaster-recovery.md"
    elif facts.state.restore_pause is not None:
        summary = "backups and cleanup are paused after a state restore"
        detail = "no schedule, off-site copy, pruning or automatic cleanup runs"
        if (awaited := awaited_nodes(facts.state)) and not isinstance(facts.state, ScopedState):
            detail += f", and no VM autostarts until these nodes return: {join_names(awaited)}"
        remedy = "when the VMs have their data back, run 'blixard cluster recovery resume'"
    else:
        return
    yield Problem(
        kind=ProblemKind.RESTORE_PAUSE,
        subject="cluster",
        severity=Severity.WARNING,
        summary=summary,
        detail=detail,
        remedy=facts.privileged(remedy),
    )
