"""Compares the list of problems with the announced problems, and ignores brief changes. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable

from msgspec.structs import replace

from blixard.model.notification import is_at_least
from blixard.model.problem import Problem, ProblemKind
from blixard.model.replicated.notifications import (
    TEXT_LENGTH_MAX,
    AnnouncedProblem,
    ProblemKey,
    ReportProblems,
    problem_key,
)
from blixard.reconcile.notifications import timers
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Effect
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_since
from blixard.state.notifications import OUTAGE_KINDS

ANNOUNCED_PER_KIND_MAX = 100
CHANGES_PER_COMMAND_MAX = 50
_OBSERVED_KINDS = frozenset(
    {
        ProblemKind.CERTIFICATE_EXPIRING,
        ProblemKind.BACKUP_DAMAGED,
        ProblemKind.BACKUP_DATED_IN_FUTURE,
        ProblemKind.BACKUP_KEY_UNUSABLE,
        ProblemKind.BACKUP_STORE_UNAVAILABLE,
        ProblemKind.BACKUP_STORE_SPACE_LOW,
        ProblemKind.BACKUP_STORE_TAKEN_OVER,
        ProblemKind.BACKUP_STORE_DAMAGED,
        ProblemKind.BROWSER_CERTIFICATE_AT_RISK,
        ProblemKind.HOST_CHECK_FAILED,
        ProblemKind.NETWORK_PATH_DOWN,
    }
)
"""The lasting problems that a new leader learns of only by asking the affected node."""


class ProblemChanges:
    """Remembers since when each difference has existed. A new leader starts with a new instance."""

    def __init__(self) -> None:
        self._listed_since: dict[ProblemKey, float] = {}
        self._absent_since: dict[ProblemKey, float] = {}
        self._awaiting_failover: set[ProblemKey] = set()
        """Outages that a failover will report. A key stays here between the failover's steps."""

    def due_reports(
        self,
        state: ClusterState,
        problems: Iterable[Problem],
        unobserved_nodes: Collection[str],
        now: float,
    ) -> list[ReportProblems]:
        """Return the commands for the differences that have lasted long enough.

        :param now: monotonic seconds.
        """
        announced = state.notifications.announced_by_key()
        listed = {problem_key(problem): problem for problem in problems}
        self._listed_since = {
            key: self._listed_since.get(key, now)
            for key, problem in listed.items()
            if _is_news(problem, announced.get(key))
        }
        self._awaiting_failover = {
            key
            for key in self._listed_since
            if key in self._awaiting_failover or _expects_failover(state, listed[key])
        }
        self._absent_since = {
            key: self._absent_since.get(key, now)
            for key, record in announced.items()
            if key not in listed and not _may_be_hidden(record.problem, unobserved_nodes)
        }
        cleared = [
            key for key, since in self._absent_since.items() if now - since >= timers.CLEAR_SECONDS
        ]
        counts, appeared = Counter(kind for kind, _ in announced), []
        for key, since in self._listed_since.items():
            problem = listed[key]
            has_room = key in announced or counts[problem.kind] < ANNOUNCED_PER_KIND_MAX
            is_held = key in self._awaiting_failover
            delay = timers.FAILOVER_SECONDS if is_held else timers.APPEAR_SECONDS
            if has_room and now - since >= delay:
                counts[problem.kind] += key not in announced
                appeared.append(replace(problem, detail=problem.detail[:TEXT_LENGTH_MAX]))
        size = CHANGES_PER_COMMAND_MAX
        return [
            ReportProblems(tuple(appeared[at : at + size]), tuple(cleared[at : at + size]))
            for at in range(0, max(len(appeared), len(cleared)), size)
        ]


def _is_news(problem: Problem, record: AnnouncedProblem | None) -> bool:
    if record is None or record.is_expected:
        return True
    return not is_at_least(record.problem.severity, problem.severity)


def _may_be_hidden(problem: Problem, unobserved_nodes: Collection[str]) -> bool:
    """Return whether a problem may be missing from the list only because a node is silent."""
    if problem.kind not in _OBSERVED_KINDS:
        return False
    return problem.node in unobserved_nodes if problem.node else bool(unobserved_nodes)


def _expects_failover(state: ClusterState, problem: Problem) -> bool:
    """Return whether the problem is the outage of a VM whose failover is imminent or running."""
    vm = state.vm(problem.subject.removeprefix("vm/")) if problem.kind in OUTAGE_KINDS else None
    if vm is None:
        return False
    will_fail_over = vm.is_armed and unreachable_since(state, vm.node)
    return bool(
        will_fail_over or vm.current_attempt or vm_activities.has_effect(vm, Effect.FAILS_OVER)
    )
