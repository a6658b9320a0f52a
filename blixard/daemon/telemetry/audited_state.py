"""Builds a state machine that records every applied change in the audit log."""

from __future__ import annotations

import structlog

from blixard.model import command as c
from blixard.model.errors import BlixardError, Code
from blixard.model.record import Outcome
from blixard.security.audit.trail import Trail
from blixard.state import audit
from blixard.state.cluster import ClusterState
from blixard.state.machine import StateMachine

_log = structlog.get_logger(__name__)


def open_trail(trail: Trail) -> None:
    """Open the audit log. Blocking. :raises BlixardError: if the log cannot be opened."""
    try:
        trail.open()
    except OSError as error:
        raise BlixardError(
            Code.UNAVAILABLE, f"cannot open the audit log in {trail.directory}: {error}"
        ) from error


def audited(trail: Trail) -> StateMachine:
    """Return an empty state machine. Replayed entries that are already audited are skipped."""

    def applied(
        index: int, before: ClusterState, command: c.Command, after: ClusterState, o: Outcome
    ) -> None:
        if index > trail.index:
            trail.changed(index, audit.describe(before, command, after, o))

    def restored(index: int) -> None:
        """Record a gap if the snapshot is ahead of the audit log, which is newer or was moved."""
        if index > trail.index:
            gap = audit.lost(machine.state, trail.index + 1, index)
            _log.warning(
                "audit log has a gap: a snapshot replaced entries that were not recorded",
                gap=gap.resource,
            )
            trail.changed(index, gap)

    machine = StateMachine(applied=applied, restored=restored)
    return machine
