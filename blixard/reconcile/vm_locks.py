"""Per-VM locks that keep a VM's worker and its operations from acting on the domain at once."""

from __future__ import annotations

import asyncio
from weakref import WeakValueDictionary


class VmLocks:
    """A lock for each VM, which exists only while it is in use.

    The VM's worker holds the lock for each round of reconciliation, and an operation such as a
    migration holds the lock for each of its steps. Both read the newest record while they hold the
    lock, so neither executes a plan made before the other's step.
    """

    def __init__(self) -> None:
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    def lock(self, uuid: str) -> asyncio.Lock:
        """Return the lock of a VM."""
        return self._locks.setdefault(uuid, asyncio.Lock())
