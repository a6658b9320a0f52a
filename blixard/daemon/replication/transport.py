"""Connects a VM's node to a replica node: a request on a peer stream, then data in a tunnel."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import asynccontextmanager

import msgspec

from blixard.daemon.migration.tunnels import MigrationTunnels
from blixard.dataplane.tunnel.names import OF_COPY
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.tunnel import TunnelOffer
from blixard.reconcile.replication.ports import Admit
from blixard.state.cluster import ClusterState
from blixard.transport.lines import STANDBY, Lines
from blixard.transport.unreachable import Unreachable

ANSWER_SECONDS = 10.0


class _Wanted(msgspec.Struct, frozen=True, array_like=True):
    uuid: str
    epoch: int


class TunnelWays:
    """Implements `blixard.reconcile.replication.ports.StandbyWays`."""

    def __init__(
        self, lines: Lines, tunnels: MigrationTunnels, state: Callable[[], ClusterState]
    ) -> None:
        self._lines = lines
        self._tunnels = tunnels
        self._state = state
        self._admit: Admit | None = None

    def serve(self, admit: Admit) -> None:
        """As StandbyWays.serve."""
        self._admit = admit

    @asynccontextmanager
    async def connect(self, holder: str, uuid: str, epoch: int) -> AsyncIterator[socket.socket]:
        """As StandbyWays.connect."""
        offer = await self._ask(holder, _Wanted(uuid, epoch))
        local_end, tunnel_end = _pair()
        with local_end:
            with tunnel_end:
                tunnel = await self._tunnels.open_one(offer, tunnel_end)
            try:
                yield local_end
            finally:
                await tunnel.leave()

    async def answer(
        self, number: int, frames: AsyncIterator[bytes]
    ) -> AsyncGenerator[bytes, None]:
        """Reply to a peer's replication request; implements `blixard.transport.lines.Answers`."""
        first, member = await anext(frames, None), self._state().member_of(number)
        if first is None:
            return  # the peer disconnected
        if member is None:
            raise BlixardError(
                Code.PERMISSION_DENIED, "only nodes of the cluster can send replicas"
            )
        if self._admit is None:
            raise BlixardError(
                Code.UNAVAILABLE, "the replica node is not ready yet", retry_after=1.0
            )
        try:
            wanted = msgspec.msgpack.decode(first, type=_Wanted)
        except (msgspec.DecodeError, UnicodeError) as error:
            raise invalid("vm", f"{member.name} sent an invalid request: {error}") from error
        serve = await self._admit(member.name, wanted.uuid, wanted.epoch)

        async def reach(stream: str) -> socket.socket:
            local_end, tunnel_end = _pair()
            serve(local_end)
            return tunnel_end

        offer = await self._tunnels.admit_to(member.name, OF_COPY + wanted.uuid, reach)
        yield msgspec.msgpack.encode(offer)

    async def _ask(self, holder: str, wanted: _Wanted) -> TunnelOffer:
        if (member := self._state().members.get(holder)) is None:
            raise BlixardError(Code.UNAVAILABLE, f"{holder} is not a member of the cluster")
        line = self._lines.open(member.id, STANDBY)
        try:
            async with asyncio.timeout(ANSWER_SECONDS):
                await line.accepted()
                await line.write(msgspec.msgpack.encode(wanted))
                offer = msgspec.msgpack.decode(await line.read(), type=TunnelOffer)
        except TimeoutError as error:
            raise BlixardError(Code.UNAVAILABLE, f"{holder} is unreachable") from error
        except (msgspec.DecodeError, UnicodeError) as error:
            why = f"{holder} sent an invalid reply: {error}"
            raise BlixardError(Code.UNAVAILABLE, why) from error
        except Unreachable as error:
            self._lines.revive(member.id, STANDBY)
            raise BlixardError(Code.UNAVAILABLE, f"{holder} is unreachable") from error
        finally:
            line.close()
        return msgspec.structs.replace(offer, node=holder)


def _pair() -> tuple[socket.socket, socket.socket]:
    try:
        return socket.socketpair()
    except OSError as error:
        raise BlixardError(Code.UNAVAILABLE, f"cannot create a socket: {error.strerror}") from error
