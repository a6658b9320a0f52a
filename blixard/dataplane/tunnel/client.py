"""Controls the tunnel process from blixardd.

The tunnel process is a helper process that forwards local Unix sockets to another node over TLS. A
tunnel has one named *stream* for each socket that it forwards. The tunnel's TLS connections are
called data channels. A ticket is a one-time credential for opening a data channel.
"""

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
from blixard.dataplane.sidecar.messages import Answer, Message
from blixard.dataplane.sidecar.process import Sidecar, SidecarKind
from blixard.dataplane.sidecar.supervisor import Supervisor
from blixard.dataplane.tunnel import messages as m
from blixard.dataplane.tunnel import subjects
from blixard.model.errors import BlixardError, Code
from blixard.model.formats.tunnel_offer import TunnelOffer

TUNNEL_SIDECAR = SidecarKind("blixard.dataplane.tunnel", "the tunnel process", m.daemon_decoder)
TunnelProcess = Sidecar[m.ToDaemon]
AnswerT = TypeVar("AnswerT", bound=Answer)

_FIREWALL_HINT = (
    ": allow connections from this node to that port on the target node, or choose another port "
    "with migration.bind_address"
)
_log = structlog.get_logger(__name__)

StreamConnector = Callable[[str], Awaitable[socket.socket]]
"""Given a name from `subjects.STREAMS`, connects to the local socket that receives that stream.

Raises BlixardError on failure.
"""


async def start(begin: m.Begin, listen_socket: socket.socket) -> TunnelProcess:
    """Start the tunnel process with `begin` as its first message. Raises OSError on failure."""
    return await process.start(TUNNEL_SIDECAR, begin, listen_socket)


class Observer(Protocol):
    """Receives events for metrics."""

    def on_bytes_forwarded(self, sent: int, received: int) -> None:
        """Count the bytes that were sent to and received from other nodes since the last call."""

    def on_channel_refused(self, reason: str) -> None:
        """Count an incoming data channel that was refused, for example for an expired ticket."""


def _do_nothing() -> None:
    pass


class TunnelEnd:
    """The daemon's handle to one end of a tunnel.

    Implements `blixard.hypervisor.contract.tunnels.Tunnel`.

    `connect_stream` is set only on the target, the node that accepts the tunnel. `on_end` is called
    when the tunnel ends, before any caller of `wait_ended` resumes.
    """

    def __init__(self, process: TunnelProcess, number: int, peer: str, operation: str) -> None:
        self.process = process
        self.number = number
        self.peer = peer
        self.operation = operation
        self.connect_stream: StreamConnector | None = None
        self.on_end: Callable[[], None] = _do_nothing
        self._end_reason: asyncio.Future[str] = asyncio.get_running_loop().create_future()

    async def wait_ended(self) -> str:
        """Wait for the tunnel to end and return the reason."""
        return await asyncio.shield(self._end_reason)

    async def close(self) -> None:
        """Close the tunnel and wait for it to end."""
        await self.request_close()
        await self.wait_ended()

    async def request_close(self, reason: str = "the tunnel was closed") -> None:
        """Ask the tunnel process to close the tunnel, without waiting."""
        with suppress(ConnectionError):  # the process has exited, which closed the tunnel
            await self.process.send(m.Close(tunnel=self.number, why=reason))

    def mark_ended(self, reason: str) -> None:
        """Record that the tunnel has ended."""
        self.on_end()
        self._end_reason.set_result(reason)


class TunnelManager:
    """Manages this node's tunnels in a process that is started on first use.

    :param start_process: starts the tunnel process; raises BlixardError if that fails.
    :param on_failure: receives unexpected exceptions from background tasks.
    """

    def __init__(
        self,
        start_process: Callable[[], Awaitable[TunnelProcess]],
        *,
        observer: Observer,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._observer = observer
        self._on_failure = on_failure
        self._tunnel_ids = itertools.count()
        self._ends: dict[int, TunnelEnd] = {}
        self.supervisor = Supervisor(
            TUNNEL_SIDECAR,
            start_process,
            on_message=self._on_message,
            on_exit=self._on_exit,
            on_failure=on_failure,
        )

    async def admit(
        self, peer: Peer, operation: str, connect_stream: StreamConnector
    ) -> tuple[int, bytes]:
        """Allow a peer to open one tunnel; return the port and the ticket.

        :raises BlixardError: UNAVAILABLE if the process cannot be started or has exited.
        """
        process = await self.supervisor.ensure_running()
        for existing in tuple(self._ends.values()):
            if existing.operation == operation and existing.connect_stream is not None:
                await existing.request_close("a new attempt replaced the tunnel")
        end = self._new_end(process, peer, operation)
        end.connect_stream = connect_stream
        answer = await self._request(
            end,
            lambda call: m.Admit(call=call, tunnel=end.number, peer=peer, operation=operation),
            m.Admitted,
        )
        return process.port, answer.ticket

    def admitted_end(self, operation: str) -> TunnelEnd:
        """Return the tunnel end from the latest call of `admit` for this operation.

        :raises BlixardError: UNAVAILABLE if that tunnel has already ended.
        """
        for end in reversed(self._ends.values()):
            if end.operation == operation and end.connect_stream is not None:
                return end
        raise BlixardError(Code.UNAVAILABLE, "the tunnel is closed")

    async def open(
        self,
        peer: Peer,
        host: str,
        offer: TunnelOffer,
        listen_sockets: Sequence[socket.socket],
        *,
        on_end: Callable[[], None],
    ) -> TunnelEnd:
        """Open a tunnel that forwards the connections made to `listen_sockets`.

        :param host: the IP address to connect to.
        :param listen_sockets: one listening socket for each of `subjects.STREAMS`, in that order,
            or a single connected socket if only that connection is to be forwarded. The tunnel
            process gets duplicates of the descriptors; the caller closes its own sockets.
        :param on_end: see `TunnelEnd`. If `open` raises, `on_end` may or may not have been called.
        :raises BlixardError: UNAVAILABLE if the peer is unreachable or refuses the tunnel, or if
            the tunnel process cannot be started or has exited.
        """
        process = await self.supervisor.ensure_running()
        end = self._new_end(process, peer, offer.operation)
        end.on_end = on_end
        opened = await self._request(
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
            listen_sockets,
        )
        if opened.problem:
            raise BlixardError(Code.UNAVAILABLE, opened.problem + _FIREWALL_HINT * opened.no_way)
        return end

    async def close(self) -> None:
        """Close all tunnels and stop the process."""
        await self.supervisor.close()
        for end in tuple(self._ends.values()):
            self._on_ended(end, "the node is stopping")

    def _new_end(self, process: TunnelProcess, peer: Peer, operation: str) -> TunnelEnd:
        end = TunnelEnd(process, next(self._tunnel_ids), peer.name, operation)
        self._ends[end.number] = end
        return end

    async def _request(
        self,
        end: TunnelEnd,
        make_request: Callable[[int], Message],
        expected: type[AnswerT],
        files: Sequence[socket.socket] = (),
    ) -> AnswerT:
        try:
            return await self.supervisor.request(end.process, make_request, expected, files)
        except BaseException:  # includes cancellation of the caller
            end.on_end = _do_nothing
            await end.request_close()
            raise

    def _on_message(self, process: TunnelProcess, message: m.ToDaemon) -> None:
        match message:
            case m.Reach():
                spawn(
                    self._connect_stream(process, message),
                    name="tunnel",
                    on_failure=self._on_failure,
                )
            case m.Ended(tunnel=number, why=why):
                if end := self._ends.get(number):
                    self._on_ended(end, why)
            case m.Carried(sent=sent, received=received):
                self._observer.on_bytes_forwarded(sent, received)
            case m.Refused(why=why):
                self._observer.on_channel_refused(why)

    def _on_exit(self, process: TunnelProcess) -> None:
        for end in tuple(self._ends.values()):
            if end.process is process:
                self._on_ended(end, f"{TUNNEL_SIDECAR.name} exited")

    def _on_ended(self, end: TunnelEnd, reason: str) -> None:
        del self._ends[end.number]
        log = _log.debug if end.operation.startswith(subjects.REPLICATION_PREFIX) else _log.info
        log("tunnel closed", operation=end.operation, node=end.peer, why=reason)
        end.mark_ended(reason)

    async def _connect_stream(self, process: TunnelProcess, request: m.Reach) -> None:
        """Connect to the destination of a stream and pass the socket to the tunnel process."""
        end = self._ends.get(request.tunnel)
        with suppress(ConnectionError):  # the process has ended
            try:
                if end is None or end.connect_stream is None:
                    raise BlixardError(Code.UNAVAILABLE, "the tunnel is closed")
                connection = await end.connect_stream(request.stream)
            except BlixardError as error:
                await process.send(m.Reached(call=request.call, problem=error.message))
            else:
                with connection:
                    await process.send(m.Reached(call=request.call), [connection])
