"""Receives a snapshot from another member: writes it to disk, then delivers its SNAP message."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TypeVar

from blixard.consensus.raft.ports import InboundSnapshot
from blixard.consensus.raft.runtime import Store, Worker
from blixard.consensus.storage.raft.snapshot_receiver import SnapshotOffer, SnapshotReceiver
from blixard.model.errors import BlixardError, Code

T = TypeVar("T")

DeliverCallback = Callable[[], Awaitable[None]]
"""Delivers the SNAP message of a completely received snapshot.

A SNAP message is Raft's InstallSnapshot without the data. A Raft member passes the message to its
core. A node that only copies the log passes the message to its `Agent`.
"""


class InboundSnapshots:
    """Receives snapshots, one at a time.

    :param snapshot_worker: the snapshot thread.
    :param on_failure: called with a fatal error, such as a failed fsync.
    """

    def __init__(
        self, store: Store, snapshot_worker: Worker, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._store = store
        self._snapshot_worker = snapshot_worker
        self._on_failure = on_failure
        self._is_receiving = False

    async def open(self, offer: SnapshotOffer, deliver: DeliverCallback) -> InboundSnapshot:
        """Start receiving a snapshot. Raises UNAVAILABLE while another is being received."""
        if self._is_receiving:
            raise BlixardError(
                Code.UNAVAILABLE, "another snapshot is being received: try again", retry_after=1.0
            )
        self._is_receiving = True
        try:
            receiver = await self.run(lambda: self._store.receive(offer))
        except BaseException:
            self.release()
            raise
        return _Transfer(self, receiver, deliver)

    def release(self) -> None:
        """Allow the next snapshot to be received."""
        self._is_receiving = False

    async def run(self, call: Callable[[], T]) -> T:
        """Run a call in the snapshot thread."""
        return await self.halt_on_error(self._snapshot_worker.run(call))

    async def halt_on_error(self, work: Awaitable[T]) -> T:
        """Await ``work``, treating any exception other than a BlixardError as fatal."""
        try:
            return await work
        except BlixardError:
            raise
        except Exception as error:
            self._on_failure(error)
            raise BlixardError(Code.INTERNAL, "this member has halted") from error


class _Transfer:
    """Implements `blixard.consensus.raft.ports.InboundSnapshot` on top of a `SnapshotReceiver`."""

    def __init__(
        self, owner: InboundSnapshots, receiver: SnapshotReceiver, deliver: DeliverCallback
    ) -> None:
        self._owner = owner
        self._receiver = receiver
        self._deliver = deliver
        self._closed = False

    @property
    def offset(self) -> int:
        """The number of bytes received so far, which is where the sender must resume."""
        return self._receiver.offset

    async def write(self, offset: int, piece: bytes) -> None:
        """Write the bytes at `offset`."""
        await self._owner.run(lambda: self._receiver.write(offset, piece))

    async def finish(self) -> None:
        """Verify the snapshot and deliver its SNAP message."""
        await self._owner.run(self._receiver.finish)
        await self._owner.halt_on_error(self._deliver())

    async def close(self) -> None:
        """Close the files, keeping partial data so that the transfer can resume."""
        if self._closed:
            return
        self._closed = True
        try:
            await self._owner.run(self._receiver.close)
        finally:
            self._owner.release()
