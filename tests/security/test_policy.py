"""The permission table, checked against an independent copy, and the messages of denials."""

from __future__ import annotations

import pytest

from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code, Reason
from blixard.schema.methods import METHODS
from blixard.security.policy import Permission, check, has_permission
from blixard.security.principal import Principal

ROLES_BY_PERMISSION = {
    "read": "admin operator viewer auditor",
    "console.read": "admin operator",
    "vm.write": "admin operator",
    "image.write": "admin operator",
    "image.import_path": "admin",
    "token.read": "admin auditor",
    "token.write": "admin",
    "console.write": "admin operator",
    "metrics": "admin operator viewer auditor metrics",
    "audit.read": "admin auditor",
    "vm.exec": "admin operator",
    "member.write": "admin",
    "state.read": "admin",
    "policy.read": "admin auditor",
    "policy.write": "admin",
    "quota.write": "admin",
    "image.rules": "admin",
    "platform.write": "admin",
    "offsite.write": "admin",
    "pool.write": "admin",
    "device.write": "admin",
    "retention.write": "admin",
    "notification.write": "admin",
    "placement.write": "admin",
    "network.write": "admin",
    "node.write": "admin operator",
    "cluster.join": "",
    "cluster.renew": "",
    "cluster.migrate": "",
    "cluster.enter": "",
    "vm.alone": "",
}


@pytest.mark.parametrize("permission", list(Permission))
def test_exactly_the_roles_of_the_table_hold_a_permission(permission: Permission) -> None:
    roles = {role.value for role in Role if has_permission(role, permission)}
    assert roles == set(ROLES_BY_PERMISSION[permission.value].split())


def test_denial_names_the_caller_the_permission_and_the_required_roles() -> None:
    viewer = Principal(kind="token", name="ci", role=Role.VIEWER)
    check(viewer, Permission.READ)
    with pytest.raises(BlixardError) as caught:
        check(viewer, Permission.VM_WRITE)
    assert caught.value.code is Code.PERMISSION_DENIED
    assert caught.value.reason == Reason.ROLE_REQUIRED
    assert str(caught.value) == (
        "token:ci (viewer) lacks the permission vm.write; it requires role operator or admin"
    )


@pytest.mark.parametrize(
    ("permission", "kind", "requirement"),
    [
        (Permission.CLUSTER_JOIN, "enrolment", "an enrolment token"),
        (Permission.CLUSTER_RENEW, "local", "the daemon of a cluster node"),
        (
            Permission.CLUSTER_ENTER,
            "unix",
            "a local caller on the host's Unix socket, without a token",
        ),
        (Permission.VM_ALONE, "unix", "a local caller on the host's Unix socket, without a token"),
    ],
)
def test_some_permissions_depend_on_the_authentication_method(
    permission: Permission, kind: str, requirement: str
) -> None:
    for other in ("unix", "token", "enrolment", "local"):
        role = None if other == "enrolment" else Role.ADMIN
        caller = Principal(kind=other, name="x", role=role)  # type: ignore[arg-type]
        if other == kind:
            check(caller, permission)
            continue
        with pytest.raises(BlixardError) as caught:
            check(caller, permission)
        assert str(caught.value).endswith(
            f"lacks the permission {permission.value}; it requires {requirement}"
        )


def test_caller_without_a_role_has_no_role_permissions() -> None:
    host = Principal(kind="enrolment", name="0123456789ab", role=None)
    for permission in set(Permission) - {Permission.CLUSTER_JOIN}:
        with pytest.raises(BlixardError):
            check(host, permission)


def test_every_method_requires_a_known_permission() -> None:
    required = {method.permission for method in METHODS}
    assert required <= {permission.value for permission in Permission}


def test_denial_names_the_tenants_when_no_role_would_help() -> None:
    for role in (Role.OPERATOR, Role.ADMIN):
        with pytest.raises(BlixardError) as caught:
            check(
                Principal(kind="token", name="ci", role=role, tenants=("acme",)),
                Permission.TOKEN_WRITE,
            )
        assert caught.value.message == (
            f"token:ci ({role.value}) is restricted to acme: token.write is a cluster-wide "
            "permission and requires a token without tenants or a delegated token"
        )
