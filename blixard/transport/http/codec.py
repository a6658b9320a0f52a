"""JSON codec for HTTP: strict decoding with field paths in errors, and the error object."""

from __future__ import annotations

import re
import types
import typing
from enum import Enum
from typing import Any, TypeVar

import msgspec

from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.syntax.validate import shown
from blixard.transport.http import json_text
from blixard.transport.integers import check_integers

V = TypeVar("V", bound=Value)

PREFIX = "/v1/"
JSON = "application/json"
NDJSON = "application/x-ndjson"
BYTES = "application/octet-stream"

_ERROR_PATH = re.compile(r"^(?P<said>.*) - at `\$(?P<path>[^`]*)`$", re.DOTALL)
_UNKNOWN_FIELD = re.compile(r"^Object contains unknown field `(?P<name>.*)`$", re.DOTALL)
_INVALID_ENUM = re.compile(r"^Invalid enum value '(?P<value>.*)'$", re.DOTALL)
_WRONG_TYPE = re.compile(r"^Expected `(?P<right>[^`]+)`, got `(?P<wrong>[^`]+)`$")


class ErrorBody(msgspec.Struct, frozen=True, kw_only=True):
    """The ``error`` field of an `ErrorReply`. `code` is a value of Code."""

    code: str
    message: str
    field: str = ""
    retry_after: float | None = None
    reason: str | msgspec.UnsetType = msgspec.UNSET


class ErrorReply(msgspec.Struct, frozen=True, kw_only=True):
    """The body of every error response, and the last line of a failed stream."""

    error: ErrorBody


def encode_error(error: BlixardError) -> bytes:
    """Encode an error as the JSON error object."""
    return msgspec.json.encode(
        ErrorReply(
            error=ErrorBody(
                code=error.code.value,
                message=error.message,
                field=error.field,
                retry_after=error.retry_after,
                reason=error.reason or msgspec.UNSET,
            )
        )
    )


def decode_error(data: bytes) -> BlixardError | None:
    """Decode a JSON error object. Return None if `data` is not an error object.

    A code that this version does not know becomes INTERNAL, because no caller can act on it.
    """
    try:
        body = msgspec.json.decode(data, type=ErrorReply).error
    except (msgspec.DecodeError, UnicodeDecodeError):
        return None
    codes = {code.value: code for code in Code}
    return BlixardError(
        codes.get(body.code, Code.INTERNAL),
        body.message,
        field=body.field,
        retry_after=body.retry_after,
        reason=body.reason or "",
    )


def decode_request(cls: type[V], data: bytes) -> V:
    """Decode a request from a JSON object. An empty body means ``{}``.

    :raises BlixardError: INVALID_ARGUMENT with the dotted path of the invalid field.
    """
    data = json_text.as_utf8(data)
    try:
        request = msgspec.json.decode(data.strip() or b"{}", type=cls)
    except msgspec.ValidationError as error:
        if data.strip() == b"null":  # Go clients send this for an empty request
            return cls()
        raise _field_error(cls, str(error)) from error
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise json_text.invalid_json_error(data, error) from error
    except RecursionError as error:
        raise BlixardError(Code.INVALID_ARGUMENT, "the JSON is nested too deeply") from error
    check_integers(request)
    return request


def decode_reply(cls: type[V], data: bytes) -> V:
    """Decode a reply from a JSON object, ignoring fields that this version does not know.

    :raises BlixardError: INTERNAL if `data` is not such a reply.
    """
    try:
        return msgspec.json.decode(data, type=cls)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        if not isinstance(error, msgspec.ValidationError):
            raise _invalid_reply_error(cls) from error
    try:
        # The reply may come from a newer daemon and have fields that this version does not know.
        # msgspec rejects such fields, so remove them and try again.
        return msgspec.convert(_drop_unknown_fields(cls, msgspec.json.decode(data)), cls)
    except (msgspec.ValidationError, RecursionError) as error:
        raise _invalid_reply_error(cls) from error


def _invalid_reply_error(cls: type[Value]) -> BlixardError:
    return BlixardError(
        Code.INTERNAL,
        f"the daemon's reply is not a valid {cls.__name__}: check that the client and daemon "
        "versions are compatible",
    )


def _drop_unknown_fields(hint: Any, item: Any) -> Any:
    """Return `item` without the object fields that the class `hint` does not have."""
    hint = _without_optional(hint)
    if typing.get_origin(hint) is tuple and isinstance(item, list):
        return [_drop_unknown_fields(typing.get_args(hint)[0], element) for element in item]
    if isinstance(hint, type) and issubclass(hint, Value) and isinstance(item, dict):
        hints = typing.get_type_hints(hint)
        return {
            name: _drop_unknown_fields(hints[name], item[name]) for name in item if name in hints
        }
    return item


def _field_error(cls: type[Value], text: str) -> BlixardError:
    match = _ERROR_PATH.match(text)
    path = match["path"].lstrip(".") if match else ""
    problem = match["said"] if match else text
    hint = _type_at(cls, path)
    if hint is None:
        # The message ends with text that looks like a field path, but no such field exists. That
        # text was quoted from the caller's input, so treat the error as having no path.
        path, problem, hint = "", text, cls
    if unknown := _UNKNOWN_FIELD.match(problem):
        name = unknown["name"][:100]
        fields = ", ".join(hint.__struct_fields__) if issubclass(hint, Value) else ""
        expectation = f"the fields are {fields}" if fields else f"{hint.__name__} has no fields"
        return invalid(f"{path}.{name}" if path else name, f"unknown field: {expectation}")
    members = ", ".join(m.value for m in hint) if issubclass(hint, Enum) else ""
    if expected := _WRONG_TYPE.match(problem):
        # For an enum, msgspec's message names only the type of the values, so list the values
        # instead.
        expectation = f"one of {members}" if members else expected["right"]
        return invalid(path, f"expected {expectation}, got {expected['wrong']}")
    if invalid_enum := _INVALID_ENUM.match(problem):
        # Shorten the value. msgspec's message quotes the complete value, which may be as long as
        # the body.
        value = shown(invalid_enum["value"])
        return invalid(path, f"Invalid enum value {value}: expected one of {members}")
    return invalid(path, problem)


def _type_at(cls: type, path: str) -> type | None:
    """Return the class at a path like ``spec.nics[1].mac``, or None for an invalid path."""
    hint: Any = cls
    for step in re.findall(r"\[[^\]]*\]|[^.\[\]]+", path):
        hint = _without_optional(hint)
        arguments = typing.get_args(hint)
        if not step.startswith("["):
            is_struct = isinstance(hint, type) and issubclass(hint, Value)
            hint = typing.get_type_hints(hint).get(step) if is_struct else None
        elif typing.get_origin(hint) is dict:
            hint = arguments[1]
        else:
            hint = arguments[0] if arguments else None
        if hint is None:
            return None
    hint = _without_optional(hint)
    return hint if isinstance(hint, type) else object


def _without_optional(hint: Any) -> Any:
    """Return a type hint without its ``| None`` or ``| UnsetType``."""
    if isinstance(hint, types.UnionType):
        absent = (types.NoneType, msgspec.UnsetType)
        (hint,) = (arm for arm in hint.__args__ if arm not in absent)
    return hint
