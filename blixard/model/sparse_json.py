"""Leaves the fields that have their defaults out of a value's JSON.

A request that uses no new field is then encoded as in the last release, whose daemon rejects
unknown fields, and a new field does not change the digest that identifies a retry.
"""

from __future__ import annotations

from functools import cache

import msgspec

from blixard.model.base import Value


def given_fields(value: Value) -> dict[str, object]:
    """Return the fields that differ from their defaults, by name."""
    return {
        name: item
        for name, default in _defaults(type(value)).items()
        # A caller's 0 for False must still reach the daemon, which names the mistake.
        if (item := getattr(value, name)) != default or type(item) is not type(default)
    }


def without_defaults(value: object) -> object:
    """Return the value in a form that msgspec encodes without the default fields, at any depth."""
    if isinstance(value, Value):
        return {name: without_defaults(item) for name, item in given_fields(value).items()}
    if isinstance(value, tuple):
        return tuple(map(without_defaults, value))
    return value


@cache
def _defaults(cls: type[Value]) -> dict[str, object]:
    return {
        field.name: field.default
        if field.default_factory is msgspec.NODEFAULT
        else field.default_factory()
        for field in msgspec.structs.fields(cls)
    }
