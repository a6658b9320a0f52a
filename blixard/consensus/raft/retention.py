"""Limits log compaction so that a node receiving a snapshot can continue from the log.

Snapshots may be taken faster than they can be sent. Without this limit, the entries after a
snapshot would already be compacted when the snapshot arrives. The node would then need another
snapshot, and would never catch up.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

HELD_COMPACTIONS_MAX = 32
"""How many compactions a lagging node may hold back before the log is compacted anyway.

The limit bounds the disk space used by the log.
"""


@dataclass
class _Hold:
    after: int
    compactions: int = 0


class LogRetention:
    """Tracks, by node ID, the index after which each node still needs the log."""

    def __init__(self) -> None:
        self._holds: dict[int, _Hold] = {}

    def hold(self, node: int, after: int) -> None:
        """Record that a node is being sent the snapshot at index ``after``."""
        self._holds[node] = _Hold(after)

    def release(self, node: int) -> None:
        """Stop retaining entries for a node, because its transfer failed or it has left."""
        self._holds.pop(node, None)

    def advance(self, node: int, index: int) -> None:
        """Record that a node has the log up to ``index``. A lower index changes nothing."""
        if (hold := self._holds.get(node)) is not None:
            hold.after = max(hold.after, index)

    def update(self, match_indexes: Mapping[int, int]) -> None:
        """Advance each node to its index in ``match_indexes``, and release the nodes not listed."""
        for node in tuple(self._holds):
            if node in match_indexes:
                self.advance(node, match_indexes[node])
            else:
                self.release(node)

    def compaction_limit(self, index: int) -> int:
        """Return the index up to which the log may be compacted after a snapshot at ``index``."""
        for node, hold in tuple(self._holds.items()):
            hold.compactions += 1
            if hold.after >= index or hold.compactions > HELD_COMPACTIONS_MAX:
                del self._holds[node]
        return min([index, *(hold.after for hold in self._holds.values())])
