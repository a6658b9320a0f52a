"""Builds a state machine that records every applied change in the audit log."""

from __future__ import annotations

import structlog

from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import Outcome
from blixard.security.audit.trail import AuditTrail
from blixard.state import audit
from blixard.state.cluster import ClusterState
from blixard.state.machine import StateMachine

_log = structlog.get_logger(__name__)


def open_audit_log(audit_log: AuditTrail) -> None:
    """Open the audit log. Blocking.

    :raises BlixardError: if the log cannot be opened.
    """
    try:
        audit_log.open()
    except OSError as error:
        raise BlixardError(
            Code.UNAVAILABLE, f"cannot open the audit log in {audit_log.directory}: {error}"
        ) from error


def audited_state_machine(audit_log: AuditTrail) -> StateMachine:
    """Return an empty state machine that records each applied entry in `audit_log`.

    An entry that is already in the audit log is not recorded again during a replay.
    """

    def on_applied(
        index: int, before: ClusterState, command: c.Command, after: ClusterState, outcome: Outcome
    ) -> None:
        if index > audit_log.index:
            audit_log.record_change(index, audit.describe(before, command, after, outcome))

    def on_restored(index: int) -> None:
        """Record a gap if a restored snapshot is ahead of the audit log.

        That happens if the audit log is newer than the cluster, or if its files were moved away.
        """
        if index > audit_log.index:
            gap = audit.gap_event(machine.state, audit_log.index + 1, index)
            _log.warning(
                "audit log has a gap: a snapshot replaced entries that were not recorded",
                gap=gap.resource,
            )
            audit_log.record_change(index, gap)

    machine = StateMachine(on_applied=on_applied, on_restored=on_restored)
    return machine
