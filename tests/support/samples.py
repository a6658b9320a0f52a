"""Generates values with every field set, from only the type hints of a Struct."""

from __future__ import annotations

import types
import typing
from enum import Enum
from functools import cache
from typing import Any, TypeVar

from msgspec import UnsetType

from blixard.model.base import Value

V = TypeVar("V", bound=Value)

_hints = cache(typing.get_type_hints)
"""Cached, because resolving type hints is by far the slowest step."""


def sample(cls: type[V], seed: int = 1) -> V:
    """Return a `cls` with no empty field. Different seeds give different values."""
    hints = _hints(cls)
    return cls(
        **{
            name: _sample_value(hint, name, seed + at)
            for at, (name, hint) in enumerate(hints.items())
        }
    )


def _sample_value(hint: Any, name: str, seed: int) -> Any:
    if isinstance(hint, types.UnionType):
        absent = (types.NoneType, UnsetType)
        (hint,) = (arm for arm in hint.__args__ if arm not in absent)
    origin = typing.get_origin(hint)
    if origin is tuple:
        return tuple(_sample_value(hint.__args__[0], name, seed + at) for at in range(2))
    if hint == dict[str, int]:
        return {f"key-{seed}": seed, "": 0}
    if origin is dict:
        return {f"key-{seed}": f'ü "quoted" \n {seed}', "": "empty key"}
    if issubclass(hint, Value):
        return sample(hint, seed)
    if issubclass(hint, Enum):
        members = list(hint)
        return members[seed % len(members)]
    return _SCALARS[hint](name, seed)


_SCALARS: dict[type, Any] = {
    bool: lambda _, __: True,
    int: lambda _, seed: 2**31 + seed,
    float: lambda _, seed: seed + 0.1,
    str: lambda name, seed: f"{name} {seed} ✓ 😀",
    bytes: lambda _, seed: bytes(range(256)) + bytes([seed % 256]),
}
