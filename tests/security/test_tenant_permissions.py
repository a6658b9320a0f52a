"""What a principal that is limited to tenants may do, even with the admin role."""

from __future__ import annotations

from contextlib import nullcontext

import pytest
from msgspec.structs import replace

from blixard.model.cluster import Role
from blixard.model.errors import BlixardError
from blixard.model.tenant import SHARED
from blixard.security import policy
from blixard.security.policy import Permission, Resource
from blixard.security.principal import Principal

SCOPED = Principal("token", "lead", Role.ADMIN, tenants=("acme",))
DELEGATED = replace(SCOPED, delegated=True)


@pytest.mark.parametrize(
    ("principal", "permission", "tenant", "is_allowed"),
    [
        (SCOPED, Permission.VM_WRITE, "acme", True),
        (SCOPED, Permission.READ, "", True),
        (SCOPED, Permission.READ, "rival", False),
        (SCOPED, Permission.READ, SHARED, True),
        (SCOPED, Permission.IMAGE_WRITE, SHARED, False),
        (SCOPED, Permission.TOKEN_WRITE, "acme", False),
        (DELEGATED, Permission.TOKEN_WRITE, "acme", True),
        (DELEGATED, Permission.POLICY_WRITE, "", False),
        (replace(SCOPED, kind="unix"), Permission.VM_ALONE, "", False),
    ],
)
def test_permission_on_a_resource(
    principal: Principal, permission: Permission, tenant: str, is_allowed: bool
) -> None:
    with nullcontext() if is_allowed else pytest.raises(BlixardError, match="restricted to acme"):
        policy.check(principal, permission, Resource("vm", tenant=tenant))


def test_granted_permissions_are_limited_by_the_role_and_the_tenants() -> None:
    viewer = replace(SCOPED, role=Role.VIEWER)
    assert policy.granted(viewer) == [Permission.READ]
    assert policy.granted(replace(viewer, tenants=())) == [Permission.READ, Permission.METRICS]
    assert policy.granted(replace(viewer, role=None)) == []


def test_role_includes_itself_but_no_role_with_other_permissions() -> None:
    assert policy.includes_role(Role.OPERATOR, Role.OPERATOR)
    assert not policy.includes_role(Role.OPERATOR, Role.AUDITOR)
