"""Lets guests read an incoming image, and sends the requests for the chunks that they need.

The background transfer fetches the image in pieces (runs of chunks). A neighbour is a peer that
this node fetches from. A boot trace lists the chunks that a guest reads while it boots, in order.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Mapping

from blixard.images.swarm.demand import DemandPlanner
from blixard.images.swarm.intake import PieceReceiver
from blixard.images.swarm.neighbour import NeighbourLink
from blixard.images.swarm.planner import RequestPlanner
from blixard.images.swarm.trace_sharing import TraceSharing
from blixard.model.replicated.boot_traces import ChunkRuns


class OnDemand:
    """The part of one fetch that serves reads. Blocking and thread-safe.

    `planner` may be used only while holding `changed`.

    :param changed: the fetch's condition variable, which guards `fill`, `sharing` and `links`.
    :param fill: the planner of the background transfer, which knows the pieces that each neighbour
        has.
    :param links: the fetch's links, by neighbour.
    """

    def __init__(
        self,
        changed: threading.Condition,
        intake: PieceReceiver,
        fill: RequestPlanner,
        sharing: TraceSharing,
        links: Mapping[str, NeighbourLink],
    ) -> None:
        self.planner = DemandPlanner(
            intake.shared.pieces, sharing, intake.incoming.has, time.monotonic()
        )
        self._changed = changed
        self._intake = intake
        self._fill = fill
        self._links = links
        self._ended = False

    def prefetch(self, trace: ChunkRuns) -> None:
        """Fetch the chunks of a boot trace, in order, before the rest of the image."""
        with self._changed:
            for first, count in trace:
                self.planner.prefetch(range(first, first + count))
        self.send_requests()

    def read(self, offset: int, length: int, seconds: float) -> bytes | None:
        """Return a range of verified data; None after `seconds`, or if the fetch has ended.

        :raises OSError: on a disk error.
        """
        shared, chunk_bytes = self._intake.shared, self._intake.manifest.chunk_bytes
        chunks = range(offset // chunk_bytes, (offset + length - 1) // chunk_bytes + 1)

        def is_present() -> bool:
            return not self._intake.incoming.missing_mask(chunks)

        with self._changed:
            needs_chunks = self.planner.record_read(chunks, time.monotonic())
        if needs_chunks:
            self.send_requests()
        with self._changed:
            self._changed.wait_for(lambda: self._ended or is_present(), seconds)
        if not is_present() or not shared.acquire():
            return None
        try:
            data = os.pread(shared.fileno(), length, offset)
        finally:
            shared.release()
        if len(data) < length:
            raise OSError(f"image {self._intake.manifest.sha256} was truncated")
        return data

    def on_data(self, node: str, piece: int, chunks: int) -> None:
        """Pass a neighbour's verified and written chunks on to the waiting reads and to peers."""
        with self._changed:
            now = time.monotonic()
            self.planner.record_answer(node, now)
            # Announce single chunks to peers only if they may have been fetched for a guest: either
            # the background transfer is paused, or the piece is still incomplete. The complete
            # pieces of the background transfer are announced separately.
            if self.planner.pauses_fill(now) or self._intake.missing_chunks(piece):
                self._intake.shared.add_chunks(piece, chunks)
            self._changed.notify_all()

    def send_requests(self) -> None:
        """Send the requests that are due."""
        with self._changed:
            batches: dict[NeighbourLink, list[tuple[int, int]]] = {}
            for request in self.planner.next_requests(self._fill.neighbours, time.monotonic()):
                batch = batches.setdefault(self._links[request.node], [])
                batch.append((request.piece, request.chunks))
        for link, batch in batches.items():
            link.request(tuple(batch), is_urgent=True)

    def end(self) -> None:
        """End the waiting reads, because the fetch has ended."""
        with self._changed:
            self._ended = True
            self._changed.notify_all()
