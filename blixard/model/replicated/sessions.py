"""Defines the commands for browser sessions of the web UI.

A session is an API token whose record has a `SessionRecord`. A sign-in link is stored as a session
whose token has no secret yet. The link contains a single-use code, and redeeming that code sets the
secret.
"""

from __future__ import annotations

from blixard.model.base import Value
from blixard.model.replicated.records import TokenRecord


class CreateSession(Value, frozen=True, tag="create_session"):
    """Adds a session or a sign-in link, and removes the sessions that have ended."""

    token: TokenRecord


class RedeemSignInLink(Value, frozen=True, tag="redeem_sign_in_link"):
    """Turns a sign-in link into a session. The proposer has verified the link's code."""

    id: str
    secret_sha256: str
    expires_at_ms: int


class EndSession(Value, frozen=True, tag="end_session"):
    """Removes a session, because its user signed out."""

    id: str
