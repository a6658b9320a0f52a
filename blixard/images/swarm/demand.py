"""Decides which single chunks to request for guests that read an incoming image. No I/O.

`blixard.images.swarm.planner` fetches the complete image in the background, in pieces of up to 1
MiB. That background transfer is called the *fill*. A boot reads a few percent of an image in small,
scattered ranges, so whole pieces would more than double the data that a guest waits for. This
module requests single chunks (64 KiB) instead, in this order:

1. Chunks that a read is waiting for.
2. Chunks that follow a read (read-ahead).
3. The chunks of the image's boot trace, which lists the chunks that an earlier boot has read.
   `blixard.images.swarm.trace_sharing` divides these chunks among the nodes that boot at the same
   time.

A neighbour is a peer that this node fetches from. Requests of the first kind are marked as urgent.
So are the other two kinds, because a neighbour that gets an urgent request delays all non-urgent
requests for a while.

The fill pauses while a guest needs missing chunks, because an urgent chunk cannot overtake fill
data that is already in a socket buffer. While a guest is still reading the chunks of the boot
trace, the fill is throttled, because compressing and verifying the fill's data would take CPU time
from the boot.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from blixard.images.formats.bitmap import Bitmap
from blixard.images.swarm.pieces import PieceLayout
from blixard.images.swarm.planner import NeighbourState
from blixard.images.swarm.trace_sharing import TraceSharing

AWAITED_CHUNKS_MAX = 256
"""Requests for blocked reads are sent only while fewer than this many chunks are outstanding."""
PREFETCH_CHUNKS_MAX = 16
"""The limit on outstanding chunks when requesting read-ahead or the boot trace.

The limit is low, because a guest's read may have to wait behind these chunks.
"""
TRACE_LOOKAHEAD_CHUNKS = 256
"""How many chunks of the boot trace this node may skip to find a chunk to request.

A chunk is skipped, for example, if another node is expected to fetch it.
"""
READ_AHEAD_CHUNKS_MIN = 2
READ_AHEAD_CHUNKS_MAX = 32
"""Read-ahead grows with the length of a sequential read, up to this many chunks."""
SILENT_SECONDS = 1.5
"""After this long without an answer from a neighbour, awaited chunks are requested elsewhere."""
FILL_PAUSE_SECONDS = 2.0
"""The fill pauses for this long after a guest has last needed a missing chunk."""
BOOTED_FRACTION = 0.9
BOOT_IDLE_SECONDS = 20.0
"""A boot counts as finished once the guest has read no new chunk of the trace for this long.

A boot also counts as finished once the guest has read `BOOTED_FRACTION` of the trace.
"""
TRICKLE_SECONDS = 2.0
"""During a boot, the fill still requests pieces at this interval, so that it shows progress."""
FILL_PRIORITY_SECONDS = 120.0
"""Guest reads have priority over the fill only for this long after the first read.

Without the limit, a guest could starve the fill.
"""


class ChunkRequest(NamedTuple):
    """A request to `node` for the chunks of one piece that the bit mask `chunks` selects."""

    node: str
    piece: int
    chunks: int


class DemandPlanner:
    """Schedules the chunk requests for one image. Times are seconds on a monotonic clock.

    :param is_present: returns whether a chunk has arrived.
    """

    def __init__(
        self,
        layout: PieceLayout,
        sharing: TraceSharing,
        is_present: Callable[[int], bool],
        now: float,
    ) -> None:
        self._sharing = sharing
        self._layout = layout
        self._is_present = is_present
        self._read = Bitmap(layout.chunk_count)
        self._awaited: dict[int, None] = {}  # an ordered set
        self._read_ahead: deque[int] = deque(maxlen=4 * READ_AHEAD_CHUNKS_MAX)
        self._trace: deque[int] = deque()
        self._traced: set[int] = set()
        self._outstanding: dict[str, set[int]] = {}
        self._answered_at: dict[str, float] = {}
        self._needed_at = self._boot_read_at = self._filled_at = -math.inf
        self._boot_read_count = 0
        self._priority_ends_at = now + FILL_PRIORITY_SECONDS

    def prefetch(self, chunks: Iterable[int]) -> None:
        """Queue the chunks of a boot trace. Chunks outside the image are ignored."""
        self._trace.extend(chunk for chunk in chunks if 0 <= chunk < self._layout.chunk_count)
        self._traced.update(self._trace)

    def record_read(self, chunks: range, now: float) -> bool:
        """Record that a guest reads these chunks. Return whether any chunk is newly needed."""
        missing = [chunk for chunk in chunks if not self._is_present(chunk)]
        if missing:
            self._awaited.update(dict.fromkeys(missing))
            self._needed_at = now
        if traced := sum(chunk in self._traced and chunk not in self._read for chunk in chunks):
            self._boot_read_count += traced
            self._boot_read_at = now
        is_repeated = chunks.stop - 1 in self._read
        self._read.add_all(chunks)
        if is_repeated:
            return bool(missing)  # an earlier read has queued the read-ahead
        before = range(max(0, chunks.start - READ_AHEAD_CHUNKS_MAX), chunks.start)
        unread = self._read.mask(before) ^ (1 << len(before)) - 1
        sequential = len(before) - unread.bit_length()
        count = max(sequential, READ_AHEAD_CHUNKS_MIN if missing else 0)
        following = range(chunks.stop, min(chunks.stop + count, self._layout.chunk_count))
        ahead = [chunk for chunk in following if not self._is_present(chunk)]
        self._read_ahead.extendleft(reversed(ahead))
        return bool(missing or ahead)

    def record_answer(self, node: str, now: float) -> None:
        """Record that a neighbour has sent data."""
        self._answered_at[node] = now

    def leave(self, node: str) -> None:
        """Forget the requests to a neighbour whose link has ended."""
        self._trace.extendleft(sorted(self._outstanding.pop(node, ()), reverse=True))

    def record_fill(self, now: float) -> None:
        """Record that the fill has requested pieces."""
        self._filled_at = now

    def pauses_fill(self, now: float) -> bool:
        """Return whether no pieces should be requested now."""
        is_booting = (
            self._boot_read_count < BOOTED_FRACTION * len(self._traced)
            and now < self._boot_read_at + BOOT_IDLE_SECONDS
        )
        return now < self._priority_ends_at and (
            now < self._needed_at + FILL_PAUSE_SECONDS
            or (is_booting and now < self._filled_at + TRICKLE_SECONDS)
        )

    def next_requests(
        self, neighbours: Mapping[str, NeighbourState], now: float
    ) -> list[ChunkRequest]:
        """Return the requests to send now, in order, and record them as sent."""
        self._forget_arrived(now)
        silent = {
            node
            for node, chunks in self._outstanding.items()
            if chunks and now - self._answered_at[node] > SILENT_SECONDS
        }
        expected = {
            chunk
            for node, chunks in self._outstanding.items()
            if node not in silent
            for chunk in chunks
        }
        masks: dict[tuple[str, int], int] = {}

        def request(chunk: int, *, is_awaited: bool) -> bool:
            piece, position = divmod(chunk, self._layout.chunks_per_piece)
            is_deferred = (
                not is_awaited and chunk in self._traced and self._sharing.defers(chunk, now)
            )
            node = self._choose_source(chunk, neighbours, silent, spare_holders=is_deferred)
            if node is None or (node in silent and not is_awaited):
                return False
            outstanding = self._outstanding.setdefault(node, set())
            if not outstanding:
                self._answered_at[node] = now
            outstanding.add(chunk)
            expected.add(chunk)
            masks[node, piece] = masks.get((node, piece), 0) | 1 << position
            return True

        for chunk in self._awaited:
            if len(expected) >= AWAITED_CHUNKS_MAX:
                break
            if chunk not in expected:
                request(chunk, is_awaited=True)
        # Wait until at most half of `PREFETCH_CHUNKS_MAX` chunks are outstanding. One request can
        # then cover several chunks of a piece, which costs less CPU time.
        queues = (self._read_ahead, self._trace) if len(expected) <= PREFETCH_CHUNKS_MAX / 2 else ()
        for queue in queues:
            skipped: list[int] = []
            while (
                queue
                and len(expected) < PREFETCH_CHUNKS_MAX
                and len(skipped) < TRACE_LOOKAHEAD_CHUNKS
            ):
                chunk = queue.popleft()
                is_settled = chunk in expected or self._is_present(chunk)
                if not is_settled and not request(chunk, is_awaited=False):
                    skipped.append(chunk)
            queue.extendleft(reversed(skipped))
        return [ChunkRequest(*key, chunks) for key, chunks in masks.items()]

    def _forget_arrived(self, now: float) -> None:
        for chunks in self._outstanding.values():
            if arrived := set(filter(self._is_present, chunks)):
                chunks.difference_update(arrived)
                self._needed_at = now
        for chunk in list(filter(self._is_present, self._awaited)):
            del self._awaited[chunk]

    def _choose_source(
        self,
        chunk: int,
        neighbours: Mapping[str, NeighbourState],
        silent: set[str],
        *,
        spare_holders: bool,
    ) -> str | None:
        """Return the best neighbour that has a chunk and has not been asked for it, or None."""
        piece = chunk // self._layout.chunks_per_piece
        # A neighbour with the complete image may announce only a few of its pieces
        # ("super-seeding"), but still serves any piece on request.
        candidates = [
            node
            for node, neighbour in neighbours.items()
            if not (spare_holders and (neighbour.is_holder or neighbour.is_distant))
            and (
                neighbour.is_super_seeding
                or neighbour.available_pieces >> piece & 1
                or self._sharing.has(node, chunk)
            )
            and chunk not in self._outstanding.get(node, ())
        ]
        return min(
            candidates,
            key=lambda node: (
                node in silent or neighbours[node].is_unresponsive,
                neighbours[node].is_distant,
                len(self._outstanding.get(node, ())),
                neighbours[node].is_holder,  # nodes with the complete image are the bottleneck
            ),
            default=None,
        )
