"""Controls the mover from the daemon: tracks fetch orders and arranges connections to peers.

The mover is the helper process of blixardd that transfers images between nodes. The mover reaches a
peer over a data channel (a direct TLS connection). If that is impossible, the daemons of the two
nodes forward the data. A fetch order is a request to fetch one image.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine
from contextlib import aclosing, suppress
from typing import Any, Protocol

import structlog

from blixard.aiokit.tasks import spawn
from blixard.dataplane.channel.identity import Peer
from blixard.images.mover import messages as m
from blixard.images.mover.order import TrackedFetch
from blixard.images.mover.ports import ImageTransport, ReverseChannel
from blixard.images.mover.process import MoverProcess
from blixard.images.mover.streams import MoverStream
from blixard.images.mover.supervisor import MoverSupervisor
from blixard.images.ports import FetchOrder, StreamOrder
from blixard.model.errors import BlixardError, Code
from blixard.model.transfer import Transfer

RETENTION_SECONDS = 60.0
CRASHES_MAX = 5
"""A transfer fails if the mover dies more than this many times in a row without progress."""
FIRST_PAUSE_SECONDS = 0.1

_log = structlog.get_logger(__name__)


class Observer(Protocol):
    """Receives events for metrics."""

    def on_progress(self, before: Transfer, after: Transfer) -> None:
        """Record a change in the progress of a transfer to this node."""
        ...

    def on_channel_refused(self, reason: str) -> None:
        """Count a refused data channel.

        `blixard.dataplane.channel.listener.Listener` lists the reasons.
        """
        ...


class MoverClient:
    """Implements `blixard.images.ports.ImageMover` with a process that is started on first use.

    The attribute `supervisor` owns the process, and passes peers' requests for images to it.

    :param start: starts the process; raises BlixardError if that fails.
    :param transport: the RPCs to the daemons of other nodes.
    :param on_failure: receives unexpected exceptions from background tasks.
    """

    def __init__(
        self,
        node: str,
        start: Callable[[], Awaitable[MoverProcess]],
        transport: ImageTransport,
        *,
        observer: Observer,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._node = node
        self._transport = transport
        self._observer = observer
        self._on_failure = on_failure
        self._orders: dict[str, TrackedFetch] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self.supervisor = MoverSupervisor(
            start, on_message=self._on_message, on_exit=self._on_exit, on_failure=on_failure
        )

    async def fetch(self, order: FetchOrder) -> AsyncGenerator[Transfer, None]:
        """Fetch an image, or join its running transfer, and yield the progress."""
        tracked = self._orders.get(order.sha256)
        if tracked is None or tracked.result is not None:
            tracked = self._orders[order.sha256] = TrackedFetch(
                order, self._node, time.time_ns() // 10**6
            )
            self._spawn(self._submit(tracked))
        elif order.priority.goes_before(tracked.order.priority):
            await self._restart_with_priority(tracked, order)
        async with aclosing(tracked.follow()) as updates:
            async for update in updates:
                yield update

    def transfers(self) -> tuple[Transfer, ...]:
        """Return the active transfers and those that ended within `RETENTION_SECONDS`."""
        since = time.monotonic() - RETENTION_SECONDS
        for sha256, order in tuple(self._orders.items()):
            if order.result is not None and order.ended_at < since:
                del self._orders[sha256]
        return tuple(order.transfer for order in self._orders.values())

    async def cancel(self, sha256: str) -> None:
        """Cancel the transfer of an image, if any, and wait until it has ended."""
        order = self._orders.get(sha256)
        if order is None or order.result is not None:
            return
        order.is_cancelled, order.is_interrupted = True, False
        if order.mover is None:
            self._finish(order, Code.CONFLICT, "the transfer was cancelled")
            return
        with suppress(ConnectionError):  # `_on_exit` ends the order
            await order.mover.send(m.Cancel(sha256=sha256))
        with suppress(BlixardError):
            async for _ in order.follow():
                pass

    def stream(self, order: StreamOrder, listener: int) -> MoverStream:
        """Return an NBD export of an image on a listening socket."""
        return MoverStream(self.supervisor, order, listener)

    async def close(self) -> None:
        """Stop all transfers, keeping the received data."""
        await self.supervisor.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for order in self._orders.values():
            if order.result is None:
                self._finish(order, Code.UNAVAILABLE, "the node is stopping")

    async def _submit(self, order: TrackedFetch) -> None:
        """Send a fetch order to the mover.

        If earlier mover processes died while working on this order, first wait with exponential
        backoff.
        """
        if order.crashes:
            await asyncio.sleep(FIRST_PAUSE_SECONDS * 4 ** (order.crashes - 1))
        try:
            process = await self.supervisor.ensure_running()
        except BlixardError as error:
            self._finish(order, error.code, error.message)
            return
        if order.result is None:
            order.mover, order.is_interrupted = process, False
            with suppress(ConnectionError):  # `_on_exit` retries the order
                await process.send(m.Fetch(order=order.order))

    async def _restart_with_priority(self, current: TrackedFetch, order: FetchOrder) -> None:
        """Restart a transfer at a higher priority.

        A restart is needed because peers learn the priority only at the start of a connection.
        """
        current.order = order
        if current.mover is not None:
            current.is_interrupted = True
            with suppress(ConnectionError):  # `_on_exit` retries the order
                await current.mover.send(m.Cancel(sha256=order.sha256))

    def _on_message(self, process: MoverProcess, message: m.ToDaemon) -> None:
        match message:
            case m.Moved(transfer=transfer):
                if (order := self._orders.get(transfer.sha256)) and order.mover is process:
                    before = order.transfer
                    order.record_progress(transfer)
                    self._observer.on_progress(before, order.transfer)
            case m.Fetched(sha256=sha256):
                if (order := self._orders.get(sha256)) and order.mover is process:
                    if order.should_restart(message):
                        return self._spawn(self._submit(order))
                    before = order.transfer
                    order.end(message)
                    self._observer.on_progress(before, order.transfer)
            case m.Dial():
                self._spawn(self._connect_to_peer(process, message))
            case m.Refused(why=why):
                self._observer.on_channel_refused(why)

    def _on_exit(self, process: MoverProcess) -> None:
        """Retry the unfinished orders of a mover that has died."""
        for order in self._orders.values():
            if order.mover is not process or order.result is not None:
                continue
            order.mover = None
            order.crashes += 1
            if order.is_cancelled:
                self._finish(order, Code.CONFLICT, "the transfer was cancelled")
            elif order.crashes > CRASHES_MAX:
                reason = (
                    f"the image transfer process exited {order.crashes} times during this transfer"
                )
                self._finish(order, Code.INTERNAL, f"{reason}: see the daemon's log for details")
            else:
                self._spawn(self._submit(order))

    async def _connect_to_peer(self, process: MoverProcess, request: m.Dial) -> None:
        """Answer the mover's request for a connection to a peer.

        The answer is a data channel if possible, or else a socket whose data the daemons forward.
        """
        call, peer, sha256 = request.call, request.peer, request.sha256
        try:
            with suppress(ConnectionError):  # the mover has ended
                offer = (
                    None if request.no_way else await self._transport.request_channel(peer, sha256)
                )
                problem = request.no_way
                if isinstance(offer, ReverseChannel):
                    if not (problem := await self._open_reverse_channel(offer.peer, request)):
                        await process.send(m.Reversed(call=call))
                        return
                elif offer is not None:
                    await process.send(m.Lane(call=call, offer=offer))
                    return
                if problem:
                    _log.info(
                        "no direct data channel, forwarding the image through the daemons",
                        node=peer,
                        why=problem,
                    )
                connection, carrier = await self._transport.open_forwarded(peer, sha256)
                with connection:
                    await process.send(m.Carried(call=call, carrier=carrier), [connection])
        except BlixardError as error:
            with suppress(ConnectionError):
                await process.send(m.NoAnswer(call=call, why=error.message))

    async def _open_reverse_channel(self, peer: Peer, request: m.Dial) -> str:
        """Make a peer open a data channel to this node; return why that failed, or ''."""
        subject = m.reverse_subject(request.call)
        port, ticket = await self.supervisor.admit(peer, subject)
        if not port:
            return "this node accepts no data channels"
        try:
            await self._transport.request_reverse_channel(
                peer.name, request.sha256, port=port, ticket=ticket, subject=subject
            )
        except BlixardError as error:
            return error.message
        return ""

    def _finish(self, order: TrackedFetch, code: Code, message: str) -> None:
        order.end(m.Fetched(sha256=order.order.sha256, code=code, message=message))

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = spawn(work, name="image", on_failure=self._on_failure)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
