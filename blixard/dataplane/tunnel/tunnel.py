"""Runs the heartbeat of a tunnel end and cuts all its connections when the tunnel ends."""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from blixard.dataplane.channel.link import SocketLink
from blixard.dataplane.channel.ports import LinkBroken
from blixard.dataplane.tunnel.carrying import cut

_BEATS = 6
"""The number of missed heartbeats after which a peer is considered dead."""
_GOODBYE_SECONDS = 1.0
_LAST_WORDS = b"end"
_MOST_WORDS = 300


class Tunnel:
    """One end of a tunnel. Connections registered with `holds` are cut when the tunnel ends.

    :param peer: the node at the other end.
    :param silent_seconds: the peer is considered dead if it sends nothing for this long.
    :param ended: called once with the reason, after the local sockets have been cut.
    """

    def __init__(self, peer: str, silent_seconds: float, ended: Callable[[str], None]) -> None:
        self._silent_seconds = silent_seconds
        self.peer = peer
        self._told = ended
        self._lock = threading.Lock()
        self._held: set[socket.socket | SocketLink] = set()
        self._pulse: SocketLink | None = None
        self._over = threading.Event()
        self._heard = threading.Event()
        self._heard_at = 0.0
        self._why = ""
        self._told_peer = threading.Event()

    @property
    def is_over(self) -> bool:
        """Whether the tunnel has ended."""
        return self._over.is_set()

    def live(self, pulse: SocketLink, said: Callable[[str, bytes], None]) -> None:
        """Send heartbeats and receive the peer's messages. Blocks until the tunnel ends.

        :param said: called with the name and payload of each message; see `say`.
        """
        self._pulse, self._heard_at = pulse, time.monotonic()
        with self.holds(pulse):
            in_thread("pulse", self._beat, pulse)
            try:
                while (frame := pulse.receive()) is not None:
                    self._heard_at = time.monotonic()
                    self._heard.set()
                    if frame[0] == _LAST_WORDS:
                        self.end(f"{self.peer}: {words(frame[1])}")
                    elif frame[0]:
                        said(frame[0].decode(errors="replace"), bytes(frame[1]))
                self.end(f"{self.peer} closed the tunnel")
            except LinkBroken as error:
                self.end(str(error))
            self._heard.set()

    def met(self) -> None:
        """Wait for the peer's first frame. :raises LinkBroken: if the tunnel has ended."""
        if not self._heard.wait(self._silent_seconds):
            self.end(f"{self.peer} did not respond")
        if self.is_over:
            raise LinkBroken(self._why)

    def say(self, word: str, more: bytes = b"") -> None:
        """Send a message name and payload to the peer over the heartbeat channel."""
        assert self._pulse is not None, (
            "the heartbeat channel must be running before a message is sent"
        )
        with suppress(LinkBroken):  # `live` detects the broken link and ends the tunnel
            self._pulse.send(word.encode(), more)

    @contextmanager
    def holds(self, *held: socket.socket | SocketLink) -> Iterator[None]:
        """Cut the connections if the tunnel ends or has ended; close them on leaving the block."""
        with self._lock:
            self._held.update(held)
        if self.is_over:
            self._cut()
        try:
            yield
        finally:
            with self._lock:
                self._held.difference_update(held)
            for connection in held:
                connection.close()

    def end(self, why: str) -> None:
        """End the tunnel: cut all local sockets immediately, then close the data channels."""
        with self._lock:
            if self.is_over:
                return
            self._why = why
            self._over.set()
        self._cut()
        self._told(why)

    def bid_farewell(self) -> None:
        """After `end`, wait until the reason has been sent to the peer or a timeout expires."""
        if self._pulse is not None:
            self._told_peer.wait(_GOODBYE_SECONDS)

    def _cut(self) -> None:
        with self._lock:
            held = tuple(self._held)
        for connection in held:
            if isinstance(connection, socket.socket):
                cut(connection)
        for connection in held:
            if isinstance(connection, SocketLink):  # closing blocks if the peer does not read
                in_thread("end", self._leave, connection)

    def _leave(self, link: SocketLink) -> None:
        if link is self._pulse:
            with suppress(LinkBroken):
                link.send(_LAST_WORDS, self._why.encode())
            self._told_peer.set()
        link.close()

    def _beat(self, pulse: SocketLink) -> None:
        while time.monotonic() - self._heard_at < self._silent_seconds:
            with suppress(LinkBroken):  # `live` detects the broken link too
                pulse.send(b"")
            if self._over.wait(self._silent_seconds / _BEATS):
                return
        self.end(f"no heartbeat from {self.peer} for {self._silent_seconds:g} seconds")


def words(said: memoryview) -> str:
    """Return the reason sent by a peer as printable text of limited length."""
    text = bytes(said[:_MOST_WORDS]).decode(errors="replace")
    return "".join(character if character.isprintable() else "?" for character in text)


def in_thread(name: str, work: Callable[..., None], *arguments: object) -> None:
    """Run `work` in a daemon thread."""
    threading.Thread(target=work, args=arguments, name=name, daemon=True).start()
