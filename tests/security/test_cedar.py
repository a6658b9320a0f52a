"""The default set in Cedar decides as the tables do, and the operator's policies beside it."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from blixard.model.cluster import Role
from blixard.model.command import POLICY_WORDS_LEVEL, TEAMS_LEVEL, TENANTS_LEVEL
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


def own(text: str, name: str = "night") -> PolicySet:
    return PolicySet([PolicyRecord(name=name, text=text)])


def may(principal: Principal, permission: Permission, resource: Resource) -> bool:
    try:
        policy.check(principal, permission, resource)
    except BlixardError:
        return False
    return True


@pytest.mark.slow
def test_the_default_set_says_what_the_tables_say() -> None:
    compiled = PolicySet([])
    callers = [caller(role, *tenants) for role in Role for tenants in TENANTS]
    callers += [caller(role, "acme", delegated=True) for role in Role]
    for who in callers:
        for permission in BY_ROLE:
            for owner in OWNERS:
                for kind in ("vm", "image", "volume", "cluster"):
                    about = Resource(kind=kind, name="x", tenant=owner)
                    found = compiled.decide(who, permission.value, permission.value, about)
                    assert (found is None) == may(who, permission, about), (who, about)


def test_each_default_policy_is_one_that_would_be_taken() -> None:
    for text in DEFAULT_SET.values():
        assert cedar.check(text, ACTIONS) == 1


def test_own_policies_permit_and_forbid_by_name_method_and_tenant() -> None:
    compiled = own(
        'forbid (principal, action == Action::"VmService/ExecInVm", resource)\n'
        'when { resource.tenant == "acme" };\n'
        'permit (principal == Caller::"token:ci", action in Action::"vm.write", resource)\n'
        'when { resource.name == "web1" };'
    )

    def decide(who: Principal, method: str, about: Resource = VM) -> str | None:
        return compiled.decide(who, method, ACTIONS[method], about)

    operator, viewer = caller(Role.OPERATOR), caller(Role.VIEWER)
    assert decide(operator, "VmService/ExecInVm") == "night"
    assert decide(operator, "VmService/CopyToVm") is None
    assert decide(viewer, "VmService/StartVm") is None
    assert decide(caller(Role.VIEWER, name="other"), "VmService/StartVm") == ""
    assert decide(viewer, "VmService/StartVm", Resource(kind="vm", name="web2")) == ""


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("permit (principal", "not a policy in Cedar: line 1, column 18: unexpected end of input"),
        ("// a;\nhello (x);", "line 2, column 1: invalid policy effect"),
        (
            f"{FORBID}\nwhen {{ true }}\n\npermit (principal, action, resource);",
            "line 2, column 14: a policy ends with a semicolon",
        ),
        (f"{FORBID}\nwhen {{ foo(1) }};", "line 2, column 8: `foo` is not a valid function"),
        (f"{FORBID};\n{FORBID} when {{ resource.name == 1 }};", "line 2, column 1: the types"),
        ("// nothing", "missing: at least one policy"),
        ("permit (principal == ?principal, action, resource);", "templates"),
        ("forbid (principal, action, resource) when { principal.age > 1 };", "`age`"),
        ('forbid (principal, action == Action::"Fly", resource);', "Fly"),
    ],
)
def test_what_is_no_policy_here_is_refused(text: str, said: str) -> None:
    with pytest.raises(BlixardError) as caught:
        cedar.check(text, ACTIONS)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "text")
    assert said in caught.value.message


def test_an_error_is_said_once_and_where_it_is() -> None:
    text = f'{FORBID} when {{ "colour;" == "" }};\n{FORBID}\nwhen {{ resource.colour == 1 }};'
    with pytest.raises(BlixardError) as caught:
        cedar.check(text, ACTIONS)
    assert caught.value.message.endswith("is not: line 3, column 17: attribute `colour` not found")


@pytest.mark.parametrize(
    ("condition", "said"),
    [
        ('principal == Caller::"lab-ops"', 'is nobody: write Caller::"token:lab-ops" or'),
        ('principal == Caller::"token:lab-opps"', "is nobody yet: there is lab-ops"),
        ('principal == Caller::"unix:root"', "is bound by no policy"),
        ('resource == Image::"debian"', 'as in Image::"debian:1"'),
        ('principal.role == "opertor"', '"opertor" is no role: there is admin, operator, viewer'),
        ('["admin", "opertor"].contains(principal.role)', '"opertor" is no role'),
        ('"tokn" != principal.kind', "is no kind: there is token, certificate"),
        ('principal == Caller::"certificate:lab-ops"', ""),
        ('principal.role == "operator" && resource.name == "opertor"', ""),
    ],
)
def test_what_never_matches_is_told(condition: str, said: str) -> None:
    text = f"{FORBID};\n{FORBID} when {{ {condition} }};"
    assert cedar.check(text, ACTIONS) == 2
    found = cedar.warnings(text, {"lab-ops"})
    assert len(found) == bool(said)
    assert all(one.startswith("line 2, column ") and said in one for one in found)


def test_a_policy_of_another_version_stops_all_who_are_judged_by_it() -> None:
    with pytest.raises(BlixardError, match="policy night cannot be read") as caught:
        own("permit (principal")
    assert caught.value.code is Code.FAILED_PRECONDITION


def test_a_policy_that_fails_forbids() -> None:
    """Cedar would leave it out, and it may have been one that forbids."""
    text = (
        "forbid (principal, action, resource) when { 9223372036854775807 + 1 == principal.name };"
    )
    assert own(text).decide(caller(Role.ADMIN), "read", "read", VM) == "night"


def test_the_time_is_the_hour_and_the_day_in_utc() -> None:
    night = own("forbid (principal, action, resource) when { context.hour >= 22 };")
    sunday = own('forbid (principal, action, resource) when { context.weekday == "sunday" };')
    first = 1_700_000_000 // 3600  # a Tuesday, 22:13
    for later, at_night, on_sunday in ((0, True, False), (2, False, False), (5 * 24, True, True)):
        decided = [
            one.decide(caller(Role.ADMIN), "read", "read", VM, first + later) == "night"
            for one in (night, sunday)
        ]
        assert decided == [at_night, on_sunday]


def test_members_that_know_no_labels_get_no_policy_with_them() -> None:
    for condition, level in (
        ('resource.tenant == "acme"', TENANTS_LEVEL),
        ('resource.labels.contains("a=b")', POLICY_WORDS_LEVEL),
        ('resource.node == "n1"', POLICY_WORDS_LEVEL),
        ("context.hour > 1", POLICY_WORDS_LEVEL),
        ("principal.delegated", TEAMS_LEVEL),
    ):
        assert cedar.required_level(f"{FORBID} when {{ {condition} }};", ACTIONS) == level


def test_the_examples_of_the_documentation_are_good() -> None:
    page = (Path(__file__).parents[2] / "docs/operations/access-control.md").read_text()
    examples = [one for one in re.findall(r"```\n(.*?)```", page, re.S) if "forbid (" in one]
    assert len(examples) >= 3
    for text in examples:
        cedar.check(text, ACTIONS)
