"""A UDP relay that injects delay, loss, reordering, a bandwidth limit or a complete outage."""

from __future__ import annotations

import asyncio
import random
import socket
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Self

from blixard.transport.quic.engine.udp import Address, UdpSocket


@dataclass(frozen=True, kw_only=True)
class LinkConditions:
    """The faults applied to datagrams, in both directions.

    :param delay_seconds: the one-way delay.
    :param loss: the fraction that is dropped.
    :param reordered: the fraction that is delayed by another `delay_seconds`.
    :param bytes_per_second: the bandwidth shared by all clients; 0 means no limit.
    :param queue_bytes: the queue size under a bandwidth limit. Excess datagrams are dropped.
    :param max_datagram_bytes: longer datagrams are dropped.
    """

    delay_seconds: float = 0.0
    loss: float = 0.0
    reordered: float = 0.0
    bytes_per_second: float = 0.0
    queue_bytes: int = 256 * 1024
    max_datagram_bytes: int = 65535


class UdpRelay:
    """Relays datagrams between any number of clients and one address.

    :param to: host and port, or only a port on 127.0.0.1.
    :param at: the relay's listen address.
    """

    def __init__(
        self,
        to: int | Address,
        path: LinkConditions | None = None,
        *,
        seed: int = 1,
        at: Address = ("127.0.0.1", 0),
    ) -> None:
        self._target = ("127.0.0.1", to) if isinstance(to, int) else to
        self._bind_address = at
        self.path = path or LinkConditions()
        self._random = random.Random(seed)
        self._loop = asyncio.get_running_loop()
        self._clients: dict[Address, UdpSocket] = {}
        self._free_at = {True: 0.0, False: 0.0}
        self.drop_all = False
        self.passed = 0
        self._front: UdpSocket

    async def __aenter__(self) -> Self:
        self.open()
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def open(self) -> None:
        """Listen."""
        self._front = UdpSocket(
            _bind(self._bind_address), on_datagrams=self._from_client, on_burst_end=_no_op
        )
        self.port: int = self._front.address[1]

    def close(self) -> None:
        """Close the socket, so that senders get a port unreachable error."""
        if not self._front.closed:
            self._front.close()
        self.move()

    def move(self) -> None:
        """Change every client's source address as the server sees it, like a NAT rebinding."""
        for behind in self._clients.values():
            behind.close()
        self._clients.clear()

    def _from_client(self, burst: Sequence[bytes], client: Address) -> None:
        behind = self._clients.get(client)
        if behind is None:
            behind = self._clients[client] = UdpSocket(
                _bind(("127.0.0.1", 0)),
                on_datagrams=lambda back, _: self._forward(back, self._front, client, True),
                on_burst_end=_no_op,
            )
        self._forward(burst, behind, self._target, False)

    def _forward(
        self, burst: Sequence[bytes], sender: UdpSocket, to: Address, is_reply: bool
    ) -> None:
        if self.drop_all:
            return
        path, now = self.path, self._loop.time()
        kept, late = [], []
        for datagram in burst:
            if len(datagram) > path.max_datagram_bytes:
                continue
            if path.loss and self._random.random() < path.loss:
                continue
            if path.bytes_per_second:
                free_at = max(self._free_at[is_reply], now)
                if (free_at - now) * path.bytes_per_second > path.queue_bytes:
                    continue
                self._free_at[is_reply] = free_at + len(datagram) / path.bytes_per_second
            chosen = late if path.reordered and self._random.random() < path.reordered else kept
            chosen.append((datagram, to))
        self.passed += len(kept) + len(late)
        wait = path.delay_seconds + max(0.0, self._free_at[is_reply] - now)
        for some, seconds in ((kept, wait), (late, wait + path.delay_seconds)):
            if some and seconds:
                self._loop.call_later(seconds, _send, sender, some)
            elif some:
                sender.send(some)


def _send(sender: UdpSocket, datagrams: list[tuple[bytes, Address]]) -> None:
    if not sender.closed:
        sender.send(datagrams)


def _no_op() -> None:
    pass


def _bind(at: Address) -> socket.socket:
    bound = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    bound.bind(at)
    return bound
