"""Runs the tasks of one job on a pool of threads. This code runs in the store's IO process.

BLAKE3, Zstandard and libsodium release the GIL, so the threads use several CPUs. Each job has its
own threads, because a hung mount or disk can block them forever. All jobs share the CPU slots, and
no thread does IO while it has a slot.
"""

from __future__ import annotations

import os
import socket
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from functools import cache, partial
from operator import itemgetter
from typing import Protocol

from blixard.backups import packs
from blixard.backups.cipher import PLAIN, Buffer, KeyedCipher
from blixard.backups.packs import CHUNK_BYTES, StoredChunk
from blixard.backups.store_io import tasks
from blixard.backups.store_io.attached_disk import AttachedDisk
from blixard.backups.store_io.attached_file import AttachedFile
from blixard.backups.store_io.protocol import Operation, Reply, Request
from blixard.backups.store_io.tasks import Output
from blixard.fileio.descriptors import SharedDescriptor
from blixard.fileio.nbd import NbdError
from blixard.fileio.sparse import write_all

TASK_OPERATIONS = frozenset({Operation.RUN_TASK, Operation.START_TASK, Operation.FINISH_TASK})
HEARTBEAT_SECONDS = 0.25

_Blocks = dict[bytes, memoryview]
_CpuSlot = AbstractContextManager[object]


class PackFiles(Protocol):
    """The packs of a directory or a bucket."""

    def start_read(
        self, path: str, ranges: Sequence[tuple[int, int]]
    ) -> Callable[[], list[Buffer]]:
        """Return a function with which any thread gets the data of (offset, length) ranges."""

    def write_pack(self, path: str, parts: list[bytes], upload_options: Sequence[int]) -> None:
        """Write a new pack."""


@cache
def _cpu_slots(count: int) -> _CpuSlot:
    return threading.Semaphore(count)


class TaskRunner:
    """The tasks of one job, and the data that the job holds between its tasks."""

    def __init__(self, files: PackFiles) -> None:
        self._files, self._cipher = files, PLAIN
        self._cleanup = ExitStack()
        self._started: dict[int, Future[Reply]] = {}
        self._hashed: dict[int, _Blocks] = {}
        self._encoded: dict[bytes, StoredChunk] = {}
        self._disks: dict[int, AttachedDisk] = {}
        self._raw_files: dict[int, AttachedFile] = {}
        self._threads_in_store: set[int] = set()
        self._pool: ThreadPoolExecutor
        self._cpu_slots: _CpuSlot
        self._buffer: SharedDescriptor

    def execute(self, request: Request, path: str, descriptor: SharedDescriptor | None) -> Reply:
        """Perform one of `TASK_OPERATIONS`. Raises OSError if the store fails."""
        number, task = request.handle, request.task
        if task is None:
            return self._finish(number)
        if request.operation is Operation.START_TASK:
            work = self._prepare(number, task, path, self._cpu_slots)
            self._started[number] = self._pool.submit(work)
        elif descriptor is not None:
            self._attach(number, task, descriptor)
        else:
            # The reads of a guest in a live restore must not wait for the CPU slots.
            return self._prepare(number, task, path, nullcontext())()
        return Reply()

    def close(self) -> None:
        """Free the job's data, without waiting for threads that may hang."""
        self._cleanup.close()
        for disk in list(self._disks.values()):
            disk.connection.close()
        for held in (self._started, self._hashed, self._encoded, self._raw_files):
            held.clear()

    def _finish(self, number: int) -> Reply:
        future = self._started[number]
        while not future.done() and not wait([future], HEARTBEAT_SECONDS).done:
            # The daemon takes silence for a hung store, which a slow disk must not cause.
            if not self._threads_in_store:
                return Reply(is_unfinished=True)
        del self._started[number]
        try:
            return future.result()
        except NbdError as error:
            return Reply(errno=error.number, message=str(error), is_disk_error=True)

    def _prepare(
        self, number: int, task: tasks.Task, path: str, cpu: _CpuSlot
    ) -> Callable[[], Reply]:
        """Take the task's input in the order of the requests, and return the remaining work."""
        match task:
            case tasks.HashBlocks():
                blocks = self._hashed[number] = {}
                return partial(self._hash, task, blocks, cpu)
            case tasks.ExtendChecksum():
                hashed = [(self._started[each], self._hashed[each]) for each in task.hashed]
                return partial(self._extend_checksum, task, hashed, cpu)
            case tasks.EncodeChunks():
                blocks = self._hashed.pop(task.hashed, {})
                data = [memoryview(each) for each in task.data]
                data = data or [blocks[each] for each in task.digests]
                return partial(self._encode, dict(zip(task.digests, data, strict=True)), cpu)
            case tasks.WritePack():
                chunks = {digest: self._encoded.pop(digest) for digest in task.digests}
                return partial(self._write_pack, task, path, chunks)
            case tasks.ReadChunks():
                read = self._files.start_read(path, [entry[1:3] for entry in task.entries])
                return partial(self._read, task, read, cpu)
            case tasks.TakeChunks():
                for digest, offset, length, compressed in task.entries:
                    stored = os.pread(self._buffer.fileno(), length, offset)
                    self._encoded[digest] = StoredChunk(stored, bool(compressed))
            case tasks.DropBlocks():
                while self._hashed:
                    self._started.pop(self._hashed.popitem()[0], None)
            case _:
                assert isinstance(task, tasks.Configure), "the task's descriptor has not arrived"
                self._configure(task)
        return Reply

    def _configure(self, task: tasks.Configure) -> None:
        self._cipher = KeyedCipher(task.identity) if task.identity else PLAIN
        self._cpu_slots = _cpu_slots(task.threads)
        self._pool = ThreadPoolExecutor(tasks.started_tasks_max(task.threads))
        self._cleanup.callback(self._pool.shutdown, wait=False, cancel_futures=True)

    def _attach(self, number: int, task: tasks.Task, descriptor: SharedDescriptor) -> None:
        if isinstance(task, tasks.AttachDisk):
            sock = socket.socket(fileno=os.dup(descriptor.fileno()))
            self._disks[number] = AttachedDisk(sock, task.compared_bytes)
        elif isinstance(task, tasks.AttachFile) and task.disk < 0:
            self._raw_files[number] = AttachedFile(descriptor, task.mapping)
        elif isinstance(task, tasks.AttachFile):
            disk = self._disks[task.disk]
            disk.file = AttachedFile(descriptor, task.mapping, disk.connection.is_closed)
        else:
            self._buffer = descriptor

    def _disk(self, number: int) -> AttachedDisk | AttachedFile:
        return self._disks.get(number) or self._raw_files[number]

    def _hash(self, task: tasks.HashBlocks, blocks: _Blocks, cpu: _CpuSlot) -> Reply:
        runs = task.data or self._disk(task.disk).read(task.ranges)
        views = [
            memoryview(run)[at : at + CHUNK_BYTES]
            for run in runs
            for at in range(0, len(run), CHUNK_BYTES)
        ]
        with cpu:
            digests = list(map(self._cipher.digest, views))
        blocks.update(zip(digests, views, strict=True))
        return Reply(names=digests)

    def _extend_checksum(
        self, task: tasks.ExtendChecksum, hashed: list[tuple[Future[Reply], _Blocks]], cpu: _CpuSlot
    ) -> Reply:
        sha256 = self._raw_files[task.disk].sha256
        views = [blocks[digest] for future, blocks in hashed for digest in future.result().names]
        with cpu:
            for view in views:
                sha256.update(view)
            sha256.update(bytes(task.zero_bytes))
        return Reply(names=[sha256.digest()])

    def _encode(self, blocks: _Blocks, cpu: _CpuSlot) -> Reply:
        with cpu:
            encoded = packs.encode_chunks(blocks, self._cipher)
        self._encoded.update(encoded)
        return Reply([len(chunk.data) for chunk in encoded.values()])

    def _write_pack(
        self, task: tasks.WritePack, path: str, chunks: dict[bytes, StoredChunk]
    ) -> Reply:
        parts, table = packs.encode_pack(task.name, chunks, self._cipher)
        size = sum(map(len, parts))
        chunks.clear()
        with self._using_store():
            self._files.write_pack(path, parts, task.upload_options)
        return Reply([size], [table])

    def _read(
        self, task: tasks.ReadChunks, read: Callable[[], list[Buffer]], cpu: _CpuSlot
    ) -> Reply:
        with self._using_store():
            stored = read()
        with cpu:
            plain = packs.decode_chunks(task.entries, stored, self._cipher)
        intact = [index for index, chunk in enumerate(plain) if chunk]
        if task.output is Output.DISK:
            self._write_blocks(task, plain)
        elif task.output is Output.BUFFER:
            for index in intact:
                write_all(self._buffer.fileno(), stored[index], task.offsets[index][0])
        elif task.output is Output.HOLD:
            for index in intact:  # Copy the chunk, because a view would keep its whole range.
                digest, _, _, compressed = task.entries[index]
                self._encoded[digest] = StoredChunk(bytes(stored[index]), bool(compressed))
        return Reply(list(map(len, plain)), plain if task.output is Output.RETURN else ())

    def _write_blocks(self, task: tasks.ReadChunks, plain: list[bytes]) -> None:
        """Write the chunks, except those of a wrong length, which the daemon reports."""
        blocks = [
            (offset, chunk)
            for chunk, offsets in zip(plain, task.offsets, strict=True)
            for offset in offsets
            if len(chunk) == min(CHUNK_BYTES, task.disk_bytes - offset)
        ]
        blocks.sort(key=itemgetter(0))
        # A single chunk can fill gigabytes of the disk.
        for start in range(0, len(blocks), tasks.TASK_CHUNKS):
            self._disk(task.disk).write_blocks(blocks[start : start + tasks.TASK_CHUNKS])

    @contextmanager
    def _using_store(self) -> Iterator[None]:
        self._threads_in_store.add(threading.get_ident())
        try:
            yield
        finally:
            self._threads_in_store.discard(threading.get_ident())
