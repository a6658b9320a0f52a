"""Defines the storage and worker thread interfaces that the engine depends on.

Simulation tests supply their own implementations. Time and randomness need no interface here: the
engine uses the event loop's clock and a random function that is passed to its constructor.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from threading import Thread
from typing import Any, Protocol, TypeVar

from blixard.aiokit.wakeup import resolve_future
from blixard.consensus.core.messages import Entry, HardState, Snapshot, SnapshotMeta
from blixard.consensus.core.storage import LogStorage
from blixard.consensus.storage.raft.identity import Identity
from blixard.consensus.storage.raft.snapshot_file import SnapshotFile
from blixard.consensus.storage.raft.snapshot_receiver import SnapshotOffer, SnapshotReceiver
from blixard.model.errors import BlixardError, Code

T = TypeVar("T")


class Store(LogStorage, Protocol):
    """The part of `RaftStore` that the engine uses. `RaftStore` documents each method."""

    identity: Identity

    @property
    def newest_snapshot(self) -> SnapshotFile | None:
        """The newest snapshot."""

    def save(
        self,
        hard_state: HardState | None,
        entries: Sequence[Entry],
        *,
        must_sync: bool,
        snapshot: Snapshot | None = None,
    ) -> None:
        """Persist the hard state, entries and snapshot of a `Ready`."""

    def save_committed(self, hard_state: HardState, entries: Sequence[Entry]) -> None:
        """Store committed entries without an fsync."""

    def compact(self, index: int) -> None:
        """Drop the entries up to ``index``, which a snapshot covers."""

    def save_snapshot(self, meta: SnapshotMeta, chunks: Iterable[bytes]) -> SnapshotFile:
        """Make the applied state durable."""

    def receive(self, offer: SnapshotOffer) -> SnapshotReceiver:
        """Start receiving a snapshot that a leader offers."""

    def close(self) -> None:
        """Close the files."""


class Worker(Protocol):
    """Runs blocking calls outside the event loop, one at a time and in order."""

    def run(self, call: Callable[[], T]) -> asyncio.Future[T]:
        """Run ``call`` after all earlier calls. The call runs even if the future is cancelled.

        After `close`, the call is not run and the future raises UNAVAILABLE.
        """

    def close(self) -> None:
        """Stop after the calls submitted so far have finished."""


class WorkerThread:
    """A `Worker` with a dedicated thread.

    A dedicated thread has less overhead per call than an executor. That matters because every write
    to the log is such a call.
    """

    def __init__(self, name: str) -> None:
        self._calls: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        self._closed = False
        Thread(target=self._run_calls, name=name, daemon=True).start()

    def run(self, call: Callable[[], T]) -> asyncio.Future[T]:
        """Run ``call`` in the thread, after all earlier calls."""
        loop = asyncio.get_running_loop()
        future: asyncio.Future[T] = loop.create_future()
        if self._closed:
            # A snapshot transfer may still be in progress after the engine has stopped.
            future.set_exception(BlixardError(Code.UNAVAILABLE, "this node is stopping"))
            return future
        self._calls.put(partial(_run_call, loop, future, call))
        return future

    def close(self) -> None:
        """Stop the thread after the calls submitted so far have finished."""
        self._closed = True
        self._calls.put(None)

    def _run_calls(self) -> None:
        while (call := self._calls.get()) is not None:
            call()


def _run_call(
    loop: asyncio.AbstractEventLoop, future: asyncio.Future[Any], call: Callable[[], Any]
) -> None:
    try:
        result = call()
    except BaseException as error:
        settle = partial(resolve_future, future, None, error)
    else:
        settle = partial(resolve_future, future, result, None)
    with suppress(RuntimeError):  # the loop is closed, so the result has no receiver
        loop.call_soon_threadsafe(settle)
