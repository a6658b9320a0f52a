"""Implements the source end of a tunnel, which forwards local connections to the target."""

from __future__ import annotations

import queue
import socket
import threading
from collections.abc import Callable, Sequence

from blixard.dataplane.channel.link import SocketLink
from blixard.dataplane.channel.opening import OPENING_SECONDS, NoWay
from blixard.dataplane.channel.ports import LinkBroken
from blixard.dataplane.tunnel import names
from blixard.dataplane.tunnel.carrying import Count, carry
from blixard.dataplane.tunnel.tunnel import Tunnel, in_thread

Dial = Callable[[str, bytes], SocketLink]
"""Opens a data channel to the target, given the subject and ticket. Raises NoWay or LinkBroken."""


class Source:
    """Accepts local connections and forwards each over its own data channel.

    :param listening: one listening socket for each of `names.STREAMS`, in that order, or a single
        connected socket, which is forwarded as the first stream.
    """

    def __init__(
        self, tunnel: Tunnel, listening: Sequence[socket.socket], dial: Dial, count: Count
    ) -> None:
        self._tunnel = tunnel
        self._listening = listening
        self._dial = dial
        self._count = count
        self._key = b""
        self._tickets = {stream: queue.SimpleQueue[bytes]() for stream in names.STREAMS}

    def open(self, operation: str, ticket: bytes) -> None:
        """Open the heartbeat channel to the target and start forwarding.

        :raises NoWay: if the target is unreachable.
        :raises LinkBroken: if the target refuses the tunnel.
        """
        self._key = ticket
        pulse = self._dial(names.of_tunnel(operation), ticket)
        in_thread("tunnel", self._tunnel.live, pulse, self._said)
        self._tunnel.met()
        if len(self._listening) == 1:
            in_thread("connected", self._carry, names.STREAMS[0], self._listening[0])
            return
        for stream, listening in zip(names.STREAMS, self._listening, strict=True):
            in_thread(stream, self._accept, stream, listening)

    def _said(self, stream: str, more: bytes) -> None:
        if stream in self._tickets:
            self._tickets[stream].put(more)

    def _accept(self, stream: str, listening: socket.socket) -> None:
        with self._tunnel.holds(listening):
            while not self._tunnel.is_over:
                try:
                    local, _ = listening.accept()
                except OSError as error:
                    self._tunnel.end(f"the tunnel can no longer accept local connections: {error}")
                    return
                threading.Thread(
                    target=self._carry, args=(stream, local), name=stream, daemon=True
                ).start()

    def _carry(self, stream: str, local: socket.socket) -> None:
        with self._tunnel.holds(local):
            self._tunnel.say(stream)
            try:
                ticket = self._tickets[stream].get(timeout=OPENING_SECONDS)
                lane = self._dial(names.of_stream(self._key, stream), ticket)
            except queue.Empty:
                self._tunnel.end(
                    f"{self._tunnel.peer} did not admit a connection for the {stream} stream"
                )
            except (NoWay, LinkBroken) as error:
                self._tunnel.end(f"cannot open a connection for the {stream} stream: {error}")
            else:
                lane.be_patient()
                with self._tunnel.holds(lane):
                    carry(local, lane, self._count)
