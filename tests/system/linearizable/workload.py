"""What the clients of a round work on."""

from __future__ import annotations

import random
from collections.abc import Hashable, Sequence
from typing import Protocol

from tests.support.consistency.linearizability import Model

ATTEMPT_SECONDS = 5.0
"""How long a client waits for one answer before it asks another member."""


class Subject(Protocol):
    """One client's way to the objects of a round, through any member."""

    model: Model
    """What one object does when it does one thing at a time."""

    keys: Sequence[str]
    """The objects."""

    def draw(self, rng: random.Random, key: str, mark: str) -> Hashable:
        """A call on an object; a change leaves the mark, which no other one does."""
        ...

    def look(self) -> Hashable:
        """The call that reads all of an object."""
        ...

    def repeatable(self, call: Hashable) -> bool:
        """Whether it gets the same answer again, under the same request id, once it was done."""
        ...

    async def attempt(self, member: str, key: str, call: Hashable, request_id: str) -> Hashable:
        """Make a call once. UNKNOWN where no answer came, or it says to come again."""
        ...

    async def close(self) -> None:
        """Close the connections."""
        ...
