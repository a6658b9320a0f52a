"""Limits the memory that the calls of one caller can occupy on this node."""

from __future__ import annotations

from blixard.model.errors import BlixardError, Code
from blixard.transport.limits import MIB


class MemoryBudget:
    """One caller's memory budget, shared by all of the caller's connections and streams."""

    def __init__(self, limit: int) -> None:
        self._limit = self._remaining = limit

    def charge(self, count: int) -> None:
        """Charge `count` bytes.

        The charge succeeds as long as some budget is left, even if `count` exceeds the remainder.

        :raises BlixardError: RESOURCE_EXHAUSTED if no budget is left.
        """
        if self._remaining <= 0:
            raise BlixardError(
                Code.RESOURCE_EXHAUSTED,
                "this caller's calls in progress have reached the memory limit of "
                f"{self._limit // MIB} MiB on this node",
                retry_after=1.0,
            )
        self._remaining -= count

    def release(self, count: int) -> None:
        """Return `count` bytes to the budget."""
        self._remaining += count
