"""The rules for browser sessions and sign-in links."""

from __future__ import annotations

from typing import Any

from blixard.model.cluster import Role
from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import SessionRecord, TokenRecord
from blixard.model.replicated.sessions import CreateSession, EndSession, RedeemSignInLink
from blixard.state.access.sessions import SESSIONS_PER_USER_MAX
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.replay_levels import SESSIONS_LEVEL


class Tokens:
    """A state to which commands are applied at the time `now_ms`."""

    def __init__(self) -> None:
        self.state, self.now_ms = ClusterState(level=SESSIONS_LEVEL), 1000

    def apply(self, body: c.Body) -> Code | None:
        command = c.Command(level=SESSIONS_LEVEL, at_ms=self.now_ms, proposer="n1", body=body)
        self.state, outcome = apply(self.state, command)
        return outcome.code

    def token(self, token_id: str, **fields: Any) -> TokenRecord:
        defaults = {"name": "ops", "secret_sha256": "ab", "created_at_ms": self.now_ms}
        return TokenRecord(id=token_id, role=Role.VIEWER, **defaults | fields)

    def link(self, token_id: str, *, parent: str = "", name: str = "ops") -> Code | None:
        link = self.token(
            token_id,
            name=name,
            secret_sha256="",
            expires_at_ms=self.now_ms + 60_000,
            session=SessionRecord(kind="token", parent=parent, code_sha256="cd"),
        )
        return self.apply(CreateSession(token=link))

    def redeem(self, token_id: str, secret_sha256: str = "ef") -> Code | None:
        return self.apply(
            RedeemSignInLink(id=token_id, secret_sha256=secret_sha256, expires_at_ms=10**9)
        )


def test_only_the_first_redemption_of_a_link_sets_the_secret() -> None:
    tokens = Tokens()
    tokens.link("a")
    assert (tokens.redeem("a", "first"), tokens.redeem("a", "second")) == (
        None,
        Code.UNAUTHENTICATED,
    )
    assert tokens.state.tokens["a"].secret_sha256 == "first"


def test_expired_or_revoked_link_cannot_be_redeemed() -> None:
    tokens = Tokens()
    tokens.link("revoked")
    tokens.link("expired")
    tokens.apply(c.RevokeToken(id="revoked"))
    assert tokens.redeem("revoked") is Code.UNAUTHENTICATED
    tokens.now_ms += 60_000
    assert tokens.redeem("expired") is Code.UNAUTHENTICATED


def test_session_commands_do_not_touch_api_tokens() -> None:
    tokens = Tokens()
    tokens.apply(c.CreateToken(token=tokens.token("api")))
    before = tokens.state.tokens
    assert tokens.redeem("api") is Code.UNAUTHENTICATED
    tokens.apply(EndSession(id="api"))
    assert tokens.state.tokens == before


def test_new_session_removes_the_ended_sessions_but_not_the_ended_api_tokens() -> None:
    tokens = Tokens()
    tokens.apply(c.CreateToken(token=tokens.token("api", expires_at_ms=2000)))
    tokens.link("unused")
    tokens.link("active")
    tokens.redeem("active")
    tokens.now_ms += 60_000
    tokens.link("new", name="someone else")
    assert set(tokens.state.tokens) == {"api", "active", "new"}


def test_user_with_too_many_sessions_loses_the_oldest() -> None:
    tokens = Tokens()
    tokens.link("other", name="someone else")
    for number in range(SESSIONS_PER_USER_MAX + 2):
        tokens.now_ms += 1
        tokens.link(str(number))
    assert set(tokens.state.tokens) == {"other", *map(str, range(2, SESSIONS_PER_USER_MAX + 2))}


def test_revoking_a_token_removes_its_sessions_and_prevents_new_ones() -> None:
    tokens = Tokens()
    tokens.apply(c.CreateToken(token=tokens.token("api")))
    tokens.link("child", parent="api")
    tokens.link("unrelated")
    tokens.apply(c.RevokeToken(id="api"))
    assert set(tokens.state.tokens) == {"api", "unrelated"}
    assert tokens.link("late", parent="api") is Code.UNAUTHENTICATED


def test_session_does_not_reserve_its_name() -> None:
    tokens = Tokens()
    tokens.link("session")
    assert tokens.apply(c.CreateToken(token=tokens.token("api"))) is None
