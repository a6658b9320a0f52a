"""Converts between model Structs and protobuf messages, using the message descriptors.

A Struct corresponds to the message with its class name, and fields are matched by name. The
conversion plan is computed once per class. Enums are numbers in messages and strings in Structs:
``VM_STATE_RUNNING`` is ``VmState.RUNNING`` ("running").

A field of type ``X | None`` is None if the message omits it or its enum value is unspecified. A
string field that can be UNSET is UNSET if the message's string is empty, and an ``optional``
bool if the message omits it. Other absent fields take the Struct's default.
"""

from __future__ import annotations

import types
import typing
from collections.abc import Callable
from enum import Enum
from functools import cache
from typing import Any, NamedTuple, TypeVar

import msgspec
from google.protobuf.descriptor import EnumDescriptor, FieldDescriptor
from google.protobuf.message import DecodeError, Message
from msgspec import UNSET, UnsetType
from msgspec.structs import astuple, replace

from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, invalid
from blixard.schema.descriptors import descriptor, message_class

V = TypeVar("V", bound=Value)


class _FieldConverter(NamedTuple):
    """The converter for one field. `put(message, value)` writes it and `get(message)` reads it.

    If `always` is true, even an empty value is written. This is needed for fields in which an empty
    value differs from an absent value.
    """

    name: str
    put: Callable[[Any, Any], None]
    get: Callable[[Any], Any]
    always: bool = False


class _DecodePlan(NamedTuple):
    """The decoding plan for a class. `absent` is the Struct decoded from an empty message.

    Decoding starts from `absent` because most fields of a typical message are not set.
    """

    absent: Any
    mappings: tuple[str, ...]
    by_number: dict[int, _FieldConverter]


def to_message(value: Value) -> Message:
    """Convert a Struct to its protobuf message."""
    message = message_class(type(value).__name__)()
    _fill(message, value)
    return message


def from_message(cls: type[V], message: Message) -> V:
    """Convert a protobuf message to its Struct.

    :raises BlixardError: INVALID_ARGUMENT for an enum number that this version does not know.
    """
    absent, mappings, by_number = _decode_plan(cls)
    fields: dict[str, Any] = {}
    for name in mappings:  # each Struct needs its own dict
        fields[name] = {}
    for proto_field, _ in message.ListFields():
        name, _, get, _ = by_number[proto_field.number]
        fields[name] = get(message)
    value: V = replace(absent, **fields)
    return value


def encode(value: Value) -> bytes:
    """Serialize a Struct in the protobuf wire format."""
    return to_message(value).SerializeToString(deterministic=True)


def decode(cls: type[V], data: bytes) -> V:
    """Parse a Struct from the protobuf wire format.

    :raises BlixardError: INVALID_ARGUMENT if the bytes are not a valid message of that type.
    """
    try:
        message = message_class(cls.__name__).FromString(data)
    except DecodeError as error:
        raise BlixardError(
            Code.INVALID_ARGUMENT, f"the request is not a blixard.v1.{cls.__name__} message"
        ) from error
    return from_message(cls, message)


def _fill(message: Message, value: Value) -> None:
    for (_, put, _, always), item in zip(
        _field_converters(type(value)), astuple(value), strict=True
    ):
        if item or always:
            put(message, item)


@cache
def _decode_plan(cls: type[Value]) -> _DecodePlan:
    empty = message_class(cls.__name__)()
    proto_fields = descriptor(cls.__name__).fields_by_name
    absent = {field.name: field.get(empty) for field in _field_converters(cls)}
    mappings = tuple(name for name, value in absent.items() if isinstance(value, dict))
    return _DecodePlan(
        cls(**absent),
        mappings,
        {proto_fields[field.name].number: field for field in _field_converters(cls)},
    )


@cache
def _field_converters(cls: type[Value]) -> tuple[_FieldConverter, ...]:
    hints = typing.get_type_hints(cls)
    proto_fields = descriptor(cls.__name__).fields_by_name
    defaults = {field.name: field.default for field in msgspec.structs.fields(cls)}
    return tuple(
        _field_converter(proto_fields[name], hints[name], defaults[name])._replace(
            always=proto_fields[name].has_presence or proto_fields[name].enum_type is not None
        )
        for name in cls.__struct_fields__
    )


def _field_converter(proto_field: FieldDescriptor, hint: Any, default: Any) -> _FieldConverter:
    name = proto_field.name
    if hint == str | UnsetType:
        return _FieldConverter(
            name, lambda m, v: setattr(m, name, v or ""), lambda m: getattr(m, name) or UNSET
        )
    if hint == bool | UnsetType and proto_field.has_presence:
        return _FieldConverter(
            name,
            lambda m, v: None if v is UNSET else setattr(m, name, v),
            lambda m: getattr(m, name) if m.HasField(name) else UNSET,
        )
    if UnsetType in typing.get_args(hint):  # a tuple, bool, int or enum that is UNSET when empty
        kind = typing.get_origin(hint.__args__[0]) or hint.__args__[0]
        empty = kind() if kind in {tuple, bool, int} else None
        inner = _field_converter(proto_field, hint.__args__[0], empty)
        return _FieldConverter(
            name, lambda m, v: inner.put(m, v or empty), lambda m: inner.get(m) or UNSET
        )
    if isinstance(hint, types.UnionType):
        (hint,) = (arm for arm in hint.__args__ if arm is not types.NoneType)
    origin = typing.get_origin(hint)
    if origin is dict:
        return _FieldConverter(
            name, lambda m, v: getattr(m, name).update(v), lambda m: dict(getattr(m, name))
        )
    if origin is tuple:
        return _repeated_converter(proto_field, hint.__args__[0])
    if issubclass(hint, Value):
        return _nested_converter(name, hint, default)
    if issubclass(hint, Enum):
        return _enum_converter(proto_field, hint, default)
    return _FieldConverter(name, lambda m, v: setattr(m, name, v), lambda m: getattr(m, name))


def _nested_converter(name: str, cls: type[Value], default: Any) -> _FieldConverter:
    def put(message: Any, value: Value | None) -> None:
        if value is not None:
            nested = getattr(message, name)
            nested.SetInParent()
            _fill(nested, value)

    def get(message: Any) -> Value | None:
        if message.HasField(name):
            return from_message(cls, getattr(message, name))
        return typing.cast("Value | None", default)

    return _FieldConverter(name, put, get)


def _enum_converter(proto_field: FieldDescriptor, cls: type[Enum], default: Any) -> _FieldConverter:
    name, to_number, from_number = proto_field.name, *_enum_tables(proto_field, cls)

    def put(message: Any, value: Enum | None) -> None:
        if value is not None:
            setattr(message, name, to_number[value])

    def get(message: Any) -> Any:
        number = getattr(message, name)
        return _enum_member(name, cls, from_number, number) if number else default

    return _FieldConverter(name, put, get)


def _repeated_converter(proto_field: FieldDescriptor, cls: type) -> _FieldConverter:
    name = proto_field.name
    if issubclass(cls, Value):

        def put_messages(message: Any, values: tuple[Value, ...]) -> None:
            target = getattr(message, name)
            for value in values:
                _fill(target.add(), value)

        return _FieldConverter(
            name,
            put_messages,
            lambda m: tuple(from_message(cls, item) for item in getattr(m, name)),
        )
    if issubclass(cls, Enum):
        to_number, from_number = _enum_tables(proto_field, cls)
        return _FieldConverter(
            name,
            lambda m, v: getattr(m, name).extend([to_number[item] for item in v]),
            lambda m: tuple(_enum_member(name, cls, from_number, n) for n in getattr(m, name)),
        )
    return _FieldConverter(
        name, lambda m, v: getattr(m, name).extend(v), lambda m: tuple(getattr(m, name))
    )


def _enum_tables(
    proto_field: FieldDescriptor, cls: type[Enum]
) -> tuple[dict[Enum, int], dict[int, Enum]]:
    enum = typing.cast("EnumDescriptor", proto_field.enum_type)
    prefix = enum.values_by_number[0].name.removesuffix("UNSPECIFIED")
    numbers = {value.name.removeprefix(prefix): value.number for value in enum.values}
    to_number = {member: numbers[member.name] for member in cls}
    return to_number, {number: member for member, number in to_number.items()}


def _enum_member(name: str, cls: type[Enum], table: dict[int, Enum], number: int) -> Enum:
    try:
        return table[number]
    except KeyError:
        known = ", ".join(f"{n} ({m.value})" for n, m in sorted(table.items()))
        raise invalid(name, f"unknown {cls.__name__} number {number}; known: {known}") from None
