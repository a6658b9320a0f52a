"""Runs the heartbeat on one side of a tunnel, and cuts all connections when the tunnel ends."""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from blixard.dataplane.channel.link import SocketLink
from blixard.dataplane.channel.ports import LinkBrokenError
from blixard.dataplane.tunnel.forwarding import shut_down

_MISSED_HEARTBEATS_MAX = 6
"""The number of missed heartbeats after which a peer is considered dead."""
_CLOSE_TIMEOUT_SECONDS = 1.0
_END_MESSAGE = b"end"
_REASON_CHARACTERS_MAX = 300


class Tunnel:
    """One end of a tunnel. Connections registered with `track` are cut when the tunnel ends.

    :param peer: the node at the other end.
    :param timeout_seconds: the peer is considered dead if it sends nothing for this long.
    :param on_end: called once with the reason, after the local sockets have been cut.
    """

    def __init__(self, peer: str, timeout_seconds: float, on_end: Callable[[str], None]) -> None:
        self._timeout_seconds = timeout_seconds
        self.peer = peer
        self._on_end = on_end
        self._lock = threading.Lock()
        self._connections: set[socket.socket | SocketLink] = set()
        self._heartbeat: SocketLink | None = None
        self._ended = threading.Event()
        self._first_frame = threading.Event()
        self._last_frame_at = 0.0
        self._end_reason = ""
        self._peer_notified = threading.Event()

    @property
    def has_ended(self) -> bool:
        """Whether the tunnel has ended."""
        return self._ended.is_set()

    def run(self, heartbeat: SocketLink, on_message: Callable[[str, bytes], None]) -> None:
        """Send heartbeats and receive the peer's messages. Blocks until the tunnel ends.

        :param on_message: called with the name and payload of each message; see `send`.
        """
        self._heartbeat, self._last_frame_at = heartbeat, time.monotonic()
        with self.track(heartbeat):
            start_thread("pulse", self._send_heartbeats, heartbeat)
            try:
                while (frame := heartbeat.receive()) is not None:
                    self._last_frame_at = time.monotonic()
                    self._first_frame.set()
                    if frame[0] == _END_MESSAGE:
                        self.end(f"{self.peer}: {printable_reason(frame[1])}")
                    elif frame[0]:
                        on_message(frame[0].decode(errors="replace"), bytes(frame[1]))
                self.end(f"{self.peer} closed the tunnel")
            except LinkBrokenError as error:
                self.end(str(error))
            self._first_frame.set()

    def wait_for_peer(self) -> None:
        """Wait for the peer's first frame.

        :raises LinkBrokenError: if the tunnel has ended.
        """
        if not self._first_frame.wait(self._timeout_seconds):
            self.end(f"{self.peer} did not respond")
        if self.has_ended:
            raise LinkBrokenError(self._end_reason)

    def send(self, message_name: str, payload: bytes = b"") -> None:
        """Send a message name and payload to the peer over the heartbeat channel."""
        assert self._heartbeat is not None, (
            "the heartbeat channel must be running before a message is sent"
        )
        with suppress(LinkBrokenError):  # `run` detects the broken link and ends the tunnel
            self._heartbeat.send(message_name.encode(), payload)

    @contextmanager
    def track(self, *connections: socket.socket | SocketLink) -> Iterator[None]:
        """Track connections for the duration of the block, and close them when the block exits.

        The connections are cut as soon as the tunnel ends, or immediately if it has already ended.
        """
        with self._lock:
            self._connections.update(connections)
        if self.has_ended:
            self._close_connections()
        try:
            yield
        finally:
            with self._lock:
                self._connections.difference_update(connections)
            for connection in connections:
                connection.close()

    def end(self, reason: str) -> None:
        """End the tunnel: cut all local sockets immediately, then close the links to the peer."""
        with self._lock:
            if self.has_ended:
                return
            self._end_reason = reason
            self._ended.set()
        self._close_connections()
        self._on_end(reason)

    def wait_peer_notified(self) -> None:
        """After `end`, wait until the reason has been sent to the peer or a timeout expires."""
        if self._heartbeat is not None:
            self._peer_notified.wait(_CLOSE_TIMEOUT_SECONDS)

    def _close_connections(self) -> None:
        with self._lock:
            connections = tuple(self._connections)
        for connection in connections:
            if isinstance(connection, socket.socket):
                shut_down(connection)
        for connection in connections:
            # Use a thread, because closing blocks if the peer does not read.
            if isinstance(connection, SocketLink):
                start_thread("end", self._close_link, connection)

    def _close_link(self, link: SocketLink) -> None:
        if link is self._heartbeat:
            with suppress(LinkBrokenError):
                link.send(_END_MESSAGE, self._end_reason.encode())
            self._peer_notified.set()
        link.close()

    def _send_heartbeats(self, heartbeat: SocketLink) -> None:
        while time.monotonic() - self._last_frame_at < self._timeout_seconds:
            with suppress(LinkBrokenError):  # `run` detects the broken link too
                heartbeat.send(b"")
            if self._ended.wait(self._timeout_seconds / _MISSED_HEARTBEATS_MAX):
                return
        self.end(f"no heartbeat from {self.peer} for {self._timeout_seconds:g} seconds")


def printable_reason(payload: memoryview) -> str:
    """Convert a peer's reason for ending the tunnel to printable text of limited length."""
    text = bytes(payload[:_REASON_CHARACTERS_MAX]).decode(errors="replace")
    return "".join(character if character.isprintable() else "?" for character in text)


def start_thread(name: str, work: Callable[..., None], *arguments: object) -> None:
    """Run `work` in a daemon thread."""
    threading.Thread(target=work, args=arguments, name=name, daemon=True).start()
