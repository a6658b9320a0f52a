"""A delegated token cannot create a token with more access or a longer life than its own."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.governing import PolicyRecord
from blixard.model.replicated.records import Outcome, SessionRecord, TokenRecord
from blixard.security.principal import Principal
from blixard.services.access import delegation
from tests.support.clusters.records import NOW_MS, state_with

CREATOR = Principal("token", "lead", Role.ADMIN, tenants=("acme",), delegated=True)
EXPIRY_MS = NOW_MS + 1000
SESSION = SessionRecord("token")
OWN = TokenRecord("own", "lead", Role.ADMIN, "", 0, expires_at_ms=EXPIRY_MS, tenants=("acme",))
NEW = TokenRecord("new", "ci", Role.OPERATOR, "", 0)


def create(creator: Principal = CREATOR, own: TokenRecord = OWN, **fields: Any) -> TokenRecord:
    grant = PolicyRecord("grant", 'permit(principal == User::"trusted", action, resource);')
    state = state_with(tokens={own.id: own}, policies={"grant": grant})
    return delegation.scope_new_token(state, creator, replace(NEW, **fields), NOW_MS)


def test_new_token_inherits_the_tenant_and_the_expiry() -> None:
    assert create() == replace(NEW, tenants=("acme",), expires_at_ms=EXPIRY_MS)


@pytest.mark.parametrize("own_expiry_ms", [0, EXPIRY_MS, EXPIRY_MS + 1])
def test_requested_expiry_within_the_creators_life_is_kept(own_expiry_ms: int) -> None:
    own = replace(OWN, expires_at_ms=own_expiry_ms)
    assert create(own=own, expires_at_ms=EXPIRY_MS).expires_at_ms == EXPIRY_MS


def test_creator_with_two_tenants_must_choose() -> None:
    creator = replace(CREATOR, tenants=("acme", "shop"))
    assert create(creator, tenants=("shop",)).tenants == ("shop",)
    with pytest.raises(BlixardError, match="missing"):
        create(creator)


@pytest.mark.parametrize(
    ("arguments", "field"),
    [
        ({"creator": replace(CREATOR, role=Role.VIEWER)}, "role"),
        ({"creator": replace(CREATOR, role=None)}, "role"),
        ({"tenants": ("acme", "rival")}, "tenants"),
        ({"delegated": True}, "delegated"),
        ({"name": "trusted"}, "name"),
        ({"expires_at_ms": EXPIRY_MS + 1}, "ttl_seconds"),
    ],
)
def test_escalation_is_denied(arguments: dict[str, Any], field: str) -> None:
    with pytest.raises(BlixardError) as caught:
        create(**arguments)
    assert (caught.value.code, caught.value.field) == (Code.PERMISSION_DENIED, field)


@pytest.mark.parametrize(
    "fields",
    [{"revoked": True}, {"expires_at_ms": NOW_MS}, {"session": SESSION}, {"name": "other"}],
)
def test_creator_needs_a_valid_token_of_its_own(fields: dict[str, Any]) -> None:
    with pytest.raises(BlixardError) as caught:
        create(own=replace(OWN, **fields))
    assert caught.value.code is Code.UNAUTHENTICATED


def test_caller_without_tenants_is_not_restricted() -> None:
    caller = Principal("token", "root", Role.VIEWER)
    delegation.check_role(caller, Role.ADMIN)
    assert create(caller) == NEW
    assert delegation.is_visible(NEW, caller.tenants)


def test_delegation_applies_only_to_its_methods() -> None:
    assert delegation.effective_principal(CREATOR, "TokenService/ListTokens").delegated
    assert not delegation.effective_principal(CREATOR, "ClusterService/ListEnrolments").delegated


@pytest.mark.parametrize(
    ("fields", "is_described"),
    [
        ({}, True),
        ({"tenants": UNSET}, False),
        ({"tenants": ("acme", "rival")}, False),
        ({"session": SESSION}, False),
    ],
)
def test_name_conflict_describes_only_a_visible_token(
    fields: dict[str, Any], is_described: bool
) -> None:
    state = state_with(tokens={"own": OWN, "existing": replace(OWN, name=NEW.name, **fields)})
    conflict = Outcome(Code.ALREADY_EXISTS, "details of the token")
    outcome = delegation.name_conflict_outcome(state, CREATOR, NEW, conflict)
    assert (outcome == conflict) is is_described
