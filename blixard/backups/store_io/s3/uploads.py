"""Uploads objects in the background, a few at a time and at a limited rate."""

from __future__ import annotations

import io
import threading
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor, Future
from functools import partial

from blixard.backups.store_io.s3.client import BucketClient

UPLOADS_MAX = 2
"""Concurrent uploads of one job. Each upload holds a pack in memory."""


class _CancelledError(BaseException):
    """Ends an upload. boto3 would retry the upload after an ordinary exception."""


class _PacedBody(io.BytesIO):
    def __init__(self, data: bytes, pace: Callable[[int], None]) -> None:
        super().__init__(data)
        self._pace = pace

    def read(self, size: int | None = -1, /) -> bytes:
        block = super().read(size)
        self._pace(len(block))
        return block


class Uploads:
    """The uploads of one job.

    :param on_progress: called whenever an upload has sent data.
    """

    def __init__(
        self, client: BucketClient, executor: Executor, on_progress: Callable[[], None]
    ) -> None:
        self._client, self._executor, self._on_progress = client, executor, on_progress
        self._running: deque[Future[None]] = deque()
        self._cancelled = threading.Event()
        self._pace_lock = threading.Lock()
        self._next_send_at = 0.0

    def start(self, key: str, data: bytes, lock_until: int, bytes_per_second: int) -> None:
        """Start an upload, and wait until there is room for the next upload.

        :raises BucketError: if this upload or an earlier upload has failed.
        """
        body = _PacedBody(data, partial(self._pace, bytes_per_second))
        self._running.append(self._executor.submit(self._client.put, key, data, body, lock_until))
        self.wait(running_max=UPLOADS_MAX - 1)

    def wait(self, running_max: int = 0) -> None:
        """Wait until at most `running_max` uploads are running.

        :raises BucketError: if an upload has failed. Every later call raises the error too, so
            that no manifest can follow a lost pack.
        """
        while len(self._running) > running_max:
            self._running[0].result()
            self._running.popleft()

    def cancel(self) -> None:
        """Abort the running uploads. S3 creates no object for an incomplete upload."""
        self._cancelled.set()

    def _pace(self, bytes_per_second: int, length: int) -> None:
        with self._pace_lock:
            now = time.monotonic()
            duration = length / bytes_per_second if bytes_per_second else 0.0
            self._next_send_at = max(self._next_send_at, now) + duration
            delay = self._next_send_at - now
        if self._cancelled.wait(delay):
            raise _CancelledError
        self._on_progress()
