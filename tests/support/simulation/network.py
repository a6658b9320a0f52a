"""Connections between simulated processes, which a partition or the end of a process breaks."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from typing import Any, Self, TypeVar

from blixard.aiokit.wakeup import resolve_future
from blixard.model.errors import Code
from blixard.transport.unreachable import NotSent, Unreachable
from tests.support.simulation.loop import Process, current_process, running_loop

T = TypeVar("T")
KEEPALIVE_SECONDS = 6.0
"""The longest time until a process notices that its connection is broken."""
STANDBY_SUFFIX = "-standby"
"""Ends a host's name on the second switch."""
_RETRANSMISSION_SECONDS = 0.2
_END = object()


class Network:
    """Links all hosts. Clients outside the cluster are never partitioned."""

    def __init__(self) -> None:
        self.latency = 0.0005
        self.first_switch_loss = 0
        """The percentage of the probes that the first switch loses. Other packets pass."""
        self._loop = running_loop()
        self._cuts: list[set[str]] = []
        self.failed_switch: int | None = None
        self.drops_jumbo_frames = False
        """Whether the first switch drops the full-size probes. Other packets have no size."""
        self.host_losses: dict[str, float] = {}
        """The share of its packets that a host loses, on all its addresses."""
        self._connections: dict[Callable[[], None], tuple[Process, Process]] = {}

    def connects(self, source: Process, target: Process) -> bool:
        """Return whether two processes can exchange packets."""
        if source.has_ended or target.has_ended:
            return False
        return not (self._cuts and self.is_cut(source.host, target.host))

    def delay(self, source: Process, target: Process) -> float:
        """Return the time that a message takes. TCP doubles its timeout after each lost packet."""
        loss = max(self.host_losses.get(process.host, 0) for process in (source, target))
        seconds, timeout = self.latency, _RETRANSMISSION_SECONDS
        if loss and source.host not in {"", target.host}:
            while seconds < KEEPALIVE_SECONDS and self._loop.random.random() < loss:
                seconds, timeout = seconds + timeout, 2 * timeout
        return seconds

    def is_cut(self, *hosts: str) -> bool:
        """Return whether two hosts are partitioned from each other."""
        return set(hosts) in self._cuts

    def cut(self, *hosts: str) -> None:
        """Partition two hosts from each other."""
        self._cuts.append(set(hosts))
        self.break_connections()

    def repair(self, *hosts: str) -> None:
        """Undo one call of `cut`."""
        self._cuts.remove(set(hosts))

    def fail_switch(self, switch: int | None) -> None:
        """Turn off switch 0 (the preferred addresses), switch 1, or neither.

        A connection does not know its switch, so a failure ends all connections between hosts.
        """
        self.failed_switch = switch
        for on_break, (source, target) in list(self._connections.items()):
            if switch is not None and len({source.host, target.host} - {""}) == 2:
                self._connections.pop(on_break, None)
                on_break()

    def passes(self, address: str) -> bool:
        """Return whether the switch of a cluster address works."""
        return self.failed_switch != int(STANDBY_SUFFIX in address)

    def probe_loss(self, address: str) -> int:
        """Return the percentage of the probes of an address that get no answer."""
        return 0 if STANDBY_SUFFIX in address else self.first_switch_loss

    def break_connections(self) -> None:
        """End the connections whose processes no longer reach each other."""
        for on_break, ends in list(self._connections.items()):
            if not self.connects(*ends):
                del self._connections[on_break]
                on_break()

    async def call(self, target: Process, handler: Callable[[], Awaitable[T]]) -> T:
        """Run `handler` in another process. Cancelling the caller cancels the handler."""
        source, reply = current_process(), self._loop.create_future()
        if not self.connects(source, target):
            await asyncio.sleep(self.latency)
            raise not_sent(target.host)

        async def serve() -> None:
            result = error = None
            try:
                result = await handler()
            except Exception as raised:
                error = raised
            if on_break in self._connections:
                source.call_later(self.delay(source, target), resolve_future, reply, result, error)

        def on_break() -> None:
            error = Unreachable(Code.UNAVAILABLE, f"the connection to {target.host} was lost")
            source.call_later(self._detection_seconds(), resolve_future, reply, None, error)
            target.call_later(self._detection_seconds(), serving.cancel)

        serving = target.spawn(serve())
        self._connections[on_break] = source, target
        try:
            return await reply
        finally:
            if self._connections.pop(on_break, None) and not serving.done():
                target.call_later(self.latency, serving.cancel)

    async def stream(
        self, target: Process, handler: Callable[[], AsyncGenerator[T, None]]
    ) -> AsyncGenerator[T, None]:
        """Like `call`, for a handler that yields its replies."""
        source, items = current_process(), asyncio.Queue[Any]()

        async def send_items() -> None:
            async with aclosing(handler()) as replies:
                async for item in replies:
                    if not self.connects(source, target):
                        return
                    items.put_nowait(item)

        call = self._loop.create_task(self.call(target, send_items))
        call.add_done_callback(lambda _: items.put_nowait(_END))
        try:
            while (item := await items.get()) is not _END:
                yield item
            call.result()
        finally:
            if not (call.cancel() or call.cancelled()):
                call.exception()

    def socket_pair(self, source: Process, target: Process) -> tuple[Socket, Socket]:
        """Return the two ends of a byte stream."""

        def on_break() -> None:
            self._connections.pop(on_break, None)
            for end in ends:
                end.is_closed = True
                end.readable.set()

        ends = Socket(on_break), Socket(on_break)
        ends[0].peer, ends[1].peer = ends[1], ends[0]
        self._connections[on_break] = source, target
        return ends

    def _detection_seconds(self) -> float:
        return self._loop.random.random() ** 4 * KEEPALIVE_SECONDS


class Socket:
    """One end of a byte stream, for the `sock_` methods of the virtual loop."""

    def __init__(self, close: Callable[[], None]) -> None:
        self.close, self.peer = close, self
        self.is_closed, self.readable, self.received = False, asyncio.Event(), bytearray()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def shutdown(self, how: int) -> None:
        self.close()

    def setsockopt(self, *_: object) -> None:
        pass

    setblocking = setsockopt

    async def send_all(self, data: bytes) -> None:
        if self.is_closed:
            raise BrokenPipeError
        self.peer.received += data
        running_loop().call_later(0.01, self.peer.readable.set)

    async def receive_into(self, buffer: memoryview) -> int:
        while not (self.received or self.is_closed):
            self.readable.clear()
            await self.readable.wait()
        count = min(len(buffer), len(self.received))
        buffer[:count] = self.received[:count]
        del self.received[:count]
        return count


def not_sent(target: str) -> NotSent:
    """Return the error for a connection that could not be opened."""
    return NotSent(Code.UNAVAILABLE, f"cannot reach {target}", retry_after=0.5)
