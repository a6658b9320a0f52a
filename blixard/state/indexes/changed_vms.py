"""Tracks the most recently written VMs, so that watchers need not scan the whole VM table."""

from __future__ import annotations

from dataclasses import dataclass, field

WRITES_TRACKED = 128
"""The number of writes tracked. A watcher that is further behind must scan the whole table."""


@dataclass(frozen=True, slots=True)
class VmWrites:
    """The latest versions of the VM table, oldest first, and the VM written in each version.

    All instances compare equal, so that the history does not affect a comparison of cluster states.
    The history is not replicated, and differs between nodes.
    """

    tables: tuple[object, ...] = field(default=(), compare=False, repr=False)
    uuids: tuple[str, ...] = field(default=(), compare=False, repr=False)

    def with_write(self, old: object, new: object, uuid: str) -> VmWrites:
        """Return the history with one more write, of VM `uuid`, from table `old` to `new`."""
        if not self.tables or self.tables[-1] is not old:
            return VmWrites((old, new), (uuid,))
        return VmWrites(
            (*self.tables[-WRITES_TRACKED:], new), (*self.uuids[1 - WRITES_TRACKED :], uuid)
        )

    def changed_between(self, old: object, new: object) -> tuple[str, ...] | None:
        """Return the UUIDs of the VMs that may differ between two tables, or None if unknown."""
        if old is new:
            return ()
        if self.tables and self.tables[-1] is new:
            for index in reversed(range(len(self.uuids))):
                if self.tables[index] is old:
                    return self.uuids[index:]
        return None
