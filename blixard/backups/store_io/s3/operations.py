"""Performs the file operations of a store on a bucket. Every function blocks.

Objects outside `work` are written only once, so the oldest version of such an object is the genuine
one. Newer versions and delete markers are ignored: anyone with the credentials can add them, even
to a locked object.
"""

from __future__ import annotations

import errno
import os
import stat
import time
from bisect import bisect_left
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count

from blixard.backups.cipher import Buffer
from blixard.backups.store_io.protocol import BucketError, Operation, Reply, Request
from blixard.backups.store_io.s3.bucket_file import BucketFile
from blixard.backups.store_io.s3.client import BucketClient, Version
from blixard.backups.store_io.s3.downloads import Downloads
from blixard.backups.store_io.s3.uploads import Uploads

_REQUESTS_MAX = 16
"""Concurrent S3 requests of one job."""
_TAILS_AHEAD = 8
_WORK, _PACKS = "work", "packs"


class BucketOperations:
    """The operations of one job on a bucket."""

    def __init__(self, file: BucketFile, on_progress: Callable[[], None]) -> None:
        self._client = BucketClient(file, on_progress)
        self._executor = ThreadPoolExecutor(_REQUESTS_MAX)
        self._uploads = Uploads(self._client, self._executor, on_progress)
        self._downloads = Downloads(self._client, self._executor)
        self._listed: dict[str, dict[str, Version]] = {}
        """The objects that this job has seen, by directory and name."""
        self._sorted_packs: list[str] = []
        self._open_objects: dict[int, tuple[str, Version]] = {}
        self._handles = count()

    @property
    def tolerates_outages(self) -> bool:
        """Whether reads are repeated until an outage ends."""
        return bool(self._client.outages.tolerated_seconds)

    def close(self) -> None:
        """Abort the uploads and the downloads."""
        self._downloads.clear()
        self._uploads.cancel()
        self._client.outages.cancel()
        self._executor.shutdown(wait=False, cancel_futures=True)

    def execute(self, request: Request, key: str, payload: bytes) -> tuple[Reply, list[bytes]]:
        """Perform a request on the object or directory `key`; return the reply and its data."""
        names = [os.fsdecode(name) for name in request.names]
        match request.operation:
            case Operation.READ:
                data = self._read(*self._open_objects[request.handle], request.ranges)
                return Reply([len(part) for part in data]), data
            case Operation.LIST:
                return Reply(names=[os.fsencode(name) for name in self._list(key)]), []
            case Operation.STAMPS | Operation.READ_STARTS:
                return self._inspect(request, [f"{key}/{name}" for name in names]), []
            case Operation.URL:
                return Reply(names=[self._client.url.encode()]), []
            case Operation.PREFETCH | Operation.CLOSE | Operation.TOLERATE_OUTAGES:
                self._control_reads(request, key)
            case Operation.UPLOAD:
                self._uploads.start(key, payload, *request.numbers)
            case Operation.SYNC:
                self._uploads.wait()
            case Operation.EXTEND_LOCKS:
                list(self._executor.map(partial(self._extend_lock, request.numbers[0]), names))
            case Operation.CREATE | Operation.MKDIR | Operation.UNLINK:
                self._change(request.operation, key, payload)
            case _:
                return Reply(self._query(request.operation, key, names)), []
        return Reply(), []

    def start_read(
        self, path: str, ranges: Sequence[tuple[int, int]]
    ) -> Callable[[], list[Buffer]]:
        """Implement `PackFiles.start_read`."""
        if (version := self._listed_version(path)) is None:
            return lambda: list(self._downloads.read(path, self._look_up(path), ranges))
        return self._downloads.start_read(path, version, ranges)

    def write_pack(self, path: str, parts: list[bytes], upload_options: Sequence[int]) -> None:
        """Implement `PackFiles.write_pack`."""
        data = b"".join(parts)
        parts.clear()
        self._uploads.start(path, data, *upload_options)

    def _control_reads(self, request: Request, key: str) -> None:
        match request.operation:
            case Operation.PREFETCH:
                self._downloads.prefetch(key, self._version(key), *request.ranges[0])
            case Operation.CLOSE:
                del self._open_objects[request.handle]
            case _:
                self._client.outages.tolerated_seconds = request.numbers[0]

    def _read(self, key: str, version: Version, ranges: Sequence[tuple[int, int]]) -> list[bytes]:
        # A new node reads the table at the end of each pack, in the order of their names. One
        # request at a time would delay its first restore by half an hour for each TiB.
        if key.startswith(f"{_PACKS}/") and [sum(each) for each in ranges] == [version.size]:
            position = bisect_left(self._sorted_packs, key)
            self._downloads.prefetch_tails(self._listed_packs(position, _TAILS_AHEAD))
        return self._downloads.read(key, version, ranges)

    def _listed_packs(self, position: int, limit: int) -> list[tuple[str, Version]]:
        keys = self._sorted_packs[position : position + limit]
        return [(key, version) for key in keys if (version := self._listed_version(key))]

    def _query(self, operation: Operation, key: str, names: Sequence[str]) -> list[int]:
        match operation:
            case Operation.OPEN:
                handle, version = next(self._handles), self._version(key)
                self._open_objects[handle] = (key, version)
                return [handle, version.size]
            case Operation.LSTAT:
                version = self._look_up(key)
                return [version.size, version.modified_at, stat.S_IFREG]
            case Operation.SIZES:
                keys = [f"{key}/{name}" for name in names]
                return self._pack_sizes(keys) if key == _PACKS else list(map(self._size, keys))
            case Operation.LOCKS | Operation.RETENTIONS:
                return list(self._executor.map(partial(self._locked_until, operation), names))
            case Operation.FREE_BYTES:
                return []
        raise BucketError(f"a bucket does not support the operation {operation.name}")

    def _change(self, operation: Operation, key: str, payload: bytes) -> None:
        if operation is Operation.MKDIR:
            raise FileExistsError(errno.EEXIST, "a bucket needs no directories")
        if operation is Operation.CREATE:
            self._uploads.start(key, payload, 0, 0)
            self._uploads.wait()
        elif _is_mutable(key):
            self._client.delete_by_name(key)
        else:
            self._delete(key)
        directory, _, name = key.rpartition("/")
        self._listed.get(directory, {}).pop(name, None)

    def _list(self, directory: str) -> list[str]:
        # Listing `packs` has already found the content of its subdirectories.
        if not directory.startswith(f"{_PACKS}/"):
            self._listed = {
                other: versions
                for other, versions in self._listed.items()
                if other.partition("/")[0] != directory
            }
            found = self._find(f"{directory}/")
            if directory == _PACKS:
                self._sorted_packs = sorted(found)
            self._remember(found)
        parents = (other.rpartition("/") for other in self._listed)
        subdirectories = [name for parent, _, name in parents if parent == directory]
        return [*self._listed.get(directory, ()), *subdirectories]

    def _remember(self, found: dict[str, Version]) -> None:
        for key, version in found.items():
            parent, _, name = key.rpartition("/")
            self._listed.setdefault(parent, {})[name] = version

    def _pack_sizes(self, keys: Sequence[str]) -> list[int]:
        """Return the size of each pack, or -1. A restore asks without having listed all packs."""
        # The packs of one run have a common prefix, so one request finds up to 1,000 of them.
        prefixes = {key.rpartition("-")[0] for key in keys if self._listed_version(key) is None}
        for found in self._executor.map(self._find, prefixes):
            self._remember(found)
        for key in keys:
            position = bisect_left(self._sorted_packs, key)
            if self._sorted_packs[position : position + 1] != [key]:
                self._sorted_packs.insert(position, key)
        return [version.size if version else -1 for version in map(self._listed_version, keys)]

    def _find(self, prefix: str) -> dict[str, Version]:
        return self._client.outages.run(partial(self._find_once, prefix))

    def _find_once(self, prefix: str) -> dict[str, Version]:
        if _is_mutable(prefix):
            return dict(self._client.current_objects(prefix))
        oldest: dict[str, Version] = {}
        # S3 lists the versions of an object from the newest to the oldest.
        for key, version in self._client.versions(prefix):
            if key not in oldest or version.modified_at <= oldest[key].modified_at:
                oldest[key] = version
        return oldest

    def _look_up(self, key: str) -> Version:
        if (version := self._find(key).get(key)) is None:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
        return version

    def _listed_version(self, key: str) -> Version | None:
        directory, _, name = key.rpartition("/")
        return self._listed.get(directory, {}).get(name)

    def _version(self, key: str) -> Version:
        return self._listed_version(key) or self._look_up(key)

    def _size(self, key: str) -> int:
        try:
            return self._version(key).size
        except FileNotFoundError:
            return -1

    def _inspect(self, request: Request, keys: Sequence[str]) -> Reply:
        if request.operation is Operation.STAMPS:
            return Reply(names=list(map(self._stamp, keys)))
        starts = list(self._executor.map(partial(self._read_start, request.numbers[0]), keys))
        return Reply([size for size, _ in starts], [start for _, start in starts])

    def _stamp(self, key: str) -> bytes:
        try:
            version = self._version(key)
        except FileNotFoundError:
            return b""
        # Some servers change the time of a version when its lock is extended.
        identity = version.modified_at if version.id in {"", "null"} else version.id
        return f"{version.size}/{identity}".encode()

    def _read_start(self, length: int, key: str) -> tuple[int, bytes]:
        try:
            version = self._version(key)
            end = min(length, version.size)
            return version.size, self._client.get(key, version.id, 0, end) if end else b""
        except FileNotFoundError:
            return 0, b""

    def _locked_until(self, operation: Operation, key: str) -> int:
        lock = self._client.lock(key, self._version(key).id)
        return lock.until if lock.is_compliance or operation is Operation.RETENTIONS else 0

    def _extend_lock(self, until: int, key: str) -> None:
        version = self._version(key).id
        lock = self._client.lock(key, version)
        if lock.until < until or not lock.is_compliance:
            self._client.set_lock(key, version, max(until, lock.until))

    def _delete(self, key: str) -> None:
        until = self._client.lock(key, self._look_up(key).id).until
        if until > time.time():
            when = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(until))
            raise BucketError(f"object lock protects {key} until {when}", errno.EBUSY)
        self._client.delete_versions(key)


def _is_mutable(key: str) -> bool:
    return key.startswith(f"{_WORK}/")
