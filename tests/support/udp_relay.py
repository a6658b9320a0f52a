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
class Path:
    """The faults applied to datagrams, in both directions.

    :param delay_seconds: the one-way delay.
    :param loss: the fraction that is dropped.
    :param reordered: the fraction that is delayed by another `delay_seconds`.
    :param bytes_per_second: the bandwidth shared by all clients; 0 means no limit.
    :param queue_bytes: the queue size under a bandwidth limit. Excess datagrams are dropped.
    :param longest: longer datagrams are dropped.
    """

    delay_seconds: float = 0.0
    loss: float = 0.0
    reordered: float = 0.0
    bytes_per_second: float = 0.0
    queue_bytes: int = 256 * 1024
    longest: int = 65535


class UdpRelay:
    """Relays datagrams between any number of clients and one address.

    :param to: host and port, or only a port on 127.0.0.1.
    :param at: the relay's listen address.
    """

    def __init__(
        self,
        to: int | Address,
        path: Path | None = None,
        *,
        seed: int = 1,
        at: Address = ("127.0.0.1", 0),
    ) -> None:
        self._to = ("127.0.0.1", to) if isinstance(to, int) else to
        self._at = at
        self.path = path or Path()
        self._random = random.Random(seed)
        self._loop = asyncio.get_running_loop()
        self._clients: dict[Address, UdpSocket] = {}
        self._free_at = {True: 0.0, False: 0.0}
        self.silent = False
        self.passed = 0
        self._front: UdpSocket

    async def __aenter__(self) -> Self:
        self.open()
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def open(self) -> None:
        """Listen."""
        self._front = UdpSocket(_bound(self._at), received=self._forth, settled=_nothing)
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

    def _forth(self, burst: Sequence[bytes], client: Address) -> None:
        behind = self._clients.get(client)
        if behind is None:
            behind = self._clients[client] = UdpSocket(
                _bound(("127.0.0.1", 0)),
                received=lambda back, _: self._pass(back, self._front, client, True),
                settled=_nothing,
            )
        self._pass(burst, behind, self._to, False)

    def _pass(self, burst: Sequence[bytes], by: UdpSocket, to: Address, back: bool) -> None:
        if self.silent:
            return
        path, now = self.path, self._loop.time()
        kept, late = [], []
        for datagram in burst:
            if len(datagram) > path.longest:
                continue
            if path.loss and self._random.random() < path.loss:
                continue
            if path.bytes_per_second:
                free_at = max(self._free_at[back], now)
                if (free_at - now) * path.bytes_per_second > path.queue_bytes:
                    continue
                self._free_at[back] = free_at + len(datagram) / path.bytes_per_second
            chosen = late if path.reordered and self._random.random() < path.reordered else kept
            chosen.append((datagram, to))
        self.passed += len(kept) + len(late)
        wait = path.delay_seconds + max(0.0, self._free_at[back] - now)
        for some, seconds in ((kept, wait), (late, wait + path.delay_seconds)):
            if some and seconds:
                self._loop.call_later(seconds, _send, by, some)
            elif some:
                by.send(some)


def _send(by: UdpSocket, datagrams: list[tuple[bytes, Address]]) -> None:
    if not by.closed:
        by.send(datagrams)


def _nothing() -> None:
    pass


def _bound(at: Address) -> socket.socket:
    bound = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    bound.bind(at)
    return bound
