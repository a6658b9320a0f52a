"""Opens an S3 bucket as a store, and writes and locks its objects. Every function blocks."""

from __future__ import annotations

import errno
import math
import os
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice

from blixard.backups import directory as files
from blixard.backups.keys import load_cipher
from blixard.backups.lease import Lease, LeasePurpose
from blixard.backups.store_handle import OpenStore
from blixard.backups.store_io.path import StorePath
from blixard.backups.store_io.pipeline import Pipeline
from blixard.backups.store_io.protocol import BucketError, Operation, Reply, Request
from blixard.backups.store_io.tasks import (
    WritePack,
)
from blixard.model.errors import BlixardError, Code

_LOCKS_BATCH = 1024


class OpenBucket(OpenStore):
    """An open bucket. The store's path is the path of the bucket file."""

    _missing_store_advice = "correct the bucket and the prefix in the bucket file"

    def tolerate_outages(self, seconds: int) -> None:
        """Repeat each failed read until the S3 server has been unreachable for this long."""
        request = Request(Operation.TOLERATE_OUTAGES, bytes(self.path.location), numbers=[seconds])
        self.path.connection.call(request)

    def initialise(self) -> bool:
        """Make the bucket a store; return False if it already is one."""
        with self._node_in_errors():
            if (self.path / files.MARKER).exists():
                return False
            marker = files.new_marker(self.path, load_cipher(self.key_path))
            (self.path / files.MARKER).create([marker])
            return True

    def take_lease(self, purpose: LeasePurpose) -> Lease:
        """Refuse the lease, and thereby every job that writes to a directory store."""
        raise not_a_directory_error(self.name)

    def location(self) -> str:
        """Return the endpoint, the bucket's name and the prefix as one URL."""
        reply, _ = self.path.connection.call(Request(Operation.URL, bytes(self.path.location)))
        return reply.names[0].decode()


class BucketWriter:
    """Adds objects to a bucket. `ChunkStore` uses a writer in place of a lease.

    :param lock_until: the Unix time until which objects are locked; 0 for no object lock.
    :param bytes_per_second: the rate limit; 0 for none.
    :param known_locks: the earliest end of each object's lock, by file name. Nobody can shorten a
        lock, so the writers of one bucket can share the mapping to save requests.
    """

    def __init__(
        self,
        root: StorePath,
        lock_until: int = 0,
        bytes_per_second: int = 0,
        known_locks: dict[str, int] | None = None,
    ) -> None:
        self._root, self.lock_until, self._bytes_per_second = root, lock_until, bytes_per_second
        self.token = os.urandom(8).hex()
        self.uploaded_bytes = 0
        self.known_locks = {} if known_locks is None else known_locks
        now = time.time()
        for name in [name for name, until in self.known_locks.items() if until < now]:
            del self.known_locks[name]

    def publish(self, path: StorePath, parts: Sequence[bytes | bytearray]) -> None:
        """Start an upload. The object exists after `wait`."""
        numbers = (self.lock_until, self._bytes_per_second)
        request = Request(Operation.UPLOAD, bytes(path.location), numbers=numbers)
        path.connection.call(request, parts)
        self.uploaded_bytes += sum(map(len, parts))

    def start_pack(
        self, pipeline: Pipeline, path: StorePath, digests: Sequence[bytes]
    ) -> Callable[[], Reply]:
        """Implement `Publisher.start_pack`. The object exists after `wait`."""
        options = (self.lock_until, self._bytes_per_second)
        reply = pipeline.run(WritePack(path.name, digests, options), path)
        self.uploaded_bytes += reply.numbers[0]
        return lambda: reply

    def wait(self) -> None:
        """Wait until all uploads have succeeded."""
        self._root.sync()

    def locks(self, paths: Iterable[StorePath], at_least: float = math.inf) -> list[int]:
        """Return the Unix time at which the lock of each object ends; 0 if it has no lock.

        :param at_least: the server is not asked about a lock that is known to last this long.
        """
        paths = list(paths)
        for batch in self._batches_not_known_until(paths, at_least):
            for path, until in zip(batch, self._call(Operation.LOCKS, batch), strict=True):
                self.known_locks[path.name] = until
        return [self.known_locks[path.name] for path in paths]

    def extend_locks(self, paths: Iterable[StorePath]) -> None:
        """Lock the objects until `lock_until`, unless their locks last longer."""
        if self.lock_until:
            for batch in self._batches_not_known_until(paths, self.lock_until):
                self._call(Operation.EXTEND_LOCKS, batch)
                self.known_locks.update((path.name, self.lock_until) for path in batch)

    def _batches_not_known_until(
        self, paths: Iterable[StorePath], until: float
    ) -> Iterator[list[StorePath]]:
        unknown = (path for path in paths if self.known_locks.get(path.name, -1) < until)
        while batch := list(islice(unknown, _LOCKS_BATCH)):
            yield batch

    def _call(self, operation: Operation, paths: Iterable[StorePath]) -> Sequence[int]:
        root = self._root
        keys = [bytes(path.location.relative_to(root.location)) for path in paths]
        request = Request(operation, bytes(root.location), keys, numbers=[self.lock_until])
        return root.connection.call(request)[0].numbers


class UnlockedFiles:
    """Writes the hints of a bucket. They have no object lock, because pruning replaces them."""

    def publish(self, path: StorePath, parts: Sequence[bytes | bytearray]) -> None:
        """Write or replace an object. Readers take the oldest version, so that is deleted first."""
        if delete_unless_locked(path):  # A bucket can lock every object by default.
            path.create(parts)

    def remove(self, path: StorePath) -> None:
        """Delete an object if possible."""
        delete_unless_locked(path)


def delete_unless_locked(path: StorePath) -> bool:
    """Delete an object with all its versions; return False if object lock protects it."""
    try:
        path.unlink(missing_ok=True)
    except BucketError as error:
        if error.errno != errno.EBUSY:
            raise
        return False
    return True


def not_a_directory_error(name: str) -> BlixardError:
    """Return the error for a job that needs a directory store, but was given a bucket."""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"{name} is a bucket, which receives only off-site copies: use a store from the setting "
        f"backup.stores, and copy it with 'blixard vm backup offsite set {name}'",
        field="store",
    )
