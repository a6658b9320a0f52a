"""Checks integers against the protobuf schema's ranges, for values not decoded from protobuf.

A Struct's int is unbounded, but the matching field in blixard.v1 is not. JSON and Python callers
could otherwise pass numbers that the other transports cannot encode.
"""

from __future__ import annotations

from functools import cache
from typing import Any

from google.protobuf.descriptor import FieldDescriptor

from blixard.model.base import Value
from blixard.model.errors import invalid
from blixard.schema.descriptors import descriptor

_RANGES: dict[int, tuple[int, int]] = {
    FieldDescriptor.CPPTYPE_INT32: (-(2**31), 2**31 - 1),
    FieldDescriptor.CPPTYPE_INT64: (-(2**63), 2**63 - 1),
    FieldDescriptor.CPPTYPE_UINT32: (0, 2**32 - 1),
    FieldDescriptor.CPPTYPE_UINT64: (0, 2**64 - 1),
}


def check_integers(value: Value, path: str = "") -> None:
    """Reject an integer that its field in the schema cannot hold.

    :raises BlixardError: INVALID_ARGUMENT with the field's dotted path.
    """
    for name, field in _integer_fields(type(value).__name__):
        if item := getattr(value, name):  # most are empty, or 0
            _check(item, field, f"{path}.{name}" if path else name)


@cache
def _integer_fields(message: str) -> tuple[tuple[str, FieldDescriptor], ...]:
    """Return the fields of a message that are integers or may contain integers."""
    kinds = {*_RANGES, FieldDescriptor.CPPTYPE_MESSAGE}
    fields = descriptor(message).fields_by_name.items()
    return tuple((name, field) for name, field in fields if field.cpp_type in kinds)


def _check(item: Any, field: FieldDescriptor, path: str) -> None:
    if isinstance(item, tuple):
        for index, element in enumerate(item):
            _check(element, field, f"{path}[{index}]")
    elif isinstance(item, Value):
        check_integers(item, path)
    elif isinstance(item, int) and field.cpp_type in _RANGES:
        low, high = _RANGES[field.cpp_type]
        if not low <= item <= high:
            # The number is not echoed: it may have millions of digits.
            raise invalid(path, f"the number is out of range: {low} to {high}")
