"""Defines field rules, which drive both request validation and the API's JSON Schema."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple


class Rule(NamedTuple):
    """A constraint on a value, beyond its type.

    `check` takes the value and the field's path, and raises an error if the value is invalid.
    `keywords` express the same constraint in JSON Schema as far as possible, and never reject a
    value that `check` accepts.
    """

    check: Callable[[Any, str], object]
    keywords: Mapping[str, Any] = {}
    required: bool = False


NO_RULE = Rule(lambda value, field: None)
"""Accepts any value of the field's type."""


def if_given(rule: Rule) -> Rule:
    """Return a rule that skips the check for an empty value."""

    def check(value: Any, field: str) -> None:
        if value:
            rule.check(value, field)

    return Rule(check, rule.keywords)


def optional(rule: Rule, empty: object = "") -> Rule:
    """Like `if_given`, but also extend the JSON Schema keywords to accept the `empty` value."""
    return if_given(rule._replace(keywords=or_empty(rule.keywords, empty)))


def or_empty(keywords: Mapping[str, Any], empty: object = "") -> Mapping[str, Any]:
    """Return JSON Schema keywords that also accept the `empty` value."""
    if (empty, keywords.get("minimum")) == (0, 1):
        return {**keywords, "minimum": 0}
    return {"anyOf": [{"const": empty}, dict(keywords)]}


def check_fields(value: object, rules: Mapping[str, Rule], prefix: str = "") -> None:
    """Check the fields of a value in order.

    :raises BlixardError: for the first invalid field.
    """
    for name, rule in rules.items():
        rule.check(getattr(value, name), prefix + name)
