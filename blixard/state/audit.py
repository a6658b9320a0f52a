"""Builds the audit record of an applied command.

The functions are pure, so the record is the same on every node and at every replay.
"""

from __future__ import annotations

from blixard.model.audit import ATTEMPTED, AuditEvent
from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.notifications import NoteNotificationTest
from blixard.model.replicated.records import Outcome
from blixard.state import audit_descriptions
from blixard.state.audit_changes import changed_values
from blixard.state.cluster import ClusterState
from blixard.state.commands import COMMANDS
from blixard.state.replay_levels import RELEASE_0_20_LEVEL, TELLING_LEVEL
from blixard.state.results import find_outcome

OK = "ok"


def describe(
    before: ClusterState, command: c.Command, after: ClusterState, outcome: Outcome
) -> AuditEvent | None:
    """Return the audit record of a command, or None if the command is not audited.

    A node's reports about its guests and the leader's reports about nodes are not audited. Neither
    is a repeat of a request that was already applied. A command that fails with CONFLICT is not
    audited, because the proposing node retries under the same request ID and that retry is audited.
    """
    body, with_tenant = command.body, command.level >= TELLING_LEVEL
    audit_resource, audit_fields = (
        COMMANDS[type(body)].audit_resource,
        COMMANDS[type(body)].audit_fields,
    )
    if not audit_resource or outcome.code is Code.CONFLICT:
        return None
    if command.request_id and find_outcome(before, command.request_id, command.digest) is not None:
        return None
    resource = (
        audit_resource.format(body)
        if isinstance(audit_resource, str)
        else audit_resource(before, body)
    )
    if not resource:
        return None
    has_outcomes = command.level >= RELEASE_0_20_LEVEL
    # These commands precede their call's work, which can still fail.
    is_attempt = command.method and isinstance(body, c.NoteGuestAccess | NoteNotificationTest)
    success = ATTEMPTED if has_outcomes and is_attempt else OK
    return AuditEvent(
        at_ms=after.clock_ms,
        principal=command.principal,
        caller=command.caller,
        method=command.method or str(type(body).__struct_config__.tag),
        resource=resource,
        fields=audit_fields(before, command, body),
        code=success if outcome.code is None else outcome.code.value,
        request_id=command.request_id,
        node=command.proposer,
        tenant=audit_descriptions.resource_owner(before, command, resource) if with_tenant else "",
        address=command.address or "",
        changes=changed_values(before, after, resource) if has_outcomes else (),
    )


def gap_event(state: ClusterState, first: int, last: int) -> AuditEvent:
    """Return a placeholder for the log entries `first` to `last`.

    This node received a snapshot instead of those entries, so it could not audit them.
    """
    return AuditEvent(
        at_ms=state.clock_ms, method="lost", resource=f"entries/{first}-{last}", code="unknown"
    )
