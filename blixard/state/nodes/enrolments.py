"""Rules for enrolment tokens, which allow a host to join the cluster."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.members import EnrolmentRecord, MemberRole
from blixard.state.access.tokens import ENDED_RETENTION_MS
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.replay_levels import FORGETTING_LEVEL

RuleResult = tuple[ClusterState, str]


def create(state: ClusterState, command: c.Command, body: c.CreateEnrolment) -> RuleResult:
    """Add an enrolment token.

    An existing ID is refused. IDs are random, so a duplicate is a different token and not a retry.
    """
    enrolment = body.enrolment
    if enrolment.id in state.enrolments:
        raise Refused(
            Code.ALREADY_EXISTS,
            f"enrolment token {enrolment.id} already exists: generate another ID",
            field="id",
        )
    if enrolment.uses_left < 1:
        raise Refused(
            Code.INVALID_ARGUMENT, "an enrolment token must admit at least 1 host", field="uses"
        )
    if enrolment.role is MemberRole.VOTER and enrolment.uses_left > 1:
        raise Refused(
            Code.INVALID_ARGUMENT,
            f"a token for {enrolment.uses_left} hosts cannot admit voters, because anyone who "
            "obtains it could outvote the cluster: create one token per voter, or admit agents "
            "and promote them",
            field="role",
        )
    if command.level >= FORGETTING_LEVEL:
        state = _prune_expired(state, command.at_ms)
    return _put(state, enrolment)


def _prune_expired(state: ClusterState, now_ms: int) -> ClusterState:
    """Return the state without long-expired tokens.

    `now_ms` is the time on the proposing node. `state.clock_ms` is not used: it follows the
    timestamps of commands, so a node with a wrong clock may have moved it into the future.
    """
    enrolments = state.enrolments
    for enrolment in state.enrolments.values():
        if enrolment.expires_at_ms <= now_ms - ENDED_RETENTION_MS:
            enrolments = enrolments.remove(enrolment.id)
    return replace(state, enrolments=enrolments)


def revoke(state: ClusterState, command: c.Command, body: c.RevokeEnrolment) -> RuleResult:
    """Revoke an enrolment token. Idempotent."""
    enrolment = state.enrolments.get(body.id)
    if enrolment is None:
        raise Refused(Code.NOT_FOUND, f"there is no enrolment token {body.id}", field="id")
    return _put(state, replace(enrolment, revoked=True))


def enrolment_blocker(enrolment: EnrolmentRecord | None, now_ms: int) -> str:
    """Return why a host cannot join with the token now, or '' if it can."""
    if enrolment is None:
        return "this cluster does not know the enrolment token"
    if enrolment.revoked:
        return f"enrolment token {enrolment.id} was revoked"
    if not enrolment.uses_left:
        return f"enrolment token {enrolment.id} is used up"
    if enrolment.expires_at_ms <= now_ms:
        return f"enrolment token {enrolment.id} has expired"
    return ""


def record_use(state: ClusterState, token_id: str, role: MemberRole) -> ClusterState:
    """Return the state after one more host has joined with the token, in the given role."""
    enrolment = state.enrolments.get(token_id)
    if reason := enrolment_blocker(enrolment, state.clock_ms):
        raise Refused(Code.UNAUTHENTICATED, f"{reason}: request a new token", field="token")
    assert enrolment is not None
    if role is not enrolment.role:
        raise Refused(
            Code.PERMISSION_DENIED,
            f"enrolment token {token_id} admits the role {enrolment.role}, not {role}",
            field="role",
        )
    return _put(state, replace(enrolment, uses_left=enrolment.uses_left - 1))[0]


def _put(state: ClusterState, enrolment: EnrolmentRecord) -> RuleResult:
    enrolments = state.enrolments.insert(enrolment.id, enrolment)
    return replace(state, enrolments=enrolments), enrolment.id
