"""Serves an image to one reader over a link. Blocking."""

from __future__ import annotations

import threading
import time
from collections import deque
from contextlib import suppress

from blixard.dataplane.channel.ports import Link, LinkBroken
from blixard.images.swarm import messages as m
from blixard.images.swarm.patches import Patcher
from blixard.images.swarm.pieces import set_of
from blixard.images.swarm.precedence import URGENT, Precedence, rank_of
from blixard.images.swarm.shared import Shared

MOST_ASKED = 10_000
LOOK_SECONDS = 0.5
"""The polling interval for offers that no event signals, such as pieces not relayed in time."""


class Serving:
    """The session with one reader. One thread receives requests and another sends pieces.

    :param reader: a name that is unique among the readers of the image.
    :param precedence: the priority state shared by all readers of this node.
    """

    def __init__(
        self, link: Link, shared: Shared, reader: str, patcher: Patcher, precedence: Precedence
    ) -> None:
        self._precedence = precedence
        self._rank = URGENT
        self._link = link
        self._shared = shared
        self._reader = reader
        self._patcher = patcher
        self._told = 0
        self._introduced = 0
        self._asked: deque[tuple[int, int]] = deque()
        self._urgent: deque[tuple[int, int]] = deque()
        self._changed = threading.Condition()
        self._ended = False

    def run(self, begin: m.Begin) -> None:
        """Serve until the reader closes the link. :raises LinkBroken: if the link breaks."""
        self._rank = rank_of(begin.priority)
        if not self._shared.join(
            self._reader, self._link.peer, begin.place, begin.places, self._wake
        ):
            self._introduce()
            return refuse(self._link, "the peer is already serving its maximum number of nodes")
        answering = threading.Thread(target=self._answer, name=f"serve-{self._link.peer}")
        answering.start()
        try:
            while (frame := self._link.receive()) is not None:
                self._hear(m.from_fetching(frame[0]))
        finally:
            with self._changed:
                self._ended = True
                self._changed.notify()
            self._link.close()
            answering.join()
            self._shared.leave(self._reader)

    def _hear(self, message: m.FromFetching) -> None:
        match message:
            case m.Ask():
                got = set_of(message.got, self._shared.pieces.count)
                self._shared.heard(self._reader, got)
                with self._changed:
                    if len(self._asked) + len(self._urgent) > MOST_ASKED:
                        raise LinkBroken("the peer exceeded the limit of queued requests")
                    (self._urgent if message.urgent else self._asked).extend(message.pieces)
                    self._changed.notify()
            case m.Unask():
                with self._changed:
                    dropped = set(message.pieces)
                    self._asked = deque(
                        request for request in self._asked if request[0] not in dropped
                    )
            case m.Alike():
                self._patcher.heard(message)
            case m.Begin():
                raise LinkBroken("the peer sent Begin twice")

    def _wake(self) -> None:
        with self._changed:
            self._changed.notify()

    def _answer(self) -> None:
        buffer = memoryview(bytearray(self._shared.pieces.bytes))
        try:
            self._link.send(m.encode(m.News(self._news(), partly=self._shared.shows_partly)))
            while not self._ended:
                self._introduce()
                wanted, news = self._next(), self._news()
                if wanted is not None:
                    self._give(*wanted, news, buffer)
                elif news:
                    self._link.send(m.encode(m.News(news)))
        except LinkBroken:
            pass  # the receiving thread detects the broken link too
        except OSError as error:
            refuse(self._link, f"disk error on the peer: {error}")
        finally:
            self._link.close()

    def _introduce(self) -> None:
        """Tell the reader about other readers, which it can fetch from too."""
        if nodes := self._shared.nodes_since(self._introduced):
            self._introduced += len(nodes)
            if others := tuple(node for node in nodes if node != self._link.peer):
                self._link.send(m.encode(m.Readers(others)))

    def _news(self) -> tuple[int, ...]:
        news = self._shared.news(self._reader, self._told)
        self._told += len(news)
        return news

    def _next(self) -> tuple[int, int] | None:
        """Return the next request to serve, or None to let the caller announce new pieces."""
        with self._changed:
            if not self._urgent and not self._asked and not self._ended:
                self._changed.wait(LOOK_SECONDS)
            begun = time.monotonic()
            while self._asked and not self._urgent and not self._ended:
                pause = self._precedence.pause(self._rank, begun, time.monotonic())
                if not pause:
                    break
                self._changed.wait(pause)
            rank, queue = (URGENT, self._urgent) if self._urgent else (self._rank, self._asked)
            if not queue:
                return None
            self._precedence.sends(rank, time.monotonic())
            return queue.popleft()

    def _give(self, piece: int, chunks: int, news: tuple[int, ...], buffer: memoryview) -> None:
        if not self._shared.has(piece) or not 0 < chunks < 1 << self._shared.pieces.per_piece:
            refuse(self._link, f"the peer does not have piece {piece}")
            raise LinkBroken(f"the peer requested piece {piece}, which was not announced")
        length = self._shared.read(piece, chunks, buffer)
        self._patcher.judge(self._link.taken())
        patches = self._patcher.make(piece, chunks, buffer[:length], news)
        message, body = patches or (m.Give(piece, chunks, news), buffer[:length])
        self._link.send(m.encode(message), body)


def refuse(link: Link, reason: str) -> None:
    """Send a reader the reason why it is not served, ignoring a broken link."""
    with suppress(LinkBroken):
        link.send(m.encode(m.Refuse(reason)))
