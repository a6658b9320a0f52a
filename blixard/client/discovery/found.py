"""Defines the result of endpoint discovery."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from blixard.client.grammar import Address


@dataclass(frozen=True)
class Found:
    """Discovered endpoints in order of preference, and for how many seconds they are valid."""

    addresses: tuple[Address, ...]
    seconds: float


Search = Callable[[Address], Awaitable[Found]]
"""Resolves a discovery address. Raises BlixardError (UNAVAILABLE) if it finds no endpoint."""
