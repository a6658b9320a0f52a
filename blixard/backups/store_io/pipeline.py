"""Gives tasks to the threads of a store's IO process. Runs in blixardd, and every method blocks."""

from __future__ import annotations

import os
from collections.abc import Callable
from itertools import count
from typing import NamedTuple
from weakref import WeakKeyDictionary

from blixard.backups.cipher import Cipher
from blixard.backups.store_io.path import StorePath
from blixard.backups.store_io.protocol import Operation, Reply, Request
from blixard.backups.store_io.tasks import (
    AttachBuffer,
    AttachDisk,
    AttachFile,
    Configure,
    Task,
    started_tasks_max,
)
from blixard.fileio.descriptors import SharedDescriptor
from blixard.hypervisor.contract.checkpoints import LentConnection, LentFile

_DEFAULT_THREADS_MAX = 8


def default_threads() -> int:
    """Return the number of threads that leaves half of a larger host's CPUs to its guests."""
    return min(max(2, len(os.sched_getaffinity(0)) // 2), _DEFAULT_THREADS_MAX)


class StartedTask(NamedTuple):
    """A task whose result has not been fetched yet."""

    number: int
    path: bytes


class Pipeline:
    """The tasks of one job. A failure of the store raises OSError, and that of a disk `NbdError`.

    :param heartbeat: called while a task waits for a disk or a CPU, and may raise to end the wait.
    """

    def __init__(
        self, root: StorePath, cipher: Cipher, threads: int, heartbeat: Callable[[], None]
    ) -> None:
        self._root, self._heartbeat = root, heartbeat
        self._configure: Configure | None = Configure(cipher.identity, threads)
        self._numbers = count()
        self._attached: WeakKeyDictionary[SharedDescriptor, int] = WeakKeyDictionary()
        self.depth = started_tasks_max(threads)
        """Callers start no more tasks than this, to bound memory."""

    def run(self, task: Task, path: StorePath | None = None) -> Reply:
        """Run a task ahead of the started tasks. The task must not use a disk."""
        return self._root.connection.call(self._request(Operation.RUN_TASK, task, path))[0]

    def start(self, task: Task, path: StorePath | None = None) -> StartedTask:
        """Start a task. `finish` reports its errors."""
        request = self._request(Operation.START_TASK, task, path)
        self._root.connection.call(request)
        return StartedTask(request.handle, request.path)

    def finish(self, task: StartedTask) -> Reply:
        """Wait for the result of a task."""
        request = Request(Operation.FINISH_TASK, task.path, handle=task.number)
        while (reply := self._root.connection.call(request)[0]).is_unfinished:
            self._heartbeat()
        return reply

    def attach_disk(self, lent: LentConnection | LentFile) -> int:
        """Pass a disk to the IO process once, and return the number by which tasks name it."""
        if isinstance(lent, LentFile):
            return self.attach(AttachFile(lent.mapping), lent.descriptor)
        disk = self.attach(AttachDisk(lent.compared_bytes), lent.descriptor)
        if lent.file is not None:
            self.attach(AttachFile(lent.file.mapping, disk), lent.file.descriptor)
        return disk

    def attach(
        self, task: AttachDisk | AttachFile | AttachBuffer, descriptor: SharedDescriptor
    ) -> int:
        """Pass a descriptor to the IO process once, and return the number of that task."""
        if descriptor not in self._attached:
            request = self._request(Operation.RUN_TASK, task, None)
            self._root.connection.call(request, (), descriptor)
            self._attached[descriptor] = request.handle
        return self._attached[descriptor]

    def _request(self, operation: Operation, task: Task, path: StorePath | None) -> Request:
        location = bytes((path or self._root).location)
        if self._configure is not None:
            self._root.connection.call(Request(Operation.RUN_TASK, location, task=self._configure))
            self._configure = None
        return Request(operation, location, handle=next(self._numbers), task=task)
