"""The rules for API tokens."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import TokenRecord
from blixard.state.access.sessions import without_sessions_of
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.replay_levels import FORGETTING_LEVEL, SESSIONS_LEVEL, TOKEN_NAMES_LEVEL

ENDED_RETENTION_MS = 30 * 24 * 3600 * 1000
"""How long an expired or revoked token stays listed.

This is much longer than a request's result is stored for retries, so a stored result never refers
to a token that has been removed.
"""


def create(
    state: ClusterState, command: c.Command, body: c.CreateToken
) -> tuple[ClusterState, str]:
    """Add a token.

    An existing ID is refused. IDs are random, so a duplicate is a different token and not a retry.
    """
    token = body.token
    if token.id in state.tokens:
        raise Refused(
            Code.ALREADY_EXISTS, f"token {token.id} already exists: generate another ID", field="id"
        )
    others = list(state.tokens.values())  # Iterate only once: it is the most expensive step.
    if command.level >= TOKEN_NAMES_LEVEL:
        check_name(others, token.name, state.clock_ms)
    if command.level >= FORGETTING_LEVEL:
        state = _prune_ended(state, others, command.at_ms)
    return replace(state, tokens=state.tokens.insert(token.id, token)), token.id


def check_name(tokens: Iterable[TokenRecord], name: str, now_ms: int) -> None:
    """Refuse a name that a valid token already has.

    Names must be unique, because policies, rate limits and the audit log identify callers by name.
    """
    for other in tokens:
        if (
            other.name == name  # Tested first, because most names differ.
            and other.session is UNSET
            and not other.revoked
            and (not other.expires_at_ms or now_ms < other.expires_at_ms)
        ):
            raise Refused(
                Code.ALREADY_EXISTS,
                f"token {other.id} is already named {name}: choose another name, or revoke that "
                "token first",
                field="name",
            )


def _prune_ended(state: ClusterState, existing: Iterable[TokenRecord], now_ms: int) -> ClusterState:
    """Return the state without the tokens that expired or were revoked long ago.

    :param existing: all tokens in the state.
    :param now_ms: the time on the node that proposed the command. The state's clock is not used,
        because a node with a wrong clock may have moved it into the future. Valid tokens would then
        appear to be expired.
    """
    tokens = state.tokens
    for token in existing:
        # `revoke` stores the time of revocation in `expires_at_ms`, but older Blixard versions did
        # not. If that time is missing, start the retention period now.
        if token.revoked and not token.expires_at_ms:
            tokens = tokens.insert(token.id, replace(token, expires_at_ms=now_ms))
        elif 0 < token.expires_at_ms <= now_ms - ENDED_RETENTION_MS:
            tokens = tokens.remove(token.id)
    return replace(state, tokens=tokens)


def revoke(
    state: ClusterState, command: c.Command, body: c.RevokeToken
) -> tuple[ClusterState, str]:
    """Revoke a token, and remove the browser sessions that were opened with it. Idempotent."""
    token = state.tokens.get(body.id)
    if token is None:
        raise Refused(Code.NOT_FOUND, f"there is no token {body.id}", field="id")
    token = replace(token, revoked=True)
    if command.level >= FORGETTING_LEVEL:
        token = replace(token, expires_at_ms=command.at_ms)
    if command.level >= SESSIONS_LEVEL:
        state = without_sessions_of(state, token.id)
    return replace(state, tokens=state.tokens.insert(token.id, token)), token.id
