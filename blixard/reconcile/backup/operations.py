"""Runs this node's backups, restores, drills and off-site runs, and records them as operations.

The work runs in a task that belongs to the node and not to a call, so the work can outlive its
caller.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

import structlog
from msgspec.structs import replace

from blixard.aiokit.tasks import cancel_and_wait, cancel_and_wait_all, spawn
from blixard.model.drill import DrillResult
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationState, Progress
from blixard.model.replicated.backup_operations import (
    AdvanceBackupOperation,
    BackupOperationRecord,
    BeginBackupOperation,
    ReportBackupProgress,
)
from blixard.model.replicated.commands import Body
from blixard.model.replicated.records import Outcome
from blixard.model.schedule import MESSAGE_MAX
from blixard.reconcile.outcomes import raise_if_refused
from blixard.state.cluster import ClusterState

_log = structlog.get_logger(__name__)
_S = OperationState
T = TypeVar("T")

REPORT_SECONDS = 2.0
"""How often progress is written to the log."""
FOLLOW_SECONDS = 0.2
"""How often a caller receives the progress."""
END_REPORT_SECONDS = 5.0
"""How long a caller waits for the operation's end to be recorded, for example without a quorum."""
INTERNAL_ERROR = "internal error: see the daemon's log for details"
CALLER_LEFT = "the call that started the operation has ended"


@dataclass(frozen=True, kw_only=True)
class OperationPorts:
    """The dependencies of `BackupOperations`. `propose` commits on behalf of this node."""

    node: str
    state: Callable[[], ClusterState]
    propose: Callable[[Body], Awaitable[Outcome]]
    random: Callable[[int], bytes]
    now_ms: Callable[[], int]


class OperationRun(Generic[T]):
    """The work of one operation on this node.

    The work calls `begin` once it has validated the request, so that a refused request leaves no
    operation behind. `operation` is the operation's ID from then on, and '' before. `notes` are
    recorded when the operation ends.

    :param handed_over: the record of the backup that this run resumes, if any.
    """

    def __init__(
        self, ports: OperationPorts, key: str, handed_over: BackupOperationRecord | None
    ) -> None:
        self._ports, self.key = ports, key
        self.id = ports.random(4).hex() if handed_over is None else handed_over.id
        self._is_resumed = self._may_have_record = handed_over is not None
        self.operation = ""
        self.record: BackupOperationRecord | None = None
        """What the work has begun with, also if the state has no record of it."""
        self.notes: tuple[str, ...] = ()
        self.copied = (0, 0)
        self.followers = 0
        self.is_detached = self.is_cancelled = False
        self.has_begun = asyncio.Event()
        self.ending: AdvanceBackupOperation | None = None
        """The command that ends the operation, once the work has stopped or is being stopped."""
        self.task: asyncio.Task[T]
        self._worker: asyncio.Task[T] | None = None
        self._stop_error: BlixardError | None = None

    async def begin(
        self,
        record: BackupOperationRecord,
        commit: Callable[[Body], Awaitable[object]] | None = None,
    ) -> None:
        """Record the operation.

        :param commit: commits a command on behalf of the caller; None to commit as this node.
        """
        self.record = self.record or replace(record, created_at_ms=self._ports.now_ms())
        if self.operation:
            return
        self._may_have_record = True
        if self._is_resumed:
            await self.advance(_S.PREPARING)
        else:
            await (commit or self._commit)(BeginBackupOperation(replace(record, id=self.id)))
        self.operation, self.is_detached = self.id, record.detached
        self.has_begun.set()

    def on_progress(self, done_bytes: int, total_bytes: int | None) -> None:
        """Note the progress. Both values are set at once, because other threads call this."""
        self.copied = (done_bytes, total_bytes or 0)

    async def advance(
        self, state: OperationState, message: str = "", drill: DrillResult | None = None
    ) -> None:
        """Record a new state.

        :raises BlixardError: if the operation has ended, or was cancelled before COMPLETING.
        """
        if self._may_have_record:
            progress = Progress(*self.copied)
            await self._commit(AdvanceBackupOperation(self.id, state, message, (), progress, drill))

    def end_with(self, state: OperationState, message: str, *, moved_to: str = "") -> None:
        """Choose what is recorded when the work stops, unless that has been chosen already."""
        if self.ending is None and self._may_have_record:
            self.ending = AdvanceBackupOperation(
                self.id, state, message[:MESSAGE_MAX], self.notes, moved_to=moved_to
            )

    def stop(self, state: OperationState, message: str, error: BlixardError) -> None:
        """Stop the work. The operation ends in `state`, and the callers get `error`."""
        if self._stop_error is None:
            self._stop_error, self.is_cancelled = error, state is _S.CANCELLED
            self.end_with(state, message)
            if self._worker is not None:
                self._worker.cancel()

    def cancel(self, message: str = "") -> None:
        """Stop the work, and end the operation as cancelled."""
        error = BlixardError(Code.FAILED_PRECONDITION, f"operation {self.id} was cancelled")
        self.stop(_S.CANCELLED, message, error)

    @property
    def is_stopping(self) -> bool:
        """Whether the work was told to stop."""
        return self._stop_error is not None

    async def supervise(self, work: Callable[[OperationRun[T]], Coroutine[Any, Any, T]]) -> T:
        """Do the work while reporting its progress, and then try to record its end."""
        if self._stop_error is not None:
            raise self._stop_error
        self._worker = spawn(work(self), name=f"operation {self.id}", on_failure=_ignore_failure)
        reporter = spawn(self._report_progress(), name="progress", on_failure=_ignore_failure)
        try:
            await asyncio.wait({self._worker})
        finally:
            await cancel_and_wait_all({reporter, self._worker})
        try:
            return self._result(self._worker)
        finally:
            with suppress(BlixardError, TimeoutError):  # `OperationLoop` tries again
                async with asyncio.timeout(END_REPORT_SECONDS):
                    if self.ending is not None:
                        await self._commit(replace(self.ending, progress=Progress(*self.copied)))

    def _result(self, worker: asyncio.Task[T]) -> T:
        """Return the result of the finished work or raise its error, and set `ending` to match."""
        if worker.cancelled():
            assert self._stop_error is not None
            raise self._stop_error
        if (error := worker.exception()) is None:
            self.ending = None  # a request to stop came too late
            self.end_with(_S.COMPLETED, "")
        elif not isinstance(error, BlixardError):
            _log.error("unexpected error in operation", operation=self.id, exc_info=error)
            self.end_with(_S.FAILED, INTERNAL_ERROR)
        elif (record := self._ports.state().backup_operations.get(self.id)) and record.cancel:
            self.end_with(_S.CANCELLED, "")
        else:
            self.end_with(_S.FAILED, error.message)
        return worker.result()

    async def _report_progress(self) -> None:
        await self.has_begun.wait()
        now = asyncio.get_running_loop().time
        reported, measured_at = Progress(), now()
        while True:
            await asyncio.sleep(REPORT_SECONDS)
            done_bytes, total_bytes = self.copied
            rate = max(0, int((done_bytes - reported.bytes_done) / (now() - measured_at)))
            progress, measured_at = Progress(done_bytes, total_bytes, rate), now()
            if progress != reported:
                with suppress(BlixardError):  # the work does not need a quorum
                    await self._ports.propose(ReportBackupProgress(self.id, progress))
                reported = progress

    async def _commit(self, body: Body) -> None:
        raise_if_refused(await self._ports.propose(body))


class BackupOperations:
    """The operations whose work runs on this node."""

    def __init__(self, ports: OperationPorts) -> None:
        self._ports = ports
        self.runs: dict[str, OperationRun[Any]] = {}
        self.endings: dict[str, AdvanceBackupOperation] = {}
        """The ends that the state does not show yet, by operation ID."""

    def start(
        self, key: str, work: Callable[[OperationRun[T]], Coroutine[Any, Any, T]]
    ) -> OperationRun[T]:
        """Start the work, or return the run that is already doing the same work.

        :param key: identifies the work, so that a retried call finds its run. The key of a backup
            is the backup's ID.
        """
        for running in self.runs.values():
            if running.key == key and not running.is_stopping:
                return running
        handed_over = next(
            (op for op in self.unattended() if op.handed_over and op.backup == key), None
        )
        run = OperationRun[T](self._ports, key, handed_over)
        self.runs[run.id] = run
        run.task = spawn(self._run(run, work), name="backup operation", on_failure=_ignore_failure)
        return run

    async def _run(
        self, run: OperationRun[T], work: Callable[[OperationRun[T]], Coroutine[Any, Any, T]]
    ) -> T:
        try:
            return await run.supervise(work)
        finally:
            del self.runs[run.id]
            self.endings.pop(run.id, None)
            if run.ending is not None and any(op.id == run.id for op in self.unattended()):
                self.endings[run.id] = run.ending

    def unattended(self) -> Iterator[BackupOperationRecord]:
        """Yield the unfinished operations of this node for which no work is running."""
        for operation in self._ports.state().backup_operations.values():
            is_local = operation.node == self._ports.node
            if is_local and not operation.ended and operation.id not in self.runs:
                yield operation

    async def close(self) -> None:
        """Stop all work, and record the operations as failed."""
        error = BlixardError(Code.UNAVAILABLE, "this node is stopping", retry_after=1.0)
        runs = list(self.runs.values())
        for run in runs:
            run.stop(_S.FAILED, interrupted_message(self._ports.node), error)
        if runs:
            await asyncio.wait([run.task for run in runs])


def interrupted_message(node: str) -> str:
    """Return the message of an operation that ended with its daemon."""
    return f"blixardd on {node} was stopped during the operation"


async def follow(run: OperationRun[Any]) -> AsyncGenerator[tuple[int, int], None]:
    """Yield (bytes done, total bytes) several times per second, until `run.task` has ended.

    If the last follower leaves earlier, the work is cancelled, unless the operation is detached.
    """
    run.followers += 1
    try:
        while not (await asyncio.wait({run.task}, timeout=FOLLOW_SECONDS))[0]:
            yield run.copied
    finally:
        run.followers -= 1
        if not (run.task.done() or run.followers or run.is_detached):
            run.cancel(CALLER_LEFT)
            await asyncio.wait({run.task})


async def until_begun(run: OperationRun[Any]) -> None:
    """Wait until the operation is recorded or the work has ended.

    :raises BlixardError: the error of work that failed before it had an operation.
    """
    begun = spawn(run.has_begun.wait(), name="wait for operation", on_failure=_ignore_failure)
    try:
        await asyncio.wait({begun, run.task}, return_when=asyncio.FIRST_COMPLETED)
    finally:
        await cancel_and_wait(begun)
    if not run.operation:
        run.task.result()


def _ignore_failure(_: BaseException) -> None:
    """Ignore a task's failure, which is handled where the task's result is read."""
