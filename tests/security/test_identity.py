"""How callers are identified, and the messages with which tokens are rejected."""

from __future__ import annotations

import secrets

import msgspec
import pytest

from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import TokenRecord
from blixard.security import identity, tokens
from blixard.security.principal import Principal

TEXT, HASH = tokens.mint(secrets.token_bytes)
PRESENTED = tokens.parse(TEXT)
RECORD = TokenRecord(
    id=HASH.id,
    name="ci",
    role=Role.OPERATOR,
    secret_sha256=HASH.secret_sha256,
    created_at_ms=1_000,
    expires_at_ms=9_000,
)


def test_unix_peers_are_administrators_by_name_or_uid() -> None:
    assert identity.from_unix_peer(1000) == Principal(kind="unix", name="uid:1000", role=Role.ADMIN)
    assert identity.from_unix_peer(0).name == "uid:0"
    assert identity.from_unix_peer(0, "root").describe() == "unix:root (admin)"
    assert identity.from_unix_peer(None).name == "unknown"
    assert identity.local().describe() == "local:blixardd (admin)"


def test_a_token_acts_with_the_name_and_role_of_its_record() -> None:
    expected = Principal(kind="token", name="ci", role=Role.OPERATOR, token=RECORD.id)
    assert identity.from_token(PRESENTED, RECORD, now_ms=8_999) == expected
    never_expires = msgspec.structs.replace(RECORD, expires_at_ms=0)
    assert identity.from_token(PRESENTED, never_expires, now_ms=1 << 50) == expected


OTHER = tokens.parse(tokens.mint(secrets.token_bytes)[0])
REVOKED = msgspec.structs.replace(RECORD, revoked=True)


@pytest.mark.parametrize(
    ("presented", "record", "now_ms", "message"),
    [
        (PRESENTED, None, 2_000, "the token is unknown to this cluster"),
        (OTHER, RECORD, 2_000, "the token is unknown to this cluster"),
        (OTHER, REVOKED, 2_000, "the token is unknown to this cluster"),
        (OTHER, RECORD, 9_000, "the token is unknown to this cluster"),
        (PRESENTED, REVOKED, 2_000, "token ci has been revoked"),
        (PRESENTED, RECORD, 9_000, "token ci has expired"),
    ],
)
def test_unknown_revoked_or_expired_token_is_rejected(
    presented: tokens.PresentedToken, record: TokenRecord | None, now_ms: int, message: str
) -> None:
    with pytest.raises(BlixardError) as caught:
        identity.from_token(presented, record, now_ms=now_ms)
    assert caught.value.code is Code.UNAUTHENTICATED
    assert str(caught.value) == message


def test_token_id_is_not_sent_to_other_members() -> None:
    principal = identity.from_token(PRESENTED, RECORD, now_ms=2_000)
    encoded = msgspec.msgpack.decode(principal.encode())
    assert encoded == {"kind": "token", "name": "ci", "role": "operator"}
