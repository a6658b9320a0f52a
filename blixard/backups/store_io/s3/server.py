"""Answers the daemon's requests for a bucket over one connection. Every function blocks."""

from __future__ import annotations

import errno
import os
import socket
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING

from blixard.backups.store_io import protocol
from blixard.backups.store_io.protocol import BucketError, DisconnectedError, Reply, Request
from blixard.backups.store_io.s3.bucket_file import read_bucket_file
from blixard.backups.store_io.task_runner import TASK_OPERATIONS, TaskRunner
from blixard.fileio.descriptors import SharedDescriptor

if TYPE_CHECKING:
    from blixard.backups.store_io.s3.operations import BucketOperations

_PROGRESS_SECONDS = 1.0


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
    request, payload_bytes, descriptor = protocol.receive_request(connection)
    payload = protocol.receive_bytes(connection, payload_bytes)
    result = worker.submit(job.execute, request, payload, descriptor)
    # A long listing or a slow upload must not look like a hung server to the daemon.
    while not wait([result], _PROGRESS_SECONDS).done:
        if job.take_progress():
            protocol.send(connection, Reply(is_pending=True))
    protocol.send(connection, *result.result())


class _Job:
    """Reads the bucket file on first use, so that new credentials need no restart."""

    def __init__(self, bucket_file: Path) -> None:
        self._bucket_file = bucket_file
        self._operations: BucketOperations | None = None
        self._tasks: TaskRunner | None = None
        self._has_progressed = self._is_loading = False

    def execute(
        self, request: Request, payload: bytes, descriptor: SharedDescriptor | None
    ) -> tuple[Reply, list[bytes]]:
        key = str(PurePosixPath(os.fsdecode(request.path)).relative_to(self._bucket_file))
        try:
            self._operations = self._operations or self._open()
            if request.operation in TASK_OPERATIONS:
                self._tasks = self._tasks or TaskRunner(self._operations)
                return self._tasks.execute(request, key, descriptor), []
            return self._operations.execute(request, key, payload)
        except BucketError as error:
            return Reply(errno=error.errno or 0, message=error.strerror or ""), []
        except OSError as error:
            return Reply(errno=error.errno or errno.EREMOTEIO), []
        except Exception as error:  # boto3 can raise anything for a malformed response
            message = f"the server's response is not valid S3 ({type(error).__name__})"
            return Reply(errno=errno.EREMOTEIO, message=message), []

    def take_progress(self) -> bool:
        """Return whether the job has made progress since the last call."""
        has_progressed, self._has_progressed = self._has_progressed, False
        # A job that waits for the end of an outage has its own deadline.
        is_waiting = self._operations is not None and self._operations.tolerates_outages
        return has_progressed or self._is_loading or is_waiting

    def close(self) -> None:
        if self._tasks is not None:
            self._tasks.close()
            self._tasks = None
        if self._operations is not None:
            self._operations.close()

    def _open(self) -> BucketOperations:
        file = read_bucket_file(self._bucket_file)
        # Loading boto3 can take many seconds on a busy host, which is not the server's fault.
        self._is_loading = True
        try:
            from blixard.backups.store_io.s3.operations import BucketOperations  # noqa: PLC0415

            return BucketOperations(file, self._note_progress)
        finally:
            self._is_loading = False

    def _note_progress(self) -> None:
        self._has_progressed = True
