"""Which VMs were written last: so who follows the table need not look at all of them. Pure."""

from __future__ import annotations

from dataclasses import dataclass, field

KEPT = 32
"""Who is further behind looks at all, and that is then shared among so many changes."""


@dataclass(frozen=True, slots=True)
class VmWrites:
    """The last versions of the table, oldest first, and the VM that made each from the one before.

    All are equal: how a state came about is no part of it, and differs between nodes.
    """

    tables: tuple[object, ...] = field(default=(), compare=False, repr=False)
    uuids: tuple[str, ...] = field(default=(), compare=False, repr=False)

    def after(self, old: object, new: object, uuid: str) -> VmWrites:
        """With one more: the table `new` is `old` but for that VM."""
        if not self.tables or self.tables[-1] is not old:
            return VmWrites((old, new), (uuid,))
        return VmWrites((*self.tables[-KEPT:], new), (*self.uuids[1 - KEPT :], uuid))

    def between(self, old: object, new: object) -> tuple[str, ...] | None:
        """The VMs in which two tables may differ; None where that is not known."""
        if old is new:
            return ()
        if self.tables and self.tables[-1] is new:
            for index in reversed(range(len(self.uuids))):
                if self.tables[index] is old:
                    return self.uuids[index:]
        return None
