"""Reports daemons whose event loop has stalled for long enough to cause an election."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.model.problem import STALL_MINUTES, Problem, ProblemKind
from blixard.model.requests import LoopStall
from blixard.services.problems.facts import Facts

REPEATED_STALLS = 3
COMPUTING_MS = 1000
BLOCKED_MS = 5000


def stalled_daemons(facts: Facts) -> Iterator[Problem]:
    """Report a defect at once, but a pause of the host only if the pause recurs."""
    for node, observed in facts.observations.items():
        stalls = observed.stalls
        defects = [stall for stall in stalls if _is_defect(stall)]
        if not defects and len(stalls) < REPEATED_STALLS:
            continue
        worst = max(defects or stalls, key=lambda stall: stall.duration_ms)
        check_host = "" if defects else f"reduce the load and swapping on {node}. If that fails, "
        yield Problem(
            kind=ProblemKind.DAEMON_STALLED,
            subject=f"node/{node}",
            summary=f"the daemon of node {node} has stalled in the last {STALL_MINUTES} minutes",
            detail=f"heartbeats and lease renewals were delayed by {worst.duration_ms / 1000:.1f} "
            f"s. Cause: {worst.cause}",
            remedy=f"{check_host}look for 'event loop stalled' in 'journalctl -u blixardd' on "
            f"{node}, and report the bug with the archive of 'blixard support'",
            node=node,
        )


def _is_defect(stall: LoopStall) -> bool:
    is_long = stall.cpu_ms >= COMPUTING_MS or stall.duration_ms >= BLOCKED_MS
    return is_long and not stall.is_caused_by_host
