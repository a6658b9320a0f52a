"""A test network in which each member's TCP and UDP transports can be blocked separately.

async with Cluster(root, network=Doors, settings={"transport.mode": "dual"}) as cluster:
    doors = cluster.network
    doors.shut("n2", GRPC)               # as if n2's gRPC listener had died
    doors.udp["n2"].silent = True        # as if the network lost every datagram to n2
    doors.heal()
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Self

from blixard.model.transport import TransportKind
from tests.support.network.partitions import Partitions
from tests.support.network.udp_relay import LinkConditions, UdpRelay


class TransportPartitions(Partitions):
    """Partitions with a UDP relay at each member's address. `cut` and `split` affect only TCP."""

    async def __aenter__(self) -> Self:
        self.udp: dict[str, UdpRelay] = {}
        self._blocked: set[tuple[str, TransportKind]] = set()
        self._callers: dict[str, set[asyncio.StreamWriter]] = {
            name: set() for name in self._targets
        }
        await super().__aenter__()
        for name, target in self._targets.items():
            relay = UdpRelay(target, at=self._addresses[name])
            self.udp[name] = await self._servers.enter_async_context(relay)
        return self

    def block(self, name: str, kind: TransportKind) -> None:
        """Close a member's connections on one transport, and refuse new connections."""
        if (name, kind) in self._blocked:
            return
        self._blocked.add((name, kind))
        if kind is TransportKind.IROH:
            self.udp[name].close()
        else:
            for caller in self._callers[name]:
                caller.transport.abort()
            self._callers[name].clear()

    def unblock(self, name: str, kind: TransportKind) -> None:
        """Accept connections on the transport again."""
        if (name, kind) in self._blocked:
            self._blocked.remove((name, kind))
            if kind is TransportKind.IROH:
                self.udp[name].open()

    def heal(self) -> None:
        """Heal all partitions, reopen all transports and clear UDP faults."""
        super().heal()
        for name, kind in tuple(self._blocked):
            self.unblock(name, kind)
        for relay in self.udp.values():
            relay.drop_all, relay.path = False, LinkConditions()

    def _accept_callback(self, target: str) -> Callable[..., None]:
        accept = super()._accept_callback(target)

        def accept_unless_blocked(
            reader: asyncio.StreamReader, writer: asyncio.StreamWriter
        ) -> None:
            if (target, TransportKind.GRPC) in self._blocked:
                writer.transport.abort()
                return
            callers = self._callers[target]
            callers -= {caller for caller in callers if caller.is_closing()}
            callers.add(writer)
            accept(reader, writer)

        return accept_unless_blocked
