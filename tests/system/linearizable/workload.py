"""The interface between a round's clients and the objects that they use."""

from __future__ import annotations

import random
from collections.abc import Hashable, Sequence
from typing import Protocol

from tests.support.consistency.linearizability import Model

ATTEMPT_SECONDS = 5.0
"""How long a client waits for a response before it tries another member."""


class Workload(Protocol):
    """One client's access to the objects of a round, through any member."""

    model: Model
    """The sequential behaviour of one object."""

    keys: Sequence[str]
    """The keys of the objects."""

    def random_call(self, rng: random.Random, key: str, mark: str) -> Hashable:
        """Return a random call on an object. A write stores the unique `mark`."""
        ...

    def read_all(self) -> Hashable:
        """Return the call that reads an entire object."""
        ...

    def repeatable(self, call: Hashable) -> bool:
        """Return whether repeating the completed call with its request ID gives the same
        response.
        """
        ...

    async def attempt(self, member: str, key: str, call: Hashable, request_id: str) -> Hashable:
        """Make a call once. Return UNKNOWN if there is no response or the error is retryable."""
        ...

    async def close(self) -> None:
        """Close the connections."""
        ...
