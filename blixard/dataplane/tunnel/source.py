"""Implements the source end of a tunnel, which forwards local connections to the target.

A *stream* is one of the named sockets that a tunnel forwards. Each local connection is forwarded
over its own TLS connection (data channel). Opening a data channel needs a one-time ticket. The
source requests the tickets over the heartbeat channel, which is the tunnel's control connection.
"""

from __future__ import annotations

import queue
import socket
import threading
from collections.abc import Callable, Sequence

from blixard.dataplane.channel.handshake import HANDSHAKE_SECONDS, PeerUnreachableError
from blixard.dataplane.channel.link import SocketLink
from blixard.dataplane.channel.ports import LinkBrokenError
from blixard.dataplane.tunnel import subjects
from blixard.dataplane.tunnel.forwarding import ByteCounter, forward
from blixard.dataplane.tunnel.tunnel import Tunnel, start_thread

Dial = Callable[[str, bytes], SocketLink]
"""Opens a data channel to the target.

The arguments are the SHA-256 that identifies the channel, and a ticket. Raises PeerUnreachableError
or LinkBrokenError.
"""


class TunnelSource:
    """Accepts local connections and forwards each over its own data channel.

    :param listen_sockets: one listening socket for each of `subjects.STREAMS`, in that order, or a
        single connected socket, which is forwarded as the first stream.
    """

    def __init__(
        self,
        tunnel: Tunnel,
        listen_sockets: Sequence[socket.socket],
        dial: Dial,
        counter: ByteCounter,
    ) -> None:
        self._tunnel = tunnel
        self._listen_sockets = listen_sockets
        self._dial = dial
        self._counter = counter
        self._tunnel_ticket = b""
        self._tickets = {stream: queue.SimpleQueue[bytes]() for stream in subjects.STREAMS}

    def open(self, operation: str, ticket: bytes) -> None:
        """Open the heartbeat channel to the target and start forwarding.

        :raises PeerUnreachableError: if the target is unreachable.
        :raises LinkBrokenError: if the target refuses the tunnel.
        """
        self._tunnel_ticket = ticket
        heartbeat = self._dial(subjects.tunnel_subject(operation), ticket)
        start_thread("tunnel", self._tunnel.run, heartbeat, self._on_message)
        self._tunnel.wait_for_peer()
        if len(self._listen_sockets) == 1:
            start_thread("connected", self._forward, subjects.STREAMS[0], self._listen_sockets[0])
            return
        for stream, listen_socket in zip(subjects.STREAMS, self._listen_sockets, strict=True):
            start_thread(stream, self._accept, stream, listen_socket)

    def _on_message(self, stream: str, payload: bytes) -> None:
        if stream in self._tickets:
            self._tickets[stream].put(payload)

    def _accept(self, stream: str, listen_socket: socket.socket) -> None:
        with self._tunnel.track(listen_socket):
            while not self._tunnel.has_ended:
                try:
                    local, _ = listen_socket.accept()
                except OSError as error:
                    self._tunnel.end(f"the tunnel can no longer accept local connections: {error}")
                    return
                threading.Thread(
                    target=self._forward, args=(stream, local), name=stream, daemon=True
                ).start()

    def _forward(self, stream: str, local: socket.socket) -> None:
        with self._tunnel.track(local):
            self._tunnel.send(stream)
            try:
                ticket = self._tickets[stream].get(timeout=HANDSHAKE_SECONDS)
                channel = self._dial(subjects.stream_subject(self._tunnel_ticket, stream), ticket)
            except queue.Empty:
                self._tunnel.end(
                    f"{self._tunnel.peer} did not admit a connection for the {stream} stream"
                )
            except (PeerUnreachableError, LinkBrokenError) as error:
                self._tunnel.end(f"cannot open a connection for the {stream} stream: {error}")
            else:
                channel.disable_send_timeout()
                if stream == "memory":
                    channel.keep_send_queue_short()
                with self._tunnel.track(channel):
                    forward(local, channel, self._counter)
