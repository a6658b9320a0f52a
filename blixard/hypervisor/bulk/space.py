"""Tracks the space that running jobs have claimed but not yet filled."""

from __future__ import annotations

import threading
from collections import Counter

from blixard.model.syntax.sizes import format_bytes

Storage = int | str
"""A file system's device number, or the name of a pool that has no file system."""


def describe_claims(claimed_bytes: int) -> str:
    """Return a sentence to append to the message of a failed space check; '' without claims."""
    if not claimed_bytes:
        return ""
    return f". Running jobs need another {format_bytes(claimed_bytes)} there"


class SpaceClaims:
    """The claims of one node's jobs, each identified by any object. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._claims: dict[object, Counter[Storage]] = {}

    def claim(self, job: object, storage: Storage, needed_bytes: int, free_bytes: int) -> int:
        """Claim `needed_bytes` if they fit into `free_bytes` together with the other jobs' claims.

        Return the bytes that the other jobs have claimed. For a step that the job's earlier claim
        already covers, return 0, because any later claim was checked against that claim.
        """
        with self._lock:
            own = self._claims.setdefault(job, Counter())
            if needed_bytes <= own[storage]:
                return 0
            others = sum(claims[storage] for claims in self._claims.values()) - own[storage]
            if needed_bytes + others <= free_bytes:
                own[storage] = needed_bytes
            return others

    def fill(self, job: object, storage: Storage, count: int) -> None:
        """Reduce a claim by bytes that the storage no longer reports as free."""
        with self._lock:
            if (own := self._claims.get(job)) is not None:
                own[storage] = max(own[storage] - count, 0)

    def release(self, job: object) -> None:
        """Drop a job's claims."""
        with self._lock:
            self._claims.pop(job, None)
