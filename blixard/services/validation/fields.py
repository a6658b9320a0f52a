"""Defines the field rules that the RPC declarations of several subpackages share."""

from __future__ import annotations

from functools import partial
from typing import Any

from blixard.model.errors import invalid
from blixard.model.syntax import validate as v
from blixard.model.syntax.rule import NO_RULE, Rule, optional
from blixard.model.syntax.validate import SHA256, TOKEN_ID, VM_NAME
from blixard.model.tenant import SHARED
from blixard.model.vm import Power

DAY_SECONDS = 24 * 3600
WAIT_SECONDS_MAX = DAY_SECONDS
DOMAIN_MAX = 255
OPERATION_ID_MAX = 32
SIZE_MAX = 2**63 - 1
"""The maximum size or offset. It is the int64 limit, because OpenAPI has no unsigned integers."""


def required(missing: str, rule: Rule = NO_RULE, **minimum_keywords: int) -> Rule:
    """Return the rule for a required field.

    :param missing: describes the expected value, in the error for an empty field.
    :param minimum_keywords: `minLength=1` or `minItems=1`, to add to the field's JSON Schema.
    """

    def check(value: Any, field: str) -> None:
        if not value:
            raise invalid(field, f"missing: {missing}")
        rule.check(value, field)

    return Rule(check, {**minimum_keywords, **rule.keywords}, required=True)


def seconds(maximum: int) -> Rule:
    """Return the rule for a duration of 0 to `maximum` seconds."""
    limits = {"minimum": 0, "maximum": maximum}
    return Rule(lambda value, field: v.seconds(value, field, maximum=maximum), limits)


def not_paused(message: str) -> Rule:
    """Return a rule that rejects the power state PAUSED with `message`."""

    def check(value: Power | None, field: str) -> None:
        if value is Power.PAUSED:
            raise invalid(field, message)

    return Rule(check, {"not": {"const": Power.PAUSED.value}})


def _check_size(value: int, field: str) -> None:
    if value < 0:
        raise invalid(field, f"{value} is too small: the minimum is 0")
    if value > SIZE_MAX:
        raise invalid(field, f"{value} is too large: the maximum is {SIZE_MAX}")


ANY_TENANT = Rule(partial(v.tenant, shared=True), VM_NAME.keywords)
TENANT = Rule(v.tenant, {**VM_NAME.keywords, "not": {"const": SHARED}})
OWNER = {"tenant": optional(TENANT)}
IMAGE_OWNER = {"tenant": optional(ANY_TENANT)}
NAME = {"name": VM_NAME}
NEW_POWER = not_paused("a new VM must be running or stopped: pause the VM after it has started")
SIZE = Rule(_check_size, {"minimum": 0})
NODE = {"node": optional(VM_NAME)}
SECRET = {"id": TOKEN_ID, "secret_sha256": SHA256}
