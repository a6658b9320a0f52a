"""Controls the mover from the daemon: tracks fetch orders and arranges connections to peers."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine
from contextlib import aclosing, suppress
from typing import Any, Protocol

import structlog

from blixard.aiokit.tasks import spawn
from blixard.images.mover import messages as m
from blixard.images.mover.keeper import Keeper
from blixard.images.mover.order import Order
from blixard.images.mover.ports import Ways
from blixard.images.mover.process import MoverProcess
from blixard.images.ports import FetchOrder
from blixard.model.errors import BlixardError, Code
from blixard.model.transfer import Transfer

REMEMBERED_SECONDS = 60.0
DEATHS_MOST = 5
"""A transfer fails if the mover dies more than this many times in a row without progress."""
FIRST_PAUSE_SECONDS = 0.1

_log = structlog.get_logger(__name__)


class Observer(Protocol):
    """Receives events for metrics."""

    def moved(self, before: Transfer, after: Transfer) -> None:
        """Record a change in the progress of a transfer to this node."""
        ...

    def lane_refused(self, why: str) -> None:
        """Count a refused data channel; see `blixard.dataplane.channel.listener.Listener` for the
        reasons.
        """
        ...


class Mover:
    """Implements `blixard.images.ports.ImageMover` with a process that is started on first use.

    `keeper` supervises the process and handles requests from peers.

    :param start: starts the process; raises BlixardError if that fails.
    :param ways: the RPCs to the daemons of other nodes.
    :param on_failure: receives unexpected exceptions from background tasks.
    """

    def __init__(
        self,
        node: str,
        start: Callable[[], Awaitable[MoverProcess]],
        ways: Ways,
        *,
        observer: Observer,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._node = node
        self._ways = ways
        self._observer = observer
        self._on_failure = on_failure
        self._orders: dict[str, Order] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self.keeper = Keeper(start, heard=self._heard, died=self._died, on_failure=on_failure)

    async def fetch(self, order: FetchOrder) -> AsyncGenerator[Transfer, None]:
        """Fetch an image; see `ImageMover.fetch`."""
        known = self._orders.get(order.sha256)
        if known is None or known.ended is not None:
            known = self._orders[order.sha256] = Order(order, self._node, time.time_ns() // 10**6)
            self._begin(self._order(known))
        elif order.priority.goes_before(known.order.priority):
            await self._begin_anew(known, order)
        async with aclosing(known.follow()) as steps:
            async for step in steps:
                yield step

    def transfers(self) -> tuple[Transfer, ...]:
        """Return the active and recent transfers; see `ImageMover.transfers`."""
        since = time.monotonic() - REMEMBERED_SECONDS
        for sha256, order in tuple(self._orders.items()):
            if order.ended is not None and order.ended_at < since:
                del self._orders[sha256]
        return tuple(order.transfer for order in self._orders.values())

    async def cancel(self, sha256: str) -> None:
        """Cancel a transfer; see `ImageMover.cancel`."""
        order = self._orders.get(sha256)
        if order is None or order.ended is not None:
            return
        order.is_cancelled, order.is_interrupted = True, False
        if order.mover is None:
            self._end(order, Code.CONFLICT, "the transfer was cancelled")
            return
        with suppress(ConnectionError):  # `_died` ends the order
            await order.mover.say(m.Cancel(sha256=sha256))
        with suppress(BlixardError):
            async for _ in order.follow():
                pass

    async def close(self) -> None:
        """Stop all transfers, keeping the received data."""
        await self.keeper.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for order in self._orders.values():
            if order.ended is None:
                self._end(order, Code.UNAVAILABLE, "the node is stopping")

    async def _order(self, order: Order) -> None:
        """Send an order to the mover, with exponential backoff if earlier movers died during it."""
        if order.deaths:
            await asyncio.sleep(FIRST_PAUSE_SECONDS * 4 ** (order.deaths - 1))
        try:
            process = await self.keeper.needed()
        except BlixardError as error:
            self._end(order, error.code, error.message)
            return
        if order.ended is None:
            order.mover, order.is_interrupted = process, False
            with suppress(ConnectionError):  # `_died` retries the order
                await process.say(m.Fetch(order=order.order))

    async def _begin_anew(self, known: Order, order: FetchOrder) -> None:
        """Restart a transfer at a higher priority, which peers learn only when it starts."""
        known.order = order
        if known.mover is not None:
            known.is_interrupted = True
            with suppress(ConnectionError):  # `_died` retries the order
                await known.mover.say(m.Cancel(sha256=order.sha256))

    def _heard(self, process: MoverProcess, message: m.ToDaemon) -> None:
        match message:
            case m.Moved(transfer=transfer):
                if (order := self._orders.get(transfer.sha256)) and order.mover is process:
                    before = order.transfer
                    order.moved(transfer)
                    self._observer.moved(before, order.transfer)
            case m.Fetched(sha256=sha256):
                if (order := self._orders.get(sha256)) and order.mover is process:
                    if order.goes_on_after(message):
                        return self._begin(self._order(order))
                    before = order.transfer
                    order.end(message)
                    self._observer.moved(before, order.transfer)
            case m.Dial():
                self._begin(self._reach(process, message))
            case m.Refused(why=why):
                self._observer.lane_refused(why)

    def _died(self, process: MoverProcess) -> None:
        """Retry the unfinished orders of a mover that has died."""
        for order in self._orders.values():
            if order.mover is not process or order.ended is not None:
                continue
            order.mover = None
            order.deaths += 1
            if order.is_cancelled:
                self._end(order, Code.CONFLICT, "the transfer was cancelled")
            elif order.deaths > DEATHS_MOST:
                why = f"the image transfer process exited {order.deaths} times during this transfer"
                self._end(order, Code.INTERNAL, f"{why}: see the daemon's log for details")
            else:
                self._begin(self._order(order))

    async def _reach(self, process: MoverProcess, asked: m.Dial) -> None:
        """Answer a `Dial` with a data channel offer, or with a socket relayed by the daemons."""
        call, peer, sha256 = asked.call, asked.peer, asked.sha256
        try:
            with suppress(ConnectionError):  # the mover has ended
                offer = None if asked.no_way else await self._ways.ask(peer, sha256)
                if offer is not None:
                    await process.say(m.Lane(call=call, offer=offer))
                    return
                if asked.no_way:
                    _log.info(
                        "no direct data channel, relaying the image through the daemons",
                        node=peer,
                        why=asked.no_way,
                    )
                connection, carrier = await self._ways.carry(peer, sha256)
                with connection:
                    await process.say(m.Carried(call=call, carrier=carrier), [connection])
        except BlixardError as error:
            with suppress(ConnectionError):
                await process.say(m.NoAnswer(call=call, why=error.message))

    def _end(self, order: Order, code: Code, message: str) -> None:
        order.end(m.Fetched(sha256=order.order.sha256, code=code, message=message))

    def _begin(self, work: Coroutine[Any, Any, None]) -> None:
        task = spawn(work, name="image", on_failure=self._on_failure)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
