"""Lengthens polling intervals, because idle nodes would use most of a simulation's CPU time.

Leases, timeouts and deadlines keep their defaults.
"""

from __future__ import annotations

import pytest

RAFT_TIMING = {"tick_seconds": 1.0, "election_ticks": 2}
"""An election takes 2 to 4 s instead of 1 to 2 s, with a tenth of the heartbeats."""

_SECONDS = {
    "daemon.telemetry.audit_writer.FLUSH_INTERVAL_SECONDS": 30,
    "reconcile.backup.findings_loop.CHECK_SECONDS": 5,
    "reconcile.drain.clone_loop.CHECK_SECONDS": 2,
    "reconcile.ha.leader_loop.CHECK_SECONDS": 1,
    "reconcile.host.pool_loop.INTERVAL_SECONDS": 10,
    "reconcile.host.shutdown_report_loop.POLL_SECONDS": 3,
    "reconcile.images.loop.DEBOUNCE_SECONDS": 5,
    "reconcile.notifications.timers.TICK_SECONDS": 10,
    "services.backup.drill_loop.CHECK_SECONDS": 5,
}


def lengthen_intervals(patch: pytest.MonkeyPatch) -> None:
    for name, seconds in _SECONDS.items():
        patch.setattr(f"blixard.{name}", seconds)
