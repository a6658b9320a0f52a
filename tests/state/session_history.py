"""The part of a recorded history with browser sessions and sign-in links."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.cluster import Role
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import SessionRecord, TokenRecord
from blixard.model.replicated.sessions import CreateSession, EndSession, RedeemSignInLink
from blixard.state.access.sessions import SESSIONS_PER_USER_MAX
from tests.state.ha_history import Log


def append_session_commands(entries: list[bytes]) -> None:
    """Extend a history with each rule for sessions."""
    log = Log(entries)
    now_ms = log.state.clock_ms
    parent = TokenRecord(
        id="parent", name="ops", role=Role.OPERATOR, secret_sha256="ab", created_at_ms=now_ms
    )
    link = replace(
        parent,
        id="link",
        secret_sha256="",
        expires_at_ms=now_ms + 60_000,
        session=SessionRecord(kind="token", parent="parent", code_sha256="cd"),
    )
    redemption = RedeemSignInLink(id="link", secret_sha256="ef", expires_at_ms=now_ms + 3_600_000)
    log.refuse(CreateSession(token=link))
    log.refuse(CreateSession(token=parent))
    log.accept(c.CreateToken(token=parent))
    log.accept(CreateSession(token=link))
    log.refuse(CreateSession(token=link))
    log.accept(redemption)
    log.refuse(redemption)
    log.accept(CreateSession(token=replace(link, id="expired", expires_at_ms=now_ms)))
    log.refuse(replace(redemption, id="expired"))
    log.accept(EndSession(id="parent"))
    single_sign_on = replace(link, secret_sha256="12", session=SessionRecord(kind="oidc"))
    for number in range(SESSIONS_PER_USER_MAX + 1):
        log.accept(CreateSession(token=replace(single_sign_on, id=f"s{number}")))
    log.accept(EndSession(id="s50"))
    log.accept(c.RevokeToken(id="parent"))
    log.accept(c.CreateToken(token=replace(parent, id="same-name")))
