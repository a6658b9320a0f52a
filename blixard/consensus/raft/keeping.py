"""Limits log compaction so that a node receiving a snapshot can continue from the log.

Without this limit, if snapshots are taken faster than they can be sent, the entries after a
received snapshot would already be compacted, and the node would need new snapshots forever.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

TRIMS_MAX = 32
"""Number of compactions that one node may hold back. Bounds the disk space used by the log."""


@dataclass
class _Need:
    after: int
    trims: int = 0


class Keeping:
    """Tracks, by node ID, the index after which each node still needs the log."""

    def __init__(self) -> None:
        self._needs: dict[int, _Need] = {}

    def begin(self, node: int, after: int) -> None:
        """Record that a node is being sent the snapshot at index ``after``."""
        self._needs[node] = _Need(after)

    def end(self, node: int) -> None:
        """Stop retaining entries for a node, because its transfer failed or it has left."""
        self._needs.pop(node, None)

    def moved(self, node: int, index: int) -> None:
        """Record that a node has the log up to ``index``. A lower index changes nothing."""
        if (need := self._needs.get(node)) is not None:
            need.after = max(need.after, index)

    def known(self, has: Mapping[int, int]) -> None:
        """Update each node from its match index in ``has``, and forget nodes not listed there."""
        for node in tuple(self._needs):
            if node in has:
                self.moved(node, has[node])
            else:
                self.end(node)

    def trim(self, index: int) -> int:
        """Return the index up to which the log may be compacted after a snapshot at ``index``."""
        for node, need in tuple(self._needs.items()):
            need.trims += 1
            if need.after >= index or need.trims > TRIMS_MAX:
                del self._needs[node]
        return min([index, *(need.after for need in self._needs.values())])
