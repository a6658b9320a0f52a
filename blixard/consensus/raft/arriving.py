"""Receives a snapshot from another member: writes it to disk, then delivers its SNAP message."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TypeVar

from blixard.consensus.raft.ports import Inbound
from blixard.consensus.raft.surroundings import Store, Worker
from blixard.consensus.storage.raft.receiving import Offer, Receiver
from blixard.model.errors import BlixardError, Code

T = TypeVar("T")

Deliver = Callable[[], Awaitable[None]]
"""Delivers the SNAP message of a completely received snapshot to the core or the agent."""


class Arrivals:
    """Receives snapshots, one at a time.

    :param beside: the snapshot thread.
    :param on_failure: called when a sync fails.
    """

    def __init__(
        self, store: Store, beside: Worker, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._store = store
        self._beside = beside
        self._on_failure = on_failure
        self._arriving = False

    async def open(self, offer: Offer, deliver: Deliver) -> Inbound:
        """See `Inbox.open_snapshot`."""
        if self._arriving:
            raise BlixardError(
                Code.UNAVAILABLE, "another snapshot is being received: try again", retry_after=1.0
            )
        self._arriving = True
        try:
            receiver = await self.run(lambda: self._store.receive(offer))
        except BaseException:
            self.arrived()
            raise
        return _Arrival(self, receiver, deliver)

    def arrived(self) -> None:
        """Allow the next snapshot to be received."""
        self._arriving = False

    async def run(self, call: Callable[[], T]) -> T:
        """Run a call in the snapshot thread."""
        return await self.guarded(self._beside.run(call))

    async def guarded(self, work: Awaitable[T]) -> T:
        """Await ``work``, treating any exception other than a BlixardError as fatal."""
        try:
            return await work
        except BlixardError:
            raise
        except Exception as error:
            self._on_failure(error)
            raise BlixardError(Code.INTERNAL, "this member has halted") from error


class _Arrival:
    """Implements `blixard.consensus.raft.ports.Inbound` on top of a `Receiver`."""

    def __init__(self, arrivals: Arrivals, receiver: Receiver, deliver: Deliver) -> None:
        self._arrivals = arrivals
        self._receiver = receiver
        self._deliver = deliver
        self._closed = False

    @property
    def offset(self) -> int:
        """See `Inbound`."""
        return self._receiver.offset

    async def write(self, offset: int, piece: bytes) -> None:
        """See `Inbound`."""
        await self._arrivals.run(lambda: self._receiver.write(offset, piece))

    async def finish(self) -> None:
        """See `Inbound`."""
        await self._arrivals.run(self._receiver.finish)
        await self._arrivals.guarded(self._deliver())

    async def close(self) -> None:
        """See `Inbound`."""
        if self._closed:
            return
        self._closed = True
        try:
            await self._arrivals.run(self._receiver.close)
        finally:
            self._arrivals.arrived()
