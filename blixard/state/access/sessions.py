"""The rules for browser sessions and sign-in links."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code, Reason
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import TokenRecord
from blixard.model.replicated.sessions import CreateSession, EndSession, RedeemSignInLink
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused

SESSIONS_PER_USER_MAX = 100
"""The maximum number of sessions and unused links per user.

At the limit, a new session or link replaces the oldest. Even a read-only user can sign in, so
without a limit any user could make the state grow indefinitely.
"""


def create(
    state: ClusterState, command: c.Command, body: CreateSession
) -> tuple[ClusterState, str]:
    """Add a session or a sign-in link."""
    new, tokens = body.token, state.tokens
    if new.session is UNSET:
        raise Refused(Code.INVALID_ARGUMENT, f"token {new.id} is not a session")
    if new.id in tokens:
        raise Refused(
            Code.ALREADY_EXISTS, f"token {new.id} already exists: generate another ID", field="id"
        )
    parent = tokens.get(new.session.parent)
    if new.session.parent and (parent is None or has_ended(parent, command.at_ms)):
        raise Refused(Code.UNAUTHENTICATED, f"token {new.name} has expired or was revoked")
    same_user = []
    for token in state.tokens.values():
        if token.session is UNSET:
            continue
        if has_ended(token, command.at_ms):
            tokens = tokens.remove(token.id)
        elif (token.session.kind, token.name) == (new.session.kind, new.name):
            same_user.append(token)
    same_user.sort(key=lambda token: (token.created_at_ms, token.id), reverse=True)
    for token in same_user[SESSIONS_PER_USER_MAX - 1 :]:
        tokens = tokens.remove(token.id)
    return replace(state, tokens=tokens.insert(new.id, new)), new.id


def redeem(
    state: ClusterState, command: c.Command, body: RedeemSignInLink
) -> tuple[ClusterState, str]:
    """Turn an unused sign-in link into a session, by storing the hash of the session's secret.

    Of several concurrent attempts, only the first succeeds.
    """
    link = state.tokens.get(body.id)
    if link is None or link.secret_sha256 or has_ended(link, command.at_ms):
        raise Refused(
            Code.UNAUTHENTICATED,
            "the sign-in link has expired or was already used: run blixard ui for a new link",
            reason=Reason.SIGN_IN_LINK_INVALID,
        )
    session = replace(link, secret_sha256=body.secret_sha256, expires_at_ms=body.expires_at_ms)
    return replace(state, tokens=state.tokens.insert(session.id, session)), session.id


def end(state: ClusterState, command: c.Command, body: EndSession) -> tuple[ClusterState, str]:
    """Remove a session. Idempotent."""
    token = state.tokens.get(body.id)
    if token is None or token.session is UNSET:
        return state, body.id
    return replace(state, tokens=state.tokens.remove(body.id)), body.id


def without_sessions_of(state: ClusterState, parent_id: str) -> ClusterState:
    """Return the state without the sessions and links created with the token `parent_id`."""
    tokens = state.tokens
    for token in state.tokens.values():
        if token.session is not UNSET and token.session.parent == parent_id:
            tokens = tokens.remove(token.id)
    return replace(state, tokens=tokens)


def has_ended(token: TokenRecord, now_ms: int) -> bool:
    """Return whether a token is revoked or has expired."""
    return token.revoked or 0 < token.expires_at_ms <= now_ms
