"""Runs one job on a backup store, such as a backup or a listing, in a dedicated thread.

The thread plans the job. It leaves file operations and the work on chunks to the store's IO process
(see `blixard.backups.store_io`). If the store's mount hangs, the thread blocks on its socket to
that process. The caller then gets a timeout error and abandons the thread.

A job that changes the store holds a lease (`blixard.backups.lease`), which announces the job to
other nodes. A pack is a data file of the store.
"""

from __future__ import annotations

import asyncio
import errno
import queue
import sqlite3
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from threading import Thread
from typing import Any, TypeVar

import structlog

from blixard.aiokit.wakeup import resolve_future
from blixard.backups import index
from blixard.backups.cache import StoreCache
from blixard.backups.chunks import ChunkStore
from blixard.backups.claims import Claim, claim_store
from blixard.backups.directory import MOUNT_ADVICE, StoreDirectory, initialise
from blixard.backups.index import ChunkIndex
from blixard.backups.keys import load_cipher
from blixard.backups.lease import RENEW_SECONDS, Lease, LeasePurpose
from blixard.backups.manifest import BackupLabel, Manifest
from blixard.backups.pack_writer import Publisher
from blixard.backups.store_io.path import ReadOnlyError, StorePath
from blixard.backups.store_io.protocol import DisconnectedError
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.vm_backup import VmBackup

T = TypeVar("T")

_log = structlog.get_logger(__name__)

FIRST_RESPONSE_SECONDS = 20.0
"""Timeout for the first response from a store."""
STEP_TIMEOUT_SECONDS = 120.0
"""Timeout for each later step, such as writing a pack."""
_CLOSE_TIMEOUT_SECONDS = 2.0


def node_prefix(node: str) -> str:
    """Return the words that name a node at the start of an error message."""
    return node and f"on node {node}, "


class OpenStore:
    """An open store, for use in the job's thread. Every method blocks.

    The directory and the chunks are opened on first access.

    :param index_path: the node's cache of which pack holds each chunk of data. With None, the index
        is built from the packs for this job only.
    :param owner: identifies this node in the names of its leases.
    :param held_leases: the names of the leases that this process holds.
    :param key_path: the key file of an encrypted store. Each job reads the file again, so a key
        that is installed later needs no restart.
    :param node: the node's name, for error messages; '' outside a daemon.
    :param claim: the cluster's incarnation, which opening the directory records in the store.
    :param with_owner: corrects the tenant in a manifest's summary, if the backup was transferred.
    """

    _missing_store_advice = MOUNT_ADVICE

    def __init__(
        self,
        name: str,
        path: StorePath,
        index_path: Path | None,
        owner: str,
        held_leases: set[str],
        key_path: Path | None,
        node: str = "",
        *,
        threads: int = 1,
        claim: Claim | None = None,
        with_owner: Callable[[VmBackup], VmBackup] = lambda backup: backup,
    ) -> None:
        self._node, self._claim = node, claim
        self.with_owner = with_owner
        self.newer_incarnation = 0
        """The incarnation whose claim makes the store read-only, or 0. Set by `directory`."""
        self.name, self.path, self.index_path = name, path, index_path
        self._owner, self._held_leases, self.key_path = owner, held_leases, key_path
        self.lease: Lease | None = None
        self.last_heartbeat, self.timeout = time.monotonic(), FIRST_RESPONSE_SECONDS
        self.patience_seconds, self._threads = 0, threads
        self.is_abandoned = False
        self.key_error: str | None = None
        """Why the key does not open the store; '' if it does, and None if that is unknown."""
        self.backup_to_read: BackupLabel | None = None
        """The backup that the job restores. See `backup_chunks`."""
        self._stack = ExitStack()
        # Do not use cached_property for these. In Python 3.11, all instances share the
        # property's lock, so a store that hangs during opening would block every other store.
        self._directory: StoreDirectory | None = None
        self._chunks: ChunkStore | None = None
        self._cache: StoreCache | None = None
        path.connection.on_progress = self.heartbeat_or_abort

    @property
    def directory(self) -> StoreDirectory:
        """The store's files."""
        if self._directory is None:
            with self._node_in_errors():
                cipher = load_cipher(self.key_path)
                directory = StoreDirectory(
                    self.name,
                    self.path,
                    self.heartbeat_or_abort,
                    cipher,
                    self._missing_store_advice,
                    threads=self._threads,
                )
            self.timeout = STEP_TIMEOUT_SECONDS
            self.key_error = ""
            if self._claim is not None:
                self.newer_incarnation = claim_store(directory, self._claim)
                self.path.connection.is_read_only |= bool(self.newer_incarnation)
            self._directory = directory
        return self._directory

    @property
    def chunks(self) -> ChunkStore:
        """The store's chunks. A writer must take its lease before the first access."""
        if self._chunks is None:
            protects_packs = self.lease is not None and self.lease.purpose is not LeasePurpose.SCRUB
            return self.open_chunks(self.lease if protects_packs else None)
        if self._chunks.only_backup is not None:
            self._chunks.rescan()
        return self._chunks

    @property
    def backup_chunks(self) -> ChunkStore:
        """The chunks for reading `backup_to_read`, which needs no scan of the whole store."""
        return self._chunks or self.open_chunks(None, self.backup_to_read)

    @property
    def cache(self) -> StoreCache:
        """What the node has read from the store before. A job without an index has no entries."""
        if self._cache is None:
            path = None if self.index_path is None else self.index_path.with_suffix(".cache")
            self._cache = StoreCache(path, self.directory)
            self._stack.callback(self._cache.close)
        return self._cache

    def open_chunks(
        self, publisher: Publisher | None, only_backup: BackupLabel | None = None
    ) -> ChunkStore:
        """Open `chunks`, which then writes its packs through `publisher`."""
        try:
            self._chunks = self._open_chunks(publisher, only_backup)
        except sqlite3.Error as error:
            if not self.discard_index(error):
                raise
            self._chunks = self._open_chunks(publisher, only_backup)
        return self._chunks

    def open_backup(self, label: BackupLabel) -> Manifest:
        """Read a backup's manifest, and make that backup the `backup_to_read`.

        :raises CorruptDataError: if the manifest is damaged.
        """
        self.backup_to_read = label
        return self.directory.read_manifest(label)

    def location(self) -> str:
        """Return where the store is, for display."""
        return str(self.path)

    def tolerate_outages(self, seconds: int) -> None:
        """Let the job wait this long for a store that does not respond.

        The kernel repeats the requests to a mount, so the job only has to wait. New jobs are still
        refused after the usual timeout.
        """
        self.patience_seconds = seconds

    def initialise(self) -> bool:
        """Make the directory a store; return False if it already is one."""
        with self._node_in_errors():
            return initialise(self.path, load_cipher(self.key_path))

    @contextmanager
    def _node_in_errors(self) -> Iterator[None]:
        """Name the node in errors, because a key or a mount can be missing on only one node."""
        try:
            yield
        except BlixardError as error:
            if error.reason in {Reason.STORE_KEY_MISMATCH, Reason.STORE_KEY_UNREADABLE}:
                self.key_error = error.message
            error.message = node_prefix(self._node) + error.message
            raise

    def take_lease(self, purpose: LeasePurpose) -> Lease:
        """Take a lease, which is held until `release_lease` or the end of the job."""
        self.lease = Lease(self.directory, purpose, self._owner, self._held_leases)
        return self.lease

    def release_lease(self) -> None:
        """Release the lease."""
        lease, self.lease = self.lease, None
        if lease is not None:
            lease.release()

    def heartbeat_or_abort(self) -> None:
        """Record a heartbeat, which shows that the job's thread is not hung.

        :raises BlixardError: if the job has been abandoned.
        """
        if self.is_abandoned:
            raise BlixardError(Code.UNAVAILABLE, "the job was abandoned")
        self.heartbeat()

    def heartbeat(self) -> None:
        """Record a heartbeat and renew the lease if due."""
        self.last_heartbeat = time.monotonic()
        if self.lease is not None:
            self.lease.renew_if_due()

    def discard_index(self, error: sqlite3.Error) -> bool:
        """Delete the index if the error indicates corruption; return whether it was deleted."""
        if type(error) is not sqlite3.DatabaseError or self.index_path is None:
            return False
        _log.warning(
            "rebuilding the corrupt index of a backup store", store=self.name, error=str(error)
        )
        index.discard(self.index_path)
        return True

    def close(self) -> None:
        """Close the packs, the index and the connection, and release the lease."""
        with suppress(OSError, sqlite3.Error):
            self._stack.close()
        self.release_lease()
        self.path.connection.close()

    def _open_chunks(
        self, publisher: Publisher | None, only_backup: BackupLabel | None
    ) -> ChunkStore:
        directory = self.directory
        with ExitStack() as stack:
            chunk_index = ChunkIndex(self.index_path, self.heartbeat)
            stack.callback(chunk_index.close)
            chunks = ChunkStore(directory, chunk_index, publisher, only_backup)
            stack.callback(chunks.close)
            self._stack.push(stack.pop_all())
        return chunks


class StoreHandle:
    """Runs calls on an `OpenStore` sequentially in a thread, until `close`."""

    def __init__(self, store: OpenStore) -> None:
        self.name, self._store = store.name, store
        self._loop = asyncio.get_running_loop()
        self._calls: queue.SimpleQueue[
            tuple[Callable[[OpenStore], Any], asyncio.Future[Any]] | None
        ]
        self._calls = queue.SimpleQueue()
        self._busy = False
        self.ended: asyncio.Future[None] = self._loop.create_future()
        Thread(target=self._run_calls, name=f"backup store {store.name}", daemon=True).start()

    @property
    def is_hung(self) -> bool:
        """Whether the thread is busy and its last heartbeat is too old."""
        return self._busy and time.monotonic() - self._store.last_heartbeat >= self._store.timeout

    async def run(self, call: Callable[[OpenStore], T]) -> T:
        """Run a call in the thread. If the caller is cancelled, the call may keep running.

        :raises BlixardError: on a file system error, or if the store hangs.
        """
        future: asyncio.Future[T] = self._loop.create_future()
        self._calls.put((call, future))
        try:
            while not (await asyncio.wait([future], timeout=self._store.timeout / 8))[0]:
                silent_seconds = time.monotonic() - self._store.last_heartbeat
                if self.is_hung and silent_seconds >= self._store.patience_seconds:
                    raise unresponsive_error(self.name, self._store.path)
            return future.result()
        finally:
            if not future.cancel():
                # Retrieve the exception, so that asyncio does not log it if the caller was
                # cancelled.
                future.exception()

    async def close(self) -> None:
        """Stop the thread, and wait briefly for it to release its lease."""
        self._store.is_abandoned = True
        self._calls.put(None)
        if not self.is_hung:
            await asyncio.wait([self.ended], timeout=_CLOSE_TIMEOUT_SECONDS)

    def _run_calls(self) -> None:
        store = self._store
        while True:
            self._busy = False
            try:
                item = self._calls.get(timeout=RENEW_SECONDS)
            except queue.Empty:
                self._mark_busy()
                continue
            self._mark_busy()
            if item is None:
                break
            call, future = item
            if not future.cancelled():
                try:
                    self._deliver_result(future, call(store), None)
                except Exception as error:
                    self._deliver_result(future, None, self._translate_error(error))
            # Drop these references before waiting for the next call, because they may hold
            # megabytes of disk data.
            del item, call, future
        store.close()
        self._busy = False
        self._deliver_result(self.ended, None, None)

    def _mark_busy(self) -> None:
        self._store.last_heartbeat = time.monotonic()
        self._busy = True
        self._store.heartbeat()

    def _deliver_result(
        self, future: asyncio.Future[Any], result: object, error: Exception | None
    ) -> None:
        with suppress(RuntimeError):  # the loop has ended meanwhile
            self._loop.call_soon_threadsafe(resolve_future, future, result, error)

    def _translate_error(self, error: Exception) -> Exception:
        store = self._store
        if isinstance(error, ReadOnlyError) and store.newer_incarnation:
            translated = _superseded_error(store.name, store.newer_incarnation)
        elif isinstance(error, OSError):
            translated = _file_system_error(store.name, store.path, error)
        elif isinstance(error, sqlite3.Error):
            was_discarded = store.discard_index(error)
            translated = BlixardError(
                Code.UNAVAILABLE if was_discarded else Code.RESOURCE_EXHAUSTED,
                f"cannot maintain the index of backup store {store.name} in "
                f"{store.index_path or 'a temporary file'}: {error}"
                + (": try again to rebuild the index" if was_discarded else ""),
            )
        else:
            return error
        translated.__cause__ = error
        return translated


def unresponsive_error(name: str, path: Path | StorePath) -> BlixardError:
    """Return the error for a store that hangs."""
    message = f"backup store {name} ({path}) is not responding: check its mount and its server"
    return BlixardError(Code.FAILED_PRECONDITION, message, field="store")


def _superseded_error(name: str, incarnation: int) -> BlixardError:
    message = (
        f"backup store {name} is read-only, because this cluster was recovered on other hosts, "
        f"whose newer incarnation {incarnation} uses the store: see 'A former site returns' in "
        "docs/operations/disaster-recovery.md"
    )
    return BlixardError(Code.FAILED_PRECONDITION, message, field="store")


def _file_system_error(name: str, path: StorePath, error: OSError) -> BlixardError:
    if isinstance(error, DisconnectedError):
        message = (
            f"the IO process of backup store {name} exited during this job: try again. If another "
            "version of Blixard was installed meanwhile, first run 'systemctl restart blixardd'"
        )
        return BlixardError(Code.UNAVAILABLE, message, retry_after=1.0)
    if isinstance(error, ReadOnlyError):
        message = (
            f"backup store {name} is read-only, because this cluster is a recovery rehearsal or "
            "the node has the setting backup.read_only"
        )
        return BlixardError(Code.FAILED_PRECONDITION, message, field="store")
    if error.errno in {errno.ENOSPC, errno.EDQUOT}:
        message = f"backup store {name} ({path}) is full: delete backups, or add space"
        return BlixardError(Code.RESOURCE_EXHAUSTED, message, field="store")
    message = f"backup store {name}: {error.filename or path}: {error.strerror or error}"
    if error.errno == errno.EROFS:
        message += (
            "; if the store is not mounted read-only, the daemon's systemd unit prevents writing "
            "there: run sudo systemctl edit blixardd, and under [Service] add "
            f"ReadWritePaths=-{path}"
        )
    elif error.errno in {errno.EACCES, errno.EPERM}:
        message += (
            "; the daemon runs as root with the group blixard. On NFS with root_squash, give the "
            "directory to the user that root is mapped to (usually nobody), or export it with "
            "no_root_squash. On FUSE, mount with --allow-other (rclone) or -o allow_other (sshfs)"
        )
    return BlixardError(Code.FAILED_PRECONDITION, message, field="store")
