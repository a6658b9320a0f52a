"""How a VM's node reaches the holder of a copy: it asks over a line, and sends through a tunnel."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import asynccontextmanager

import msgspec

from blixard.daemon.migration_tunnels import MigrationTunnels
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.tunnel import TunnelOffer
from blixard.reconcile.standby_ports import Admit
from blixard.state.cluster import ClusterState
from blixard.transport.lines import STANDBY, Lines
from blixard.transport.unreachable import Unreachable
from blixard.tunnels.names import OF_COPY

ANSWER_SECONDS = 10.0


class _Wanted(msgspec.Struct, frozen=True, array_like=True):
    uuid: str
    epoch: int


class TunnelWays:
    """Implements reconcile.standby_ports.StandbyWays."""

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
        ours, theirs = _pair()
        with ours:
            with theirs:
                tunnel = await self._tunnels.open_one(offer, theirs)
            try:
                yield ours
            finally:
                await tunnel.leave()

    async def answer(
        self, number: int, frames: AsyncIterator[bytes]
    ) -> AsyncGenerator[bytes, None]:
        """What a member is answered that wants to send: transport.lines.Answers."""
        first, member = await anext(frames, None), self._state().member_of(number)
        if first is None:
            return  # it has gone away
        if member is None:
            raise BlixardError(Code.PERMISSION_DENIED, "only members send copies")
        if self._admit is None:
            raise BlixardError(Code.UNAVAILABLE, "it does not serve yet", retry_after=1.0)
        try:
            wanted = msgspec.msgpack.decode(first, type=_Wanted)
        except (msgspec.DecodeError, UnicodeError) as error:
            raise invalid("vm", f"{member.name} asked what makes no sense: {error}") from error
        serve = await self._admit(member.name, wanted.uuid, wanted.epoch)

        async def reach(stream: str) -> socket.socket:
            ours, theirs = _pair()
            serve(ours)
            return theirs

        offer = await self._tunnels.admit_to(member.name, OF_COPY + wanted.uuid, reach)
        yield msgspec.msgpack.encode(offer)

    async def _ask(self, holder: str, wanted: _Wanted) -> TunnelOffer:
        if (member := self._state().members.get(holder)) is None:
            raise BlixardError(Code.UNAVAILABLE, f"{holder} is no member of the cluster now")
        line = self._lines.open(member.id, STANDBY)
        try:
            async with asyncio.timeout(ANSWER_SECONDS):
                await line.accepted()
                await line.write(msgspec.msgpack.encode(wanted))
                offer = msgspec.msgpack.decode(await line.read(), type=TunnelOffer)
        except TimeoutError as error:
            raise BlixardError(Code.UNAVAILABLE, f"{holder} does not answer") from error
        except (msgspec.DecodeError, UnicodeError) as error:
            why = f"{holder} answered what makes no sense: {error}"
            raise BlixardError(Code.UNAVAILABLE, why) from error
        except Unreachable as error:
            self._lines.revive(member.id, STANDBY)
            raise BlixardError(Code.UNAVAILABLE, f"{holder} does not answer") from error
        finally:
            line.close()
        return msgspec.structs.replace(offer, node=holder)


def _pair() -> tuple[socket.socket, socket.socket]:
    try:
        return socket.socketpair()
    except OSError as error:
        raise BlixardError(Code.UNAVAILABLE, f"cannot make a socket: {error.strerror}") from error
