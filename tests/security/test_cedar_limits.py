"""A policy within the limits works, and any other text is refused before Cedar reads it."""

from __future__ import annotations

import asyncio
import dataclasses
from pathlib import Path
from random import Random

import pytest

from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.governing import POLICIES_MAX, POLICY_BYTES_MAX, PolicyRecord
from blixard.security import cedar, cedar_check
from blixard.security.cedar import PolicySet
from blixard.security.cedar_check import LIMITS, check_policy
from blixard.security.cedar_limits import exceeded_limit
from blixard.security.policy import Resource
from tests.security.policy_texts import (
    FORBID,
    SHAPES,
    forbid_when,
    names,
    random_condition,
    random_text,
)
from tests.security.test_cedar import ACTIONS, caller, custom_policies

COSTLY = forbid_when(f"[{','.join(f'context.a{n}' for n in range(1200))}].isEmpty()")
"""Within the limits, but the validator keeps each error for each action and resource type."""


def decide(compiled: PolicySet, name: str = "db0") -> str | None:
    return compiled.decide(caller(Role.ADMIN), "read", "read", Resource(kind="vm", name=name))


@pytest.mark.parametrize("shape", SHAPES)
def test_text_beyond_the_limits_is_refused_with_its_position(shape: str) -> None:
    text = forbid_when(SHAPES[shape](1100))
    assert exceeded_limit(text).startswith("line 1, column ")
    with pytest.raises(BlixardError, match=r"^text: too complex: line 1") as caught:
        cedar.check(text, ACTIONS)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "text")
    with pytest.raises(BlixardError, match="policy night cannot be compiled"):
        decide(custom_policies(text))


@pytest.mark.parametrize(
    ("shape", "largest"),
    [("parentheses", 63), ("else if", 63), ("or", 999), ("has path", 3), ("pattern", 254)],
)
def test_limits_are_as_documented(shape: str, largest: int) -> None:
    """The ``when`` clause itself counts as one pair of brackets and as one operator."""
    assert not exceeded_limit(forbid_when(SHAPES[shape](largest)))
    assert exceeded_limit(forbid_when(SHAPES[shape](largest + 1)))


def test_size_limits_are_as_documented() -> None:
    page = (Path(__file__).parents[2] / "docs/operations/access-control.md").read_text()
    assert f"| {POLICY_BYTES_MAX >> 10} KiB, and {POLICIES_MAX} texts in a cluster |" in page
    assert f"| {LIMITS.cpu_seconds} s of CPU time and {LIMITS.memory_bytes >> 20} MiB" in page


@pytest.mark.parametrize(
    "text",
    [
        forbid_when(f'resource.name == "{"(" * 100}" // {"[" * 100}\n'),
        forbid_when(" || ".join(["(resource is Vm && resource has name)"] * 300)),
        forbid_when("if resource is Vm then resource has name else principal is Caller"),
        forbid_when(f"[{'1 + 1, ' * 1500} 1].isEmpty()"),
        forbid_when("if true then resource is Vm else false") * 100,
        f"{FORBID} when {{ resource is Vm }} unless {{ resource has name }};",
    ],
    ids=range(6),
)
def test_strings_comments_and_neighbours_do_not_count_as_nesting(text: str) -> None:
    assert cedar.compile_error(text) == ""


@pytest.mark.slow
async def test_longest_list_of_names_is_validated_and_evaluated() -> None:
    last = 'principal.role == "opertor"'
    text = forbid_when(f"{names(570)} || {last}")
    assert POLICY_BYTES_MAX - 1000 < len(text) <= POLICY_BYTES_MAX
    verdict = await check_policy(text, ACTIONS, ())
    assert verdict.policies == 1
    assert ['"opertor" is not a valid role' in warning for warning in verdict.warnings] == [True]
    compiled = custom_policies(text)
    assert [decide(compiled, name) for name in ("db0", "db569", "db570")] == ["night"] * 2 + [None]


@pytest.mark.slow
async def test_longest_chain_is_validated_and_evaluated() -> None:
    text = forbid_when(SHAPES["or"](999))
    assert (await check_policy(text, ACTIONS, ())).policies == 1
    assert decide(custom_policies(text.replace("true", "false"))) is None


@pytest.mark.slow
async def test_mistake_in_a_long_list_is_explained() -> None:
    with pytest.raises(BlixardError, match=r"^text: the policy does not match .* `nmae` not found"):
        await check_policy(forbid_when(names(500, "nmae")), ACTIONS, ())


@pytest.mark.slow
@pytest.mark.parametrize(("memory_mib", "cpu_seconds"), [(80, 600), (2048, 1)])
async def test_validation_ends_at_its_limits(memory_mib: int, cpu_seconds: int) -> None:
    limits = dataclasses.replace(
        LIMITS, wall_seconds=600, cpu_seconds=cpu_seconds, memory_bytes=memory_mib << 20
    )
    assert (await check_policy(f"{FORBID};", ACTIONS, (), limits)).policies == 1
    with pytest.raises(BlixardError, match="too complex: validation needs more than") as caught:
        await check_policy(COSTLY, ACTIONS, (), limits)
    assert caught.value.code is Code.INVALID_ARGUMENT


async def test_busy_node_does_not_blame_the_policy() -> None:
    with pytest.raises(BlixardError, match="too busy") as caught:
        await check_policy(f"{FORBID};", ACTIONS, (), dataclasses.replace(LIMITS, wall_seconds=0))
    assert caught.value.code is Code.UNAVAILABLE


@pytest.mark.slow
async def test_one_validator_runs_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    events, run = [], cedar_check._run

    async def recorded(*arguments: object) -> object:
        events.append("start")
        result = await run(*arguments)
        events.append("end")
        return result

    monkeypatch.setattr(cedar_check, "_run", recorded)
    await asyncio.gather(*(check_policy(f"{FORBID};", ACTIONS, ()) for _ in range(2)))
    assert events == ["start", "end"] * 2


def test_error_that_only_unnamed_methods_have_is_found() -> None:
    text = forbid_when('action in Action::"read" && action != Action::"read" && context.a')
    with pytest.raises(BlixardError, match="attribute `a`"):
        cedar.check(text, ACTIONS)
    escaped = 'forbid (principal, action == Action::"VmService\\u{2f}StartVm", resource);'
    assert cedar.check(escaped, ACTIONS) == 1


def test_denial_names_the_text_that_has_the_policy() -> None:
    records = [
        PolicyRecord(name=name, text=f'@id("{{;") {forbid_when(condition) * 11} // no line break')
        for name, condition in (("b", names(2)), ("a", names(1)), ("c", names(3)))
    ]
    compiled = PolicySet(records)
    assert [decide(compiled, f"db{number}") for number in range(4)] == ["a", "b", "c", None]


def test_valid_conditions_are_accepted_and_decide_as_written() -> None:
    random = Random(1)
    for _ in range(30):
        condition, value = random_condition(random, "db0", random.choice((1, 8, 100)))
        text = forbid_when(condition)
        assert cedar.check(text, {}) == 1
        assert decide(custom_policies(text)) == ("night" if value else None), text


@pytest.mark.slow
def test_any_text_is_either_evaluated_or_reported() -> None:
    random, outcomes = Random(1), set()
    for _ in range(150):
        text = random_text(random)
        compiled, error = custom_policies(text), cedar.compile_error(text)
        outcomes.add(bool(error))
        if error:
            with pytest.raises(BlixardError, match="policy night cannot be compiled"):
                decide(compiled)
        else:
            assert decide(compiled) in {None, "night"}
    assert outcomes == {False, True}
