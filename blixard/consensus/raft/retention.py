"""Limits log compaction so that a node receiving a snapshot can continue from the log.

Without this limit, if snapshots are taken faster than they can be sent, the entries after a
received snapshot would already be compacted, and the node would need new snapshots forever.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

HELD_COMPACTIONS_MAX = 32
"""Number of compactions that one node may hold back. Bounds the disk space used by the log."""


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
        if (need := self._holds.get(node)) is not None:
            need.after = max(need.after, index)

    def update(self, match_indexes: Mapping[int, int]) -> None:
        """Update each node from its match index in ``match_indexes``, and forget nodes not listed
        there.
        """
        for node in tuple(self._holds):
            if node in match_indexes:
                self.advance(node, match_indexes[node])
            else:
                self.release(node)

    def compaction_limit(self, index: int) -> int:
        """Return the index up to which the log may be compacted after a snapshot at ``index``."""
        for node, need in tuple(self._holds.items()):
            need.compactions += 1
            if need.after >= index or need.compactions > HELD_COMPACTIONS_MAX:
                del self._holds[node]
        return min([index, *(need.after for need in self._holds.values())])
