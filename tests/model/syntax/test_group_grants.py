"""The mapping from groups to a role and tenants."""

from __future__ import annotations

import pytest

from blixard.model.cluster import Role
from blixard.model.syntax.group_grants import GroupGrant, access_of, parse_grant

GRANTS = ("acme=operator:acme", "shop=operator:shop", "ops=operator", "staff=viewer")


def test_group_name_can_contain_any_separator() -> None:
    assert parse_grant("cn=Ops: EU,dc=example=viewer:acme") == GroupGrant(
        "cn=Ops: EU,dc=example", Role.VIEWER, "acme"
    )


@pytest.mark.parametrize(
    "text", ["", "ops", "=admin", "ops=root", "ops=metrics", "ops=admin:", "ops=viewer:shared"]
)
def test_invalid_grant(text: str) -> None:
    assert parse_grant(text) is None


@pytest.mark.parametrize(
    ("groups", "access"),
    [
        ({"sales", "ACME"}, None),
        ({"staff"}, (Role.VIEWER, ())),
        ({"staff", "acme"}, (Role.OPERATOR, ("acme",))),
        ({"shop", "acme"}, (Role.OPERATOR, ("acme", "shop"))),
        ({"acme", "ops"}, (Role.OPERATOR, ())),
    ],
)
def test_access_never_exceeds_the_grants(groups: set[str], access: object) -> None:
    assert access_of(filter(None, map(parse_grant, GRANTS)), groups) == access
