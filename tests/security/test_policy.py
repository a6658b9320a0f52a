"""The table of rights, written a second time by hand, and the words of a refusal."""

from __future__ import annotations

import pytest

from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import METHODS
from blixard.security.policy import Permission, check, has_permission
from blixard.security.principal import Principal

RIGHTS = {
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
    "placement.write": "admin",
    "node.write": "admin operator",
    "cluster.join": "",
    "cluster.renew": "",
    "cluster.migrate": "",
    "cluster.enter": "",
    "vm.alone": "",
}


@pytest.mark.parametrize("permission", list(Permission))
def test_exactly_the_roles_of_the_table_hold_a_permission(permission: Permission) -> None:
    holders = {role.value for role in Role if has_permission(role, permission)}
    assert holders == set(RIGHTS[permission.value].split())


def test_a_refusal_names_the_caller_the_right_and_the_roles_that_have_it() -> None:
    viewer = Principal(kind="token", name="ci", role=Role.VIEWER)
    check(viewer, Permission.READ)
    with pytest.raises(BlixardError) as caught:
        check(viewer, Permission.VM_WRITE)
    assert caught.value.code is Code.PERMISSION_DENIED
    assert str(caught.value) == (
        "token:ci (viewer) lacks the permission vm.write; it takes role operator or admin"
    )


@pytest.mark.parametrize(
    ("permission", "kind", "takes"),
    [
        (Permission.CLUSTER_JOIN, "enrolment", "an enrolment token"),
        (Permission.CLUSTER_RENEW, "local", "the daemon of a member"),
        (Permission.CLUSTER_ENTER, "unix", "somebody on the host itself, by its Unix socket"),
        (Permission.VM_ALONE, "unix", "somebody on the host itself, by its Unix socket"),
    ],
)
def test_some_rights_come_with_how_a_caller_was_authenticated(
    permission: Permission, kind: str, takes: str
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
            f"lacks the permission {permission.value}; it takes {takes}"
        )


def test_who_has_no_role_has_no_right_of_one() -> None:
    host = Principal(kind="enrolment", name="0123456789ab", role=None)
    for permission in set(Permission) - {Permission.CLUSTER_JOIN}:
        with pytest.raises(BlixardError):
            check(host, permission)


def test_every_right_that_a_method_asks_for_is_in_the_vocabulary() -> None:
    asked = {method.permission for method in METHODS}
    assert asked <= {permission.value for permission in Permission}


def test_the_tenants_are_named_where_no_role_would_help() -> None:
    for role in (Role.OPERATOR, Role.ADMIN):
        with pytest.raises(BlixardError) as caught:
            check(
                Principal(kind="token", name="ci", role=role, tenants=("acme",)),
                Permission.TOKEN_WRITE,
            )
        assert caught.value.message == (
            f"token:ci ({role.value}) may act for acme alone: token.write concerns the whole "
            "cluster, and takes a token without tenants or a delegated one"
        )
