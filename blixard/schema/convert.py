"""The one converter between model Structs and protobuf messages, driven by descriptors.

Fields pair by name; a Struct pairs with the message of its class's name. For each class the
plan is computed once. Enums cross as numbers and are strings inside: ``VM_STATE_RUNNING`` is
``VmState.RUNNING`` ("running"). A field of type ``X | None`` is None where the message has
none, or where its enum is unspecified; a text that can be UNSET is so where the message's is
empty. Other absent fields take the Struct's default.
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


class _Field(NamedTuple):
    """How one field crosses. `put(message, value)` writes it; `get(message)` reads it.

    `always`: an empty value is written too, for it differs from none.
    """

    name: str
    put: Callable[[Any, Any], None]
    get: Callable[[Any], Any]
    always: bool = False


class _Reader(NamedTuple):
    """Most fields of a message are absent: `absent` is the value that has none."""

    absent: Any
    mappings: tuple[str, ...]
    by_number: dict[int, _Field]


def to_message(value: Value) -> Message:
    """The protobuf twin of a Struct."""
    message = message_class(type(value).__name__)()
    _fill(message, value)
    return message


def from_message(cls: type[V], message: Message) -> V:
    """The Struct twin of a message.

    :raises BlixardError: INVALID_ARGUMENT for an enum number that this version does not know.
    """
    absent, mappings, by_number = _reader(cls)
    fields: dict[str, Any] = {}
    for name in mappings:  # no two values share one
        fields[name] = {}
    for twin, _ in message.ListFields():
        name, _, get, _ = by_number[twin.number]
        fields[name] = get(message)
    value: V = replace(absent, **fields)
    return value


def encode(value: Value) -> bytes:
    """The protobuf wire form of a Struct."""
    return to_message(value).SerializeToString(deterministic=True)


def decode(cls: type[V], data: bytes) -> V:
    """The Struct of a protobuf wire form.

    :raises BlixardError: INVALID_ARGUMENT where the bytes are not such a message.
    """
    try:
        message = message_class(cls.__name__).FromString(data)
    except DecodeError as error:
        raise BlixardError(
            Code.INVALID_ARGUMENT, f"the request is not a blixard.v1.{cls.__name__} message"
        ) from error
    return from_message(cls, message)


def _fill(message: Message, value: Value) -> None:
    for (_, put, _, always), item in zip(_plan(type(value)), astuple(value), strict=True):
        if item or always:
            put(message, item)


@cache
def _reader(cls: type[Value]) -> _Reader:
    empty = message_class(cls.__name__)()
    twins = descriptor(cls.__name__).fields_by_name
    absent = {field.name: field.get(empty) for field in _plan(cls)}
    mappings = tuple(name for name, value in absent.items() if isinstance(value, dict))
    return _Reader(cls(**absent), mappings, {twins[one.name].number: one for one in _plan(cls)})


@cache
def _plan(cls: type[Value]) -> tuple[_Field, ...]:
    hints = typing.get_type_hints(cls)
    twin = descriptor(cls.__name__).fields_by_name
    defaults = {field.name: field.default for field in msgspec.structs.fields(cls)}
    return tuple(
        _field(twin[name], hints[name], defaults[name])._replace(
            always=twin[name].has_presence or twin[name].enum_type is not None
        )
        for name in cls.__struct_fields__
    )


def _field(twin: FieldDescriptor, hint: Any, default: Any) -> _Field:
    name = twin.name
    if hint == str | UnsetType:
        return _Field(
            name, lambda m, v: setattr(m, name, v or ""), lambda m: getattr(m, name) or UNSET
        )
    if UnsetType in typing.get_args(hint):  # a tuple that is left out where it is empty
        given = _field(twin, hint.__args__[0], ())
        return _Field(name, lambda m, v: given.put(m, v or ()), lambda m: given.get(m) or UNSET)
    if isinstance(hint, types.UnionType):
        (hint,) = (arm for arm in hint.__args__ if arm is not types.NoneType)
    origin = typing.get_origin(hint)
    if origin is dict:
        return _Field(
            name, lambda m, v: getattr(m, name).update(v), lambda m: dict(getattr(m, name))
        )
    if origin is tuple:
        return _repeated(twin, hint.__args__[0])
    if issubclass(hint, Value):
        return _nested(name, hint, default)
    if issubclass(hint, Enum):
        return _enum(twin, hint, default)
    return _Field(name, lambda m, v: setattr(m, name, v), lambda m: getattr(m, name))


def _nested(name: str, cls: type[Value], default: Any) -> _Field:
    def put(message: Any, value: Value | None) -> None:
        if value is not None:
            nested = getattr(message, name)
            nested.SetInParent()
            _fill(nested, value)

    def get(message: Any) -> Value | None:
        if message.HasField(name):
            return from_message(cls, getattr(message, name))
        return typing.cast("Value | None", default)

    return _Field(name, put, get)


def _enum(twin: FieldDescriptor, cls: type[Enum], default: Any) -> _Field:
    name, to_number, from_number = twin.name, *_enum_tables(twin, cls)

    def put(message: Any, value: Enum | None) -> None:
        if value is not None:
            setattr(message, name, to_number[value])

    def get(message: Any) -> Any:
        number = getattr(message, name)
        return _member(name, cls, from_number, number) if number else default

    return _Field(name, put, get)


def _repeated(twin: FieldDescriptor, cls: type) -> _Field:
    name = twin.name
    if issubclass(cls, Value):

        def put_messages(message: Any, values: tuple[Value, ...]) -> None:
            target = getattr(message, name)
            for value in values:
                _fill(target.add(), value)

        return _Field(
            name,
            put_messages,
            lambda m: tuple(from_message(cls, item) for item in getattr(m, name)),
        )
    if issubclass(cls, Enum):
        to_number, from_number = _enum_tables(twin, cls)
        return _Field(
            name,
            lambda m, v: getattr(m, name).extend([to_number[item] for item in v]),
            lambda m: tuple(_member(name, cls, from_number, n) for n in getattr(m, name)),
        )
    return _Field(name, lambda m, v: getattr(m, name).extend(v), lambda m: tuple(getattr(m, name)))


def _enum_tables(twin: FieldDescriptor, cls: type[Enum]) -> tuple[dict[Enum, int], dict[int, Enum]]:
    enum = typing.cast("EnumDescriptor", twin.enum_type)
    prefix = enum.values_by_number[0].name.removesuffix("UNSPECIFIED")
    numbers = {value.name.removeprefix(prefix): value.number for value in enum.values}
    to_number = {member: numbers[member.name] for member in cls}
    return to_number, {number: member for member, number in to_number.items()}


def _member(name: str, cls: type[Enum], table: dict[int, Enum], number: int) -> Enum:
    try:
        return table[number]
    except KeyError:
        known = ", ".join(f"{n} ({m.value})" for n, m in sorted(table.items()))
        raise invalid(name, f"unknown {cls.__name__} number {number}; known: {known}") from None
