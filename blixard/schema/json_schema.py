"""JSON Schema (2020-12) of the Structs, from their hints and their twins in blixard.v1.

Requests and replies differ: a request may leave out what has a default and may name nothing
else; a reply carries every field but those that can be UNSET, and a newer daemon's may carry more.
"""

from __future__ import annotations

import inspect
import types
import typing
from collections.abc import Collection, Iterable, Mapping
from enum import Enum
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from msgspec import UnsetType

from blixard.model.base import Value
from blixard.model.rule import NO_RULE, Rule
from blixard.schema.descriptors import descriptor
from blixard.schema.plain_keywords import with_keywords

Json = dict[str, Any]

# OpenAPI has no formats without a sign, and generators take 32 bits for one that they do not know.
_INTEGERS: dict[int, Json] = {
    FieldDescriptor.TYPE_UINT32: {"format": "int64", "minimum": 0, "maximum": 2**32 - 1},
    FieldDescriptor.TYPE_UINT64: {"format": "int64", "minimum": 0},
    FieldDescriptor.TYPE_INT32: {"format": "int32", "minimum": -(2**31), "maximum": 2**31 - 1},
    FieldDescriptor.TYPE_INT64: {"format": "int64"},
}
_SCALARS: dict[type, Json] = {
    bool: {"type": "boolean"},
    str: {"type": "string"},
    float: {"type": "number", "format": "double"},
    bytes: {"type": "string", "format": "byte", "contentEncoding": "base64"},
}


Rules = Mapping[tuple[str, str], Rule]
"""By (class name, field name)."""


def components(
    requests: Iterable[type[Value]],
    replies: Iterable[type[Value]],
    rules: Rules,
    always: Collection[tuple[str, str]],
) -> dict[str, Json]:
    """The schema of every Struct and enum that these reach, by name, sorted.

    A Struct that is in requests and in replies has its name for replies and, for requests,
    ``<Name>Input``.

    :param always: fields of replies, as in `Rules`, that are never None though their type may be.
    """
    asked, told = _reached(requests), _reached(replies)
    shared = frozenset(cls.__name__ for cls in asked & told if issubclass(cls, Value))
    found: dict[str, Json] = {}
    for cls in told:
        found[cls.__name__] = _struct(cls, always) if issubclass(cls, Value) else _enum(cls)
    for cls in asked:
        if issubclass(cls, Value):
            found[input_name(cls, shared)] = _request(cls, shared, rules)
        else:
            found[cls.__name__] = _enum(cls)
    return dict(sorted(found.items()))


def input_name(cls: type, shared: frozenset[str]) -> str:
    """The name of a Struct's schema in requests."""
    return f"{cls.__name__}Input" if cls.__name__ in shared else cls.__name__


def reference(name: str) -> Json:
    """A reference to a component."""
    return {"$ref": f"#/components/schemas/{name}"}


def _reached(roots: Iterable[type[Value]]) -> set[type]:
    found: set[type] = set()
    waiting: list[Any] = list(roots)
    while waiting:
        hint = waiting.pop()
        if arms := typing.get_args(hint):
            waiting += arms
        elif isinstance(hint, type) and issubclass(hint, Value | Enum) and hint not in found:
            found.add(hint)
            if issubclass(hint, Value):
                waiting += typing.get_type_hints(hint).values()
    return found


def _enum(cls: type) -> Json:
    assert issubclass(cls, Enum)
    return {**_described(cls), "type": "string", "enum": [member.value for member in cls]}


def _struct(cls: type[Value], always: Collection[tuple[str, str]]) -> Json:
    hints = {
        name: _not_none(hint) if (cls.__name__, name) in always else hint
        for name, hint in typing.get_type_hints(cls).items()
    }
    twins = descriptor(cls.__name__).fields_by_name
    fields = {name: _field(hint, twins[name], frozenset()) for name, hint in hints.items()}
    carried = [name for name, hint in hints.items() if UnsetType not in typing.get_args(hint)]
    return {**_described(cls), "type": "object", "required": carried, "properties": fields}


def _request(cls: type[Value], shared: frozenset[str], rules: Rules) -> Json:
    hints = typing.get_type_hints(cls)
    twins = descriptor(cls.__name__).fields_by_name
    fields, required = {}, []
    for name, hint in hints.items():
        rule = rules.get((cls.__name__, name), NO_RULE)
        given = _not_none(hint) if rule.required else hint
        fields[name] = with_keywords(_field(given, twins[name], shared), rule.keywords)
        if rule.required:
            required.append(name)
    found = {**_described(cls), "type": "object", "properties": fields}
    if required:
        found["required"] = required
    return {**found, "additionalProperties": False}


def _field(hint: Any, twin: FieldDescriptor, shared: frozenset[str]) -> Json:
    if UnsetType in typing.get_args(hint):
        return _field(hint.__args__[0], twin, shared)
    if isinstance(hint, types.UnionType):
        return {"anyOf": [_field(_not_none(hint), twin, shared), {"type": "null"}]}
    origin = typing.get_origin(hint)
    if origin is tuple:
        return {"type": "array", "items": _field(hint.__args__[0], twin, shared)}
    if origin is dict:
        return {"type": "object", "additionalProperties": {"type": "string"}}
    if issubclass(hint, Value):
        return reference(input_name(hint, shared))
    if issubclass(hint, Enum):
        return reference(hint.__name__)
    if hint is int:
        return {"type": "integer", **_INTEGERS[twin.type]}
    return dict(_SCALARS[hint])


def _not_none(hint: Any) -> Any:
    if types.NoneType not in typing.get_args(hint):
        return hint
    (arm,) = (arm for arm in hint.__args__ if arm is not types.NoneType)
    return arm


def _described(cls: type) -> Json:
    said = inspect.cleandoc(cls.__dict__.get("__doc__") or "")
    return {"description": said} if said else {}
