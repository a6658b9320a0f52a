"""Passes reverse data channels from the listener to the threads that wait for them.

A data channel is a direct TLS connection for an image transfer. Normally the fetching node
connects. In a reverse data channel, the serving node connects, because the fetching node cannot
reach the serving node over TCP.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from blixard.dataplane.channel.handshake import HANDSHAKE_SECONDS
from blixard.dataplane.channel.link import SocketLink
from blixard.dataplane.channel.ports import LinkBrokenError


class ReverseChannels:
    """The reverse data channels that this node expects. Thread-safe."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._arrived: dict[tuple[str, str], list[SocketLink]] = {}  # by peer and subject

    @contextmanager
    def expect(self, peer: str, subject: str) -> Iterator[Callable[[], SocketLink]]:
        """Accept a channel during the block, and provide a function that waits for the channel.

        The function raises `LinkBrokenError` on a timeout. If a channel arrives but the function
        has not returned it by the end of the block, the channel is closed.
        """
        links: list[SocketLink] = []

        def wait() -> SocketLink:
            with self._changed:
                if not self._changed.wait_for(lambda: links, HANDSHAKE_SECONDS):
                    raise LinkBrokenError(f"{peer} did not open the data channel")
                return links.pop()

        with self._changed:
            self._arrived[peer, subject] = links
        try:
            yield wait
        finally:
            with self._changed:
                del self._arrived[peer, subject]
            for link in links:
                link.close()

    def deliver(self, link: SocketLink, subject: str) -> bool:
        """Pass on an accepted channel. Return False if no thread expects the channel."""
        with self._changed:
            if (links := self._arrived.get((link.peer, subject))) is None:
                return False
            links.append(link)
            self._changed.notify_all()
            return True
