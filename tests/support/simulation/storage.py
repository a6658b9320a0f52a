"""The storage of simulated hosts, which can be slow, full or hung. The files are real.

A *device* is the first component of a path below the cluster's directory: the name of a host, a
pool or a backup store.
"""

from __future__ import annotations

import asyncio
import errno
import os
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from blixard.backups.store_io import path as store_path
from blixard.backups.store_io import server
from blixard.backups.store_io.protocol import Operation, Reply, Request
from blixard.backups.store_io.tasks import (
    ReadChunks,
    WritePack,
)
from blixard.consensus.raft.flush_times import FlushTimes
from blixard.fileio.descriptors import SharedDescriptor
from blixard.hypervisor.host import locks
from blixard.model.errors import BlixardError, Code
from blixard.model.pool import PoolMount
from tests.support.simulation import threads
from tests.support.simulation.loop import current_process, run_into, running_loop

RAFT_LOG = "raft"
"""The device of each host's Raft log."""
_BLOCKS = 100 << 18  # 100 GiB
_POLL_SECONDS = 0.5
_SLOW_OPERATIONS = frozenset({Operation.CREATE, Operation.RENAME, Operation.UNLINK, Operation.OPEN})


class Storage:
    """`full` lists devices, and `hung` lists pairs of a host and a device.

    :param is_open: returns whether a guest has opened a disk.
    """

    def __init__(
        self, root: Path, patch: pytest.MonkeyPatch, is_open: Callable[[str], bool]
    ) -> None:
        self.full: list[str] = []
        self.hung: list[tuple[str, str]] = []
        self.flush_seconds: dict[str, float] = {}
        """By host: how long a flush of the Raft log takes."""
        self.store_seconds = 0.001
        """The longest time for which a backup store opens or changes a file."""
        self.on_store_rename: Callable[[Path], None] = lambda target: None
        self._root, self._is_open = f"{root}/", is_open
        sockets = SimpleNamespace(socketpair=lambda: (self, nullcontext()))
        patch.setattr(os, "statvfs", self._space)
        for name, replacement in {
            "backups.stores.socket": sockets,
            "backups.stores.Connection": _StoreConnection,
            "backups.stores.IoProcess": _IoProcess,
            "backups.stores._mounts_above": lambda path: [],
            "backups.stores.default_threads": lambda: 2,
            "backups.store_io.task_runner.ThreadPoolExecutor": _InlinePool,
            "backups.index._BUSY_SECONDS": 0,
            "hypervisor.host.locks.ReadLock": _ReadLock,
            "hypervisor.host.locks.is_locked": self._is_locked,
            "hypervisor.host.locks.is_locked_locally": lambda path, offset: is_open(str(path)),
            "hypervisor.host.pools._copy_block": lambda *operands: None,
            "hypervisor.host.pools.supports_direct_io": lambda path: True,
            "reconcile.pools.access.mount_ids": lambda path: (),
            "reconcile.pools.access.read_mount": lambda path: PoolMount(file_system="ext4"),
        }.items():
            patch.setattr(f"blixard.{name}", replacement)

    def device_of(self, path: Path | str | bytes) -> str:
        """Return the device that holds a path."""
        return os.fsdecode(path).removeprefix(self._root).partition("/")[0]

    def wait_while_hung(self, device: str) -> None:
        """Block a simulated thread while a device does not answer the caller's host."""
        while (current_process().host, device) in self.hung and threads.can_block():
            threads.sleep(_POLL_SECONDS)

    def _space(self, path: Path) -> os.statvfs_result:
        device = self.device_of(path)
        self.wait_while_hung(device)
        os.stat(path)
        free = 0 if device in self.full else _BLOCKS // 2
        return os.statvfs_result((4096, 4096, _BLOCKS, free, free, *(_BLOCKS,) * 3, 0, 255))

    def _is_locked(self, paths: Iterable[Path], offset: int) -> bool:
        is_lock_test = offset not in {locks.QEMU_READ_LOCK, locks.QEMU_WRITE_LOCK}
        return is_lock_test or any(self._is_open(str(path)) for path in paths)


class _ReadLock:
    is_held = True

    def __init__(self, path: Path, offset: int) -> None:
        pass

    def release(self) -> None:
        pass


class _IoProcess:
    def __init__(self, *_: object) -> None:
        pass

    async def attach(self, *_: object) -> None:
        pass

    close = attach


class _StoreConnection:
    """Runs the operations of a backup store's IO process in the job's own thread."""

    def __init__(self, storage: Storage, *, is_read_only: bool) -> None:
        self._storage, self.is_read_only = storage, is_read_only
        self._job = server.DirectoryJob()

    def call(
        self,
        request: Request,
        payload: Sequence[bytes] = (),
        descriptor: SharedDescriptor | None = None,
    ) -> tuple[Reply, list[bytes]]:
        storage, operation = self._storage, request.operation
        if self.is_read_only and store_path.changes_store(request):
            raise store_path.ReadOnlyError(errno.EROFS, os.strerror(errno.EROFS))
        if operation in _SLOW_OPERATIONS or isinstance(request.task, ReadChunks | WritePack):
            threads.sleep(running_loop().random.random() ** 3 * storage.store_seconds)
            storage.wait_while_hung(storage.device_of(request.path))
        is_write = operation is Operation.CREATE or isinstance(request.task, WritePack)
        if is_write and storage.device_of(request.path) in storage.full:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        result = self._job.execute(request, iter(payload), descriptor)
        if operation is Operation.RENAME:
            storage.on_store_rename(Path(os.fsdecode(request.names[0])))
        return result

    def close(self) -> None:
        self._job.close()


class _InlinePool(threads.CallThreads):
    """Runs each task of the IO process when the task is started."""

    def __init__(self, count: int) -> None:
        pass

    def shutdown(self, **_: bool) -> None:
        pass


class LogWorker:
    """Implements the `Worker` that writes a node's Raft log.

    A call that does not flush takes no time, unless it waits for an earlier call.
    """

    def __init__(self, storage: Storage, name: str) -> None:
        self._storage, self._loop = storage, running_loop()
        self._device = current_process().host, RAFT_LOG
        self._waiting: deque[tuple[Callable[[], None], bool]] = deque()
        self._is_flushing = False
        self._is_closed = False

    def run(self, call: Callable[[], Any]) -> asyncio.Future[Any]:
        future = self._loop.create_future()
        if self._is_closed:
            future.set_exception(BlixardError(Code.UNAVAILABLE, "this node is stopping"))
        else:
            flushes = getattr(call, "__qualname__", "").startswith(FlushTimes.__name__)
            self._waiting.append((partial(run_into, future, call), flushes))
            self._work()
        return future

    def close(self) -> None:
        self._is_closed = True

    def _work(self) -> None:
        if self._device in self._storage.hung:
            self._loop.call_later(_POLL_SECONDS, self._work)
            return
        while self._waiting and not self._is_flushing:
            call, flushes = self._waiting.popleft()
            if flushes and (seconds := self._storage.flush_seconds.get(self._device[0])):
                self._is_flushing = True
                self._loop.call_later(seconds, self._end_flush, call)
            else:
                call()

    def _end_flush(self, call: Callable[[], None]) -> None:
        self._is_flushing = False
        call()
        self._work()
