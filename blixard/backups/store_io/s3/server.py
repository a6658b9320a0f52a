"""Answers the daemon's requests for a bucket over one connection. Every function blocks.

The bucket appears as a directory that has the layout of a store. Objects outside `work` are written
only once, so the oldest version of such an object is the genuine one. Newer versions and delete
markers are ignored: anyone with the credentials can add them, even to a locked object.
"""

from __future__ import annotations

import errno
import os
import socket
import stat
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path, PurePosixPath

from blixard.backups.store_io import protocol
from blixard.backups.store_io.protocol import (
    BucketError,
    DisconnectedError,
    Operation,
    Reply,
    Request,
)
from blixard.backups.store_io.s3.bucket_file import read_bucket_file
from blixard.backups.store_io.s3.client import BucketClient, Version
from blixard.backups.store_io.s3.downloads import Downloads
from blixard.backups.store_io.s3.uploads import Uploads

_REQUESTS_MAX = 8
"""Concurrent S3 requests of one job."""
_PROGRESS_SECONDS = 1.0
_WORK, _PACKS = "work", "packs"

_Result = tuple[Reply, list[bytes]]


def serve(connection: socket.socket, bucket_file: Path) -> None:
    """Answer requests until the daemon closes the connection; then abort the uploads."""
    job, worker = _Job(bucket_file), ThreadPoolExecutor(1)
    try:
        with connection, suppress(DisconnectedError):
            while True:
                _answer_request(connection, job, worker)
    finally:
        job.close()
        worker.shutdown(wait=False)


def _answer_request(connection: socket.socket, job: _Job, worker: ThreadPoolExecutor) -> None:
    request, payload_bytes = protocol.receive(connection, Request)
    result = worker.submit(job.execute, request, protocol.receive_bytes(connection, payload_bytes))
    # A long listing or a slow upload must not look like a hung server to the daemon.
    while not wait([result], _PROGRESS_SECONDS).done:
        if job.has_progressed:
            job.has_progressed = False
            protocol.send(connection, Reply(is_pending=True))
    protocol.send(connection, *result.result())


class _Job:
    """Reads the bucket file on first use, so that new credentials need no restart."""

    def __init__(self, bucket_file: Path) -> None:
        self._bucket_file = bucket_file
        self._executor = ThreadPoolExecutor(_REQUESTS_MAX)
        self._bucket: _Bucket | None = None
        self.has_progressed = False

    def execute(self, request: Request, payload: bytes) -> _Result:
        key = str(PurePosixPath(os.fsdecode(request.path)).relative_to(self._bucket_file))
        try:
            if self._bucket is None:
                client = BucketClient(read_bucket_file(self._bucket_file), self._note_progress)
                uploads = Uploads(client, self._executor, self._note_progress)
                self._bucket = _Bucket(client, self._executor, uploads)
            return self._bucket.execute(request, key, payload)
        except BucketError as error:
            return Reply(errno=error.errno or 0, message=error.strerror or ""), []
        except OSError as error:
            return Reply(errno=error.errno or errno.EREMOTEIO), []
        except Exception as error:  # boto3 can raise anything for a malformed response
            message = f"the server's response is not valid S3 ({type(error).__name__})"
            return Reply(errno=errno.EREMOTEIO, message=message), []

    def close(self) -> None:
        if self._bucket is not None:
            self._bucket.uploads.cancel()
        self._executor.shutdown(wait=False, cancel_futures=True)

    def _note_progress(self) -> None:
        self.has_progressed = True


class _Bucket:
    def __init__(
        self, client: BucketClient, executor: ThreadPoolExecutor, uploads: Uploads
    ) -> None:
        self._client, self._executor, self.uploads = client, executor, uploads
        self._downloads = Downloads(client, executor)
        self._listed: dict[str, dict[str, Version]] = {}
        """The objects that this job has seen, by directory and name."""
        self._open_objects: dict[int, tuple[str, Version]] = {}
        self._handles = count()

    def execute(self, request: Request, key: str, payload: bytes) -> _Result:
        names = [os.fsdecode(name) for name in request.names]
        match request.operation:
            case Operation.READ:
                data = self._downloads.read(*self._open_objects[request.handle], request.ranges)
                return Reply([len(part) for part in data]), data
            case Operation.LIST:
                return Reply(names=[os.fsencode(name) for name in self._list(key)]), []
            case Operation.URL:
                return Reply(names=[self._client.url.encode()]), []
            case Operation.CLOSE:
                del self._open_objects[request.handle]
            case Operation.UPLOAD:
                self.uploads.start(key, payload, *request.numbers)
            case Operation.SYNC:
                self.uploads.wait()
            case Operation.EXTEND_LOCKS:
                list(self._executor.map(partial(self._extend_lock, request.numbers[0]), names))
            case Operation.CREATE | Operation.MKDIR | Operation.UNLINK:
                self._change(request.operation, key, payload)
            case _:
                return Reply(self._query(request.operation, key, names)), []
        return Reply(), []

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
                return list(map(self._size, (f"{key}/{name}" for name in names)))
            case Operation.LOCKS:
                return list(self._executor.map(self._locked_until, names))
            case Operation.FREE_BYTES:
                return []
        raise BucketError(f"a bucket does not support the operation {operation.name}")

    def _change(self, operation: Operation, key: str, payload: bytes) -> None:
        if operation is Operation.MKDIR:
            raise FileExistsError(errno.EEXIST, "a bucket needs no directories")
        if operation is Operation.CREATE:
            self.uploads.start(key, payload, 0, 0)
            self.uploads.wait()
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
            for key, version in self._find(f"{directory}/").items():
                parent, _, name = key.rpartition("/")
                self._listed.setdefault(parent, {})[name] = version
        parents = (other.rpartition("/") for other in self._listed)
        subdirectories = [name for parent, _, name in parents if parent == directory]
        return [*self._listed.get(directory, ()), *subdirectories]

    def _find(self, prefix: str) -> dict[str, Version]:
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

    def _version(self, key: str) -> Version:
        directory, _, name = key.rpartition("/")
        return self._listed.get(directory, {}).get(name) or self._look_up(key)

    def _size(self, key: str) -> int:
        try:
            return self._version(key).size
        except FileNotFoundError:
            return -1

    def _locked_until(self, key: str) -> int:
        lock = self._client.lock(key, self._version(key).id)
        return lock.until if lock.is_compliance else 0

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
