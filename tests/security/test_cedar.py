"""The default Cedar policies match the role tables, and custom policies extend them."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.governing import PolicyRecord
from blixard.schema.methods import METHODS
from blixard.security import cedar, policy
from blixard.security.cedar import DEFAULT_SET, PolicySet
from blixard.security.policy import BY_ROLE, Permission, Resource
from blixard.security.principal import Principal

ACTIONS = {method.key: method.permission for method in METHODS}
FORBID = "forbid (principal, action, resource)"
VM = Resource(kind="vm", name="web1", tenant="acme")
TENANTS = ((), ("acme",), ("acme", "other"), ("other",))
OWNERS = ("", "default", "acme", "shared")


def caller(role: Role, *tenants: str, name: str = "ci", delegated: bool = False) -> Principal:
    return Principal(kind="token", name=name, role=role, tenants=tenants, delegated=delegated)


def custom_policies(text: str, name: str = "night") -> PolicySet:
    return PolicySet([PolicyRecord(name=name, text=text)])


def is_allowed(principal: Principal, permission: Permission, resource: Resource) -> bool:
    try:
        policy.check(principal, permission, resource)
    except BlixardError:
        return False
    return True


@pytest.mark.slow
def test_default_policies_match_the_role_tables() -> None:
    compiled = PolicySet([])
    callers = [caller(role, *tenants) for role in Role for tenants in TENANTS]
    callers += [caller(role, "acme", delegated=True) for role in Role]
    for principal in callers:
        for permission in BY_ROLE:
            for owner in OWNERS:
                for kind in ("vm", "image", "volume", "cluster"):
                    resource = Resource(kind=kind, name="x", tenant=owner)
                    found = compiled.decide(principal, permission.value, permission.value, resource)
                    assert (found is None) == is_allowed(principal, permission, resource), (
                        principal,
                        resource,
                    )


def test_every_default_policy_is_valid() -> None:
    for text in DEFAULT_SET.values():
        assert cedar.check(text, ACTIONS) == 1


def test_own_policies_permit_and_forbid_by_name_method_and_tenant() -> None:
    compiled = custom_policies(
        'forbid (principal, action == Action::"VmService/ExecInVm", resource)\n'
        'when { resource.tenant == "acme" };\n'
        'permit (principal == Caller::"token:ci", action in Action::"vm.write", resource)\n'
        'when { resource.name == "web1" };'
    )

    def decide(principal: Principal, method: str, resource: Resource = VM) -> str | None:
        return compiled.decide(principal, method, ACTIONS[method], resource)

    operator, viewer = caller(Role.OPERATOR), caller(Role.VIEWER)
    assert decide(operator, "VmService/ExecInVm") == "night"
    assert decide(operator, "VmService/CopyToVm") is None
    assert decide(viewer, "VmService/StartVm") is None
    assert decide(caller(Role.VIEWER, name="other"), "VmService/StartVm") == ""
    assert decide(viewer, "VmService/StartVm", Resource(kind="vm", name="web2")) == ""


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("permit (principal", "invalid Cedar syntax: line 1, column 18: unexpected end of input"),
        ("// a;\nhello (x);", "line 2, column 1: invalid policy effect"),
        (
            f"{FORBID}\nwhen {{ true }}\n\npermit (principal, action, resource);",
            "line 2, column 14: missing semicolon at the end of the policy",
        ),
        (f"{FORBID}\nwhen {{ foo(1) }};", "line 2, column 8: `foo` is not a valid function"),
        (f"{FORBID};\n{FORBID} when {{ resource.name == 1 }};", "line 2, column 1: the types"),
        ("// nothing", "missing: at least one policy"),
        ("permit (principal == ?principal, action, resource);", "templates"),
        ("forbid (principal, action, resource) when { principal.age > 1 };", "`age`"),
        ('forbid (principal, action == Action::"Fly", resource);', "Fly"),
    ],
)
def test_invalid_policy_is_rejected(text: str, expected: str) -> None:
    with pytest.raises(BlixardError) as caught:
        cedar.check(text, ACTIONS)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "text")
    assert expected in caught.value.message


def test_error_is_reported_once_with_its_position() -> None:
    text = f'{FORBID} when {{ "colour;" == "" }};\n{FORBID}\nwhen {{ resource.colour == 1 }};'
    with pytest.raises(BlixardError) as caught:
        cedar.check(text, ACTIONS)
    assert caught.value.message.endswith(
        "Cedar schema: line 3, column 17: attribute `colour` not found"
    )


@pytest.mark.parametrize(
    ("condition", "expected"),
    [
        ('principal == Caller::"lab-ops"', 'matches no caller: write Caller::"token:lab-ops" or'),
        (
            'principal == Caller::"token:lab-opps"',
            "matches no existing caller: known callers include lab-ops",
        ),
        ('principal == Caller::"unix:root"', "is not subject to policies"),
        ('resource == Image::"debian"', 'as in Image::"debian:1"'),
        (
            'principal.role == "opertor"',
            '"opertor" is not a valid role: expected one of admin, operator, viewer',
        ),
        ('["admin", "opertor"].contains(principal.role)', '"opertor" is not a valid role'),
        ('"tokn" != principal.kind', "is not a valid kind: expected one of token, certificate"),
        ('principal == Caller::"certificate:lab-ops"', ""),
        ('context.weekday == "Wednesday"', ""),
        ('principal.role == "operator" && resource.name == "opertor"', ""),
    ],
)
def test_condition_that_can_never_match_causes_a_warning(condition: str, expected: str) -> None:
    text = f"{FORBID};\n{FORBID} when {{ {condition} }};"
    assert cedar.check(text, ACTIONS) == 2
    found = cedar.warnings(text, {"lab-ops"})
    assert len(found) == bool(expected)
    assert all(entry.startswith("line 2, column ") and expected in entry for entry in found)


def test_unparsable_stored_policy_blocks_authorization() -> None:
    permit = PolicyRecord(name="all", text="permit (principal, action, resource);")
    compiled = PolicySet([permit, PolicyRecord(name="night", text="forbid (principal")])
    with pytest.raises(BlixardError, match="policy night cannot be compiled") as caught:
        compiled.decide(caller(Role.ADMIN), "read", "read", VM)
    assert caught.value.code is Code.FAILED_PRECONDITION
    with pytest.raises(BlixardError, match="policy night cannot be compiled"):
        compiled.may_permit("read", "read")


def test_policy_that_fails_to_evaluate_denies() -> None:
    """Cedar would skip the policy, which is unsafe for a forbid policy."""
    text = (
        "forbid (principal, action, resource) when { 9223372036854775807 + 1 == principal.name };"
    )
    assert custom_policies(text).decide(caller(Role.ADMIN), "read", "read", VM) == "night"


def test_policy_context_has_the_hour_and_weekday_in_utc() -> None:
    night = custom_policies("forbid (principal, action, resource) when { context.hour >= 22 };")
    sunday = custom_policies(
        'forbid (principal, action, resource) when { context.weekday == "sunday" };'
    )
    first = 1_700_000_000 // 3600  # a Tuesday, 22:13
    for later, at_night, on_sunday in ((0, True, False), (2, False, False), (5 * 24, True, True)):
        decided = [
            entry.decide(caller(Role.ADMIN), "read", "read", VM, first + later) == "night"
            for entry in (night, sunday)
        ]
        assert decided == [at_night, on_sunday]


def test_documentation_examples_are_valid() -> None:
    pages = (Path(__file__).parents[2] / "docs").glob("*/access-control.md")
    examples = re.findall(r"```text\n(.*?)```", "".join(map(Path.read_text, pages)), re.S)
    assert len(examples) >= 3
    for text in examples:
        cedar.check(text, ACTIONS)
