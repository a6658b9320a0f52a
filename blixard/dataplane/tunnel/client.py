"""Controls the tunnel process from the daemon."""

from __future__ import annotations

import asyncio
import itertools
import socket
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Protocol, TypeVar

import structlog

from blixard.aiokit.tasks import spawn
from blixard.dataplane.channel.identity import Peer
from blixard.dataplane.sidecar import process
from blixard.dataplane.sidecar.keeper import Keeper
from blixard.dataplane.sidecar.messages import Answer, Message
from blixard.dataplane.sidecar.process import Kind, Sidecar
from blixard.dataplane.tunnel import messages as m
from blixard.dataplane.tunnel import names
from blixard.model.errors import BlixardError, Code
from blixard.model.tunnel import TunnelOffer

CARRIER = Kind("blixard.dataplane.tunnel", "the tunnel process", m.to_daemon)
CarrierProcess = Sidecar[m.ToDaemon]
Answered = TypeVar("Answered", bound=Answer)

_REMEDY = (
    ": allow connections from this node to that port on the target node, or choose another port "
    "with migration.bind_address"
)
_log = structlog.get_logger(__name__)

Reach = Callable[[str], Awaitable[socket.socket]]
"""Connects to the local destination of a stream in `names.STREAMS`. Raises BlixardError."""


async def start(begin: m.Begin, listening: socket.socket) -> CarrierProcess:
    """Start the tunnel process; see `blixard.dataplane.sidecar.process.start`."""
    return await process.start(CARRIER, begin, listening)


class Observer(Protocol):
    """Receives events for metrics."""

    def carried(self, sent: int, received: int) -> None:
        """Count additional bytes sent to and received from other nodes."""
        ...

    def lane_refused(self, why: str) -> None:
        """Count a refused data channel; see `blixard.dataplane.channel.listener.Listener` for the
        reasons.
        """
        ...


def _nothing() -> None:
    pass


class TunnelEnd:
    """The daemon's handle to one end of a tunnel.

    Implements `blixard.hypervisor.contract.tunnels.Tunnel`.

    On the target, `reach` connects to the destination of a stream. `on_end` is called when the
    tunnel ends, before any caller of `ended` resumes.
    """

    def __init__(self, process: CarrierProcess, number: int, peer: str, operation: str) -> None:
        self.process = process
        self.number = number
        self.peer = peer
        self.operation = operation
        self.reach: Reach | None = None
        self.on_end: Callable[[], None] = _nothing
        self._why: asyncio.Future[str] = asyncio.get_running_loop().create_future()

    async def ended(self) -> str:
        """Wait for the tunnel to end and return the reason."""
        return await asyncio.shield(self._why)

    async def close(self) -> None:
        """Close the tunnel and wait for it to end."""
        await self.leave()
        await self.ended()

    async def leave(self, why: str = "the tunnel was closed") -> None:
        """Ask the tunnel process to close the tunnel, without waiting."""
        with suppress(ConnectionError):  # the process has exited, which closed the tunnel
            await self.process.say(m.Close(tunnel=self.number, why=why))

    def over(self, why: str) -> None:
        """Record that the tunnel has ended."""
        self.on_end()
        self._why.set_result(why)


class Carrier:
    """Manages this node's tunnels in a process that is started on first use.

    :param start_process: starts the tunnel process; raises BlixardError if that fails.
    :param on_failure: receives unexpected exceptions from background tasks.
    """

    def __init__(
        self,
        start_process: Callable[[], Awaitable[CarrierProcess]],
        *,
        observer: Observer,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._observer = observer
        self._on_failure = on_failure
        self._numbers = itertools.count()
        self._ends: dict[int, TunnelEnd] = {}
        self.keeper = Keeper(
            CARRIER, start_process, heard=self._heard, died=self._died, on_failure=on_failure
        )

    async def admit(self, peer: Peer, operation: str, reach: Reach) -> tuple[int, bytes]:
        """Allow a peer to open one tunnel; return the port and the ticket.

        :raises BlixardError: UNAVAILABLE if the process cannot be started or has exited.
        """
        process = await self.keeper.needed()
        for before in tuple(self._ends.values()):
            if before.operation == operation and before.reach is not None:
                await before.leave("a new attempt replaced the tunnel")
        end = self._end(process, peer, operation)
        end.reach = reach
        answer = await self._ask(
            end,
            lambda call: m.Admit(call=call, tunnel=end.number, peer=peer, operation=operation),
            m.Admitted,
        )
        return process.port, answer.ticket

    async def open(
        self,
        peer: Peer,
        host: str,
        offer: TunnelOffer,
        listening: Sequence[socket.socket],
        *,
        on_end: Callable[[], None],
    ) -> TunnelEnd:
        """Open a tunnel that forwards the connections made to the `listening` sockets.

        :param host: the IP address to connect to.
        :param listening: one listening socket for each of `names.STREAMS`, in that order, or a
            single connected socket. The process gets duplicates; the caller closes its own sockets.
        :param on_end: see `TunnelEnd`. If `open` raises, `on_end` may or may not have been called.
        :raises BlixardError: UNAVAILABLE if the peer is unreachable or refuses; also as `admit`.
        """
        process = await self.keeper.needed()
        end = self._end(process, peer, offer.operation)
        end.on_end = on_end
        opened = await self._ask(
            end,
            lambda call: m.Open(
                call=call,
                tunnel=end.number,
                peer=peer,
                operation=offer.operation,
                host=host,
                port=offer.port,
                ticket=offer.ticket,
            ),
            m.Opened,
            listening,
        )
        if opened.problem:
            raise BlixardError(Code.UNAVAILABLE, opened.problem + _REMEDY * opened.no_way)
        return end

    async def close(self) -> None:
        """Close all tunnels and stop the process."""
        await self.keeper.close()
        for end in tuple(self._ends.values()):
            self._over(end, "the node is stopping")

    def _end(self, process: CarrierProcess, peer: Peer, operation: str) -> TunnelEnd:
        end = TunnelEnd(process, next(self._numbers), peer.name, operation)
        self._ends[end.number] = end
        return end

    async def _ask(
        self,
        end: TunnelEnd,
        question: Callable[[int], Message],
        expected: type[Answered],
        files: Sequence[socket.socket] = (),
    ) -> Answered:
        try:
            return await self.keeper.ask(end.process, question, expected, files)
        except BaseException:  # includes cancellation of the caller
            end.on_end = _nothing
            await end.leave()
            raise

    def _heard(self, process: CarrierProcess, message: m.ToDaemon) -> None:
        match message:
            case m.Reach():
                spawn(self._reach(process, message), name="tunnel", on_failure=self._on_failure)
            case m.Ended(tunnel=number, why=why):
                if end := self._ends.get(number):
                    self._over(end, why)
            case m.Carried(sent=sent, received=received):
                self._observer.carried(sent, received)
            case m.Refused(why=why):
                self._observer.lane_refused(why)

    def _died(self, process: CarrierProcess) -> None:
        for end in tuple(self._ends.values()):
            if end.process is process:
                self._over(end, f"{CARRIER.name} exited")

    def _over(self, end: TunnelEnd, why: str) -> None:
        del self._ends[end.number]
        log = _log.debug if end.operation.startswith(names.OF_COPY) else _log.info
        log("tunnel closed", operation=end.operation, node=end.peer, why=why)
        end.over(why)

    async def _reach(self, process: CarrierProcess, asked: m.Reach) -> None:
        """Connect to the destination of a stream and pass the socket to the tunnel process."""
        end = self._ends.get(asked.tunnel)
        with suppress(ConnectionError):  # the process has ended
            try:
                if end is None or end.reach is None:
                    raise BlixardError(Code.UNAVAILABLE, "the tunnel is closed")
                connection = await end.reach(asked.stream)
            except BlixardError as error:
                await process.say(m.Reached(call=asked.call, problem=error.message))
            else:
                with connection:
                    await process.say(m.Reached(call=asked.call), [connection])
