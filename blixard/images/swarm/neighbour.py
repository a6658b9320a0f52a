"""Sends piece requests to one neighbour."""

from __future__ import annotations

import threading
from contextlib import suppress

from blixard.dataplane.channel.ports import Link, LinkBroken
from blixard.images.swarm import messages as m
from blixard.images.swarm.shared import Shared


class Neighbour:
    """The sending side of the link to a neighbour. Tracks which pieces have been reported.

    Thread-safe. Send errors are ignored, because the receiving thread detects a broken link too.

    :param shared: the local state of the image.
    """

    def __init__(self, link: Link, shared: Shared) -> None:
        self.link = link
        self.wants_news = False
        self._shared = shared
        self._told = 0
        self._sending = threading.Lock()

    def ask(self, pieces: tuple[tuple[int, int], ...]) -> None:
        """Request pieces, and report the newly received pieces if the neighbour needs to know."""
        with self._sending, suppress(LinkBroken):
            got = self._shared.arrived_since(self._told) if self.wants_news else ()
            if pieces or got:
                self._told += len(got)
                self.link.send(m.encode(m.Ask(pieces, got=got)))

    def unask(self, piece: int) -> None:
        """Cancel the request for a piece."""
        with suppress(LinkBroken):
            self.link.send(m.encode(m.Unask((piece,))))
