"""Defines a node's budget for bulk jobs, and the job through which a copy uses that budget.

The code that starts a job enters `BulkBudget.job`. The copy loops below, which many kinds of work
share, find the job with `current_job`. Work outside a job is exempt, such as a failover or a
guest's reads during a live restore. See docs/design/storage.md#bulk-jobs.
"""

from __future__ import annotations

import asyncio
import errno
import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from contextvars import ContextVar
from enum import StrEnum
from pathlib import Path

from blixard import syscalls
from blixard.fileio.descriptors import closing_fd
from blixard.hypervisor.bulk.rate import SharedRate
from blixard.hypervisor.bulk.space import SpaceClaims, Storage
from blixard.hypervisor.host.files import file_errors

WRITEBACK_BYTES = 4 << 20
"""A job writes this much between two writebacks. A flush of the Raft log can wait behind it."""

_NO_WRITEBACK = frozenset({errno.EINVAL, errno.ENOSYS, errno.EOPNOTSUPP, errno.ESPIPE})


class JobKind(StrEnum):
    """The kinds of bulk jobs."""

    BACKUP = "backup"
    RESTORE = "restore"
    CLONE = "clone"
    MOVE = "move"
    REPLICATION = "replication"


class BulkBudget:
    """The rate limit and the space claims that the bulk jobs of one node share.

    :param bytes_per_second: 0 for no limit.
    :param on_copied: called with a job's kind, the bytes that the job has copied, and the seconds
        that the job then waited for the rate limit.
    """

    def __init__(
        self,
        bytes_per_second: int = 0,
        on_copied: Callable[[str, int, float], None] = lambda kind, count, seconds: None,
    ) -> None:
        self.rate = SharedRate(bytes_per_second)
        self.claims = SpaceClaims()
        self.on_copied = on_copied

    @asynccontextmanager
    async def job(self, kind: JobKind) -> AsyncIterator[None]:
        """Run the context's body, and the tasks that the body starts, as one job."""
        job = BulkJob(self, kind)
        token = _current_job.set(job)
        try:
            yield
        finally:
            _current_job.reset(token)
            job.has_ended = True
            self.claims.release(job)


class OutputFile:
    """A file that a job is writing. `grown_bytes` is the space that the file has gained."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.grown_bytes = 0
        self._initial_bytes: int | None = None

    def measure(self, *, write_back: bool) -> tuple[int, int]:
        """Return the file's device, and the space gained since the last call. Blocking."""
        with (
            file_errors(f"writing {self.path}"),
            suppress(
                FileNotFoundError, NotADirectoryError
            ),  # The writer creates the file later, or has renamed it.
            closing_fd(os.open(self.path, os.O_RDONLY | os.O_NONBLOCK)) as fd,
        ):
            if write_back:
                _write_back(fd)
            stat = os.fstat(fd)
            if self._initial_bytes is None:
                self._initial_bytes = stat.st_blocks * 512
            gained = max(stat.st_blocks * 512 - self._initial_bytes - self.grown_bytes, 0)
            self.grown_bytes += gained
            return stat.st_dev, gained
        self._initial_bytes = self._initial_bytes or 0
        return 0, 0


class BulkJob:
    """One job. Its coroutines may run concurrently, and raise BlixardError for a failed write."""

    def __init__(self, budget: BulkBudget, kind: JobKind) -> None:
        self._budget, self._kind = budget, kind
        self.has_ended = False
        self._files: list[OutputFile] = []
        self._unwritten_bytes = 0
        self._files_lock = asyncio.Lock()

    @property
    def bytes_per_second(self) -> int:
        """The node's rate limit, or 0."""
        return self._budget.rate.bytes_per_second

    @asynccontextmanager
    async def writing(self, path: Path) -> AsyncIterator[OutputFile]:
        """Write a file back continuously, and count its growth against the job's claims.

        Any process may write the file, which need not exist yet.
        """
        file = OutputFile(path)
        await asyncio.to_thread(file.measure, write_back=False)
        self._files.append(file)
        try:
            yield file
            await self.measure()
        finally:
            self._files.remove(file)

    async def advance(self, count: int) -> None:
        """Report that `count` more bytes were copied, and wait for the disk and the rate limit."""
        await self.write_back(count)
        loop = asyncio.get_running_loop()
        started_at = loop.time()
        await self._budget.rate.wait(count, is_replication=self._kind is JobKind.REPLICATION)
        waited = loop.time() - started_at if self.bytes_per_second else 0.0
        self._budget.on_copied(self._kind.value, count, waited)

    def advance_from_thread(self) -> Callable[[int], None]:
        """Return a blocking form of `advance` for another thread."""
        loop = asyncio.get_running_loop()
        return lambda count: asyncio.run_coroutine_threadsafe(self.advance(count), loop).result()

    async def write_back(self, count: int) -> None:
        """Like `advance`, but without using the rate limit."""
        self._unwritten_bytes += count
        if self._unwritten_bytes >= WRITEBACK_BYTES:
            self._unwritten_bytes = 0
            await self.measure(write_back=True)

    async def measure(self, *, write_back: bool = False) -> None:
        """Update the sizes of the job's files, and with them the job's claims."""
        async with self._files_lock:
            for file in tuple(self._files):
                self.fill(*await asyncio.to_thread(file.measure, write_back=write_back))

    def claim(self, storage: Storage, needed_bytes: int, free_bytes: int) -> int:
        """Call `SpaceClaims.claim` for this job. Thread-safe."""
        return self._budget.claims.claim(self, storage, needed_bytes, free_bytes)

    def fill(self, storage: Storage, count: int) -> None:
        """Call `SpaceClaims.fill` for this job. `writing` does that for files."""
        self._budget.claims.fill(self, storage, count)


_current_job: ContextVar[BulkJob | None] = ContextVar("bulk_job", default=None)


def current_job() -> BulkJob:
    """Return the job of this task. Outside a job, return a new job that nothing limits.

    `asyncio.to_thread` passes the job on to its thread, but `in_thread` does not.
    """
    job = _current_job.get()
    return job if job is not None and is_in_job() else BulkJob(BulkBudget(), JobKind.MOVE)


def is_in_job() -> bool:
    """Return whether this task is part of a job. A task can outlive the job that started it."""
    return (job := _current_job.get()) is not None and not job.has_ended


def _write_back(fd: int) -> None:
    try:
        syscalls.write_back(fd)
    except OSError as error:
        # Any other error must fail the job, because a later fsync need not report it again.
        if error.errno not in _NO_WRITEBACK:
            raise
