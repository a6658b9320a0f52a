"""Divides a boot trace among the nodes that boot an image at the same time. No I/O.

A boot trace lists the chunks that a guest reads while it boots. If the trace were not divided, each
node would fetch the same chunks from a holder (a node that has the complete image), and would get
only a fraction of the holder's bandwidth. Instead, each piece (run of chunks) is assigned to one
node by rendezvous hashing. That node asks a holder for the piece's chunks that are in the trace.
The other nodes then fetch those chunks from the assigned node. The nodes need not agree on which
nodes take part, because a disagreement only causes a duplicate request or a short delay.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache
from hashlib import blake2s

from blixard.images.swarm.pieces import PieceLayout

WAIT_SECONDS = 2.0
"""How long this node waits for another node to fetch a chunk that is assigned to that node.

This is also how long a peer remains eligible for assignments after it last announced chunks.
"""


class TraceSharing:
    """Tracks which chunks of incomplete pieces each peer has. Times are monotonic seconds.

    :param node: this node's name.
    """

    def __init__(self, node: str, layout: PieceLayout) -> None:
        self._node = node
        self._layout = layout
        self._chunks: dict[str, dict[int, int]] = {}  # peer -> piece -> chunk mask
        self._announced_at: dict[str, float] = {}
        self._deferred_at: dict[int, float] = {}

    def record_offer(self, node: str, offers: Iterable[tuple[int, int]], now: float) -> None:
        """Record the chunks that a peer in this region has, as (piece, chunk mask) pairs."""
        known = self._chunks.setdefault(node, {})
        for piece, chunks in offers:
            if 0 <= piece < self._layout.count:
                known[piece] = known.get(piece, 0) | chunks
        self._announced_at[node] = now

    def leave(self, node: str) -> None:
        """Forget a peer whose link has ended."""
        self._chunks.pop(node, None)
        self._announced_at.pop(node, None)

    def has(self, node: str, chunk: int) -> bool:
        """Return whether a peer has announced a chunk."""
        piece, position = divmod(chunk, self._layout.chunks_per_piece)
        return node in self._chunks and bool(self._chunks[node].get(piece, 0) >> position & 1)

    def defers(self, chunk: int, now: float) -> bool:
        """Return whether another node is expected to fetch a traced chunk from a holder soon."""
        piece = chunk // self._layout.chunks_per_piece
        own_weight = _weight(self._node, piece)
        is_assigned_elsewhere = any(
            now - announced_at < WAIT_SECONDS and _weight(node, piece) > own_weight
            for node, announced_at in self._announced_at.items()
        )
        return (
            is_assigned_elsewhere and now - self._deferred_at.setdefault(chunk, now) < WAIT_SECONDS
        )


@lru_cache(maxsize=4096)
def _weight(node: str, piece: int) -> bytes:
    return blake2s(f"{node}/{piece}".encode()).digest()
