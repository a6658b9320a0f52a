"""Integer ranges of the schema, checked where a value does not come out of protobuf.

A Struct's int has no bounds, its twin in blixard.v1 has; JSON and Python callers could
otherwise hand in numbers that no other wire can carry.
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
    """Refuse an integer that its field in the schema cannot hold.

    :raises BlixardError: INVALID_ARGUMENT with the field's dotted path.
    """
    for name, twin in _with_integers(type(value).__name__):
        if item := getattr(value, name):  # most are empty, or 0
            _check(item, twin, f"{path}.{name}" if path else name)


@cache
def _with_integers(message: str) -> tuple[tuple[str, FieldDescriptor], ...]:
    """The fields of a message that are integers, or may hold some."""
    kinds = {*_RANGES, FieldDescriptor.CPPTYPE_MESSAGE}
    fields = descriptor(message).fields_by_name.items()
    return tuple((name, twin) for name, twin in fields if twin.cpp_type in kinds)


def _check(item: Any, twin: FieldDescriptor, path: str) -> None:
    if isinstance(item, tuple):
        for index, element in enumerate(item):
            _check(element, twin, f"{path}[{index}]")
    elif isinstance(item, Value):
        check_integers(item, path)
    elif isinstance(item, int) and twin.cpp_type in _RANGES:
        low, high = _RANGES[twin.cpp_type]
        if not low <= item <= high:
            # The number is not echoed: it may have millions of digits.
            raise invalid(path, f"the number does not fit: from {low} to {high}")
