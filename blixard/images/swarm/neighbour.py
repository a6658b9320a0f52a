"""Sends requests for pieces of an image to one neighbour (a peer that this node fetches from)."""

from __future__ import annotations

import threading
from contextlib import suppress

from blixard.dataplane.channel.ports import Link, LinkBrokenError
from blixard.images.swarm import messages as m
from blixard.images.swarm.shared import SharedImage


class NeighbourLink:
    """The sending side of the link to a neighbour.

    If `wants_updates` is set, the neighbour is also told which pieces (runs of chunks) this node
    has received.

    Thread-safe. Send errors are ignored, because the receiving thread detects a broken link too.

    :param shared: the local state of the image.
    """

    def __init__(self, link: Link, shared: SharedImage) -> None:
        self.link = link
        self.wants_updates = False
        self._shared = shared
        self._reported_count = 0
        self._send_lock = threading.Lock()

    def request(self, pieces: tuple[tuple[int, int], ...], *, is_urgent: bool = False) -> None:
        """Request pieces, and report the newly received pieces if `wants_updates` is set."""
        with self._send_lock, suppress(LinkBrokenError):
            received = (
                self._shared.arrived_since(self._reported_count) if self.wants_updates else ()
            )
            if pieces or received:
                self._reported_count += len(received)
                self.link.send(m.encode(m.RequestPieces(pieces, is_urgent, received)))

    def cancel(self, piece: int) -> None:
        """Cancel the request for a piece."""
        with suppress(LinkBrokenError):
            self.link.send(m.encode(m.CancelPieces((piece,))))
