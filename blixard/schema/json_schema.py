"""Generates JSON Schema (2020-12) for Structs from their type hints and protobuf descriptors.

Requests and replies have different schemas. A request may omit fields that have a default and must
not contain unknown fields. A reply contains every field except those that can be UNSET, and a reply
from a newer daemon may contain additional fields.
"""

from __future__ import annotations

import inspect
import re
import types
import typing
from collections.abc import Collection, Iterable, Mapping
from enum import Enum
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from msgspec import UnsetType

from blixard.model.base import Value
from blixard.model.syntax.rule import NO_RULE, Rule
from blixard.schema.descriptors import descriptor
from blixard.schema.plain_keywords import with_keywords

Json = dict[str, Any]

# OpenAPI has no unsigned formats, and client generators treat an unknown format as 32 bits.
# Unsigned fields therefore use int64.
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
_PARAMETER = re.compile(r"^:param (\w+): (.*(?:\n .*)*)", re.MULTILINE)


Rules = Mapping[tuple[str, str], Rule]
"""Validation rules, keyed by (class name, field name)."""


def components(
    requests: Iterable[type[Value]],
    replies: Iterable[type[Value]],
    rules: Rules,
    never_none: Collection[tuple[str, str]],
) -> dict[str, Json]:
    """Return the schemas of all Structs and enums reachable from these types, sorted by name.

    A Struct used in both directions is named ``<Name>`` in replies and ``<Name>Input`` in requests.

    :param never_none: reply fields, keyed as in `Rules`, that are never None although their type
        allows None.
    """
    request_types, reply_types = _reachable_types(requests), _reachable_types(replies)
    shared = frozenset(
        cls.__name__ for cls in request_types & reply_types if issubclass(cls, Value)
    )
    schemas: dict[str, Json] = {}
    for cls in reply_types:
        schemas[cls.__name__] = (
            _reply_schema(cls, never_none) if issubclass(cls, Value) else _enum_schema(cls)
        )
    for cls in request_types:
        if issubclass(cls, Value):
            schemas[input_name(cls, shared)] = _request_schema(cls, shared, rules)
        else:
            schemas[cls.__name__] = _enum_schema(cls)
    return dict(sorted(schemas.items()))


def input_name(cls: type, shared: frozenset[str]) -> str:
    """Return the name of a Struct's schema in requests."""
    return f"{cls.__name__}Input" if cls.__name__ in shared else cls.__name__


def reference(name: str) -> Json:
    """Return a reference to a component schema."""
    return {"$ref": f"#/components/schemas/{name}"}


def _reachable_types(roots: Iterable[type[Value]]) -> set[type]:
    reachable: set[type] = set()
    pending: list[Any] = list(roots)
    while pending:
        hint = pending.pop()
        if arms := typing.get_args(hint):
            pending += arms
        elif isinstance(hint, type) and issubclass(hint, Value | Enum) and hint not in reachable:
            reachable.add(hint)
            if issubclass(hint, Value):
                pending += typing.get_type_hints(hint).values()
    return reachable


def _enum_schema(cls: type) -> Json:
    assert issubclass(cls, Enum)
    return {**_description(cls), "type": "string", "enum": [member.value for member in cls]}


def _reply_schema(cls: type[Value], never_none: Collection[tuple[str, str]]) -> Json:
    hints = {
        name: _without_none(hint) if (cls.__name__, name) in never_none else hint
        for name, hint in typing.get_type_hints(cls).items()
    }
    proto_fields = descriptor(cls.__name__).fields_by_name
    fields = {
        name: _field_schema(hint, proto_fields[name], frozenset()) for name, hint in hints.items()
    }
    required = [name for name, hint in hints.items() if UnsetType not in typing.get_args(hint)]
    properties = _with_descriptions(cls, fields)
    return {**_description(cls), "type": "object", "required": required, "properties": properties}


def _request_schema(cls: type[Value], shared: frozenset[str], rules: Rules) -> Json:
    hints = typing.get_type_hints(cls)
    proto_fields = descriptor(cls.__name__).fields_by_name
    fields, required = {}, []
    for name, hint in hints.items():
        rule = rules.get((cls.__name__, name), NO_RULE)
        field_hint = _without_none(hint) if rule.required else hint
        fields[name] = with_keywords(
            _field_schema(field_hint, proto_fields[name], shared), rule.keywords
        )
        if rule.required:
            required.append(name)
    schema = {**_description(cls), "type": "object", "properties": _with_descriptions(cls, fields)}
    if required:
        schema["required"] = required
    return {**schema, "additionalProperties": False}


def _field_schema(hint: Any, proto_field: FieldDescriptor, shared: frozenset[str]) -> Json:
    if UnsetType in typing.get_args(hint):
        return _field_schema(hint.__args__[0], proto_field, shared)
    if isinstance(hint, types.UnionType):
        return {
            "anyOf": [_field_schema(_without_none(hint), proto_field, shared), {"type": "null"}]
        }
    origin = typing.get_origin(hint)
    if origin is tuple:
        return {"type": "array", "items": _field_schema(hint.__args__[0], proto_field, shared)}
    if origin is dict:
        assert proto_field.message_type is not None, "protobuf stores a map as messages"
        value_field = proto_field.message_type.fields_by_name["value"]
        values = _field_schema(hint.__args__[1], value_field, shared)
        return {"type": "object", "additionalProperties": values}
    if issubclass(hint, Value):
        return reference(input_name(hint, shared))
    if issubclass(hint, Enum):
        return reference(hint.__name__)
    if hint is int:
        return {"type": "integer", **_INTEGERS[proto_field.type]}
    return dict(_SCALARS[hint])


def _without_none(hint: Any) -> Any:
    if types.NoneType not in typing.get_args(hint):
        return hint
    (arm,) = (arm for arm in hint.__args__ if arm is not types.NoneType)
    return arm


def _docstring(cls: type) -> str:
    return inspect.cleandoc(cls.__dict__.get("__doc__") or "")


def _description(cls: type) -> Json:
    description = _PARAMETER.sub("", _docstring(cls)).strip()
    return {"description": description} if description else {}


def _with_descriptions(cls: type, fields: Mapping[str, Json]) -> dict[str, Json]:
    """Describe each field that has a ``:param`` entry in the class's docstring."""
    described = dict(fields)
    for name, text in _PARAMETER.findall(_docstring(cls)):
        sentence = " ".join(text.split())
        described[name] = {"description": sentence[0].upper() + sentence[1:], **fields[name]}
    return described
