"""Repeats a job's reads while the S3 server is unreachable. Any thread may call each method."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import TypeVar

from blixard.backups.store_io.protocol import BucketError

T = TypeVar("T")

RETRY_SECONDS = 2.0
"""The pause after a request has used up the attempts of boto3, which has its own backoff."""


class OutageError(BucketError):
    """A failure that can end without any change on this host, such as a timeout or status 503."""


class OutageRetries:
    """Retries until no read of the job has made progress for `tolerated_seconds`.

    All reads share that deadline. Otherwise each queued read would wait for the full time again.
    """

    def __init__(self) -> None:
        self.tolerated_seconds = 0.0
        self._failing_since: float | None = None
        self._cancelled = threading.Event()

    def run(self, read: Callable[[], T]) -> T:
        """Call `read` until it raises no `OutageError`, or the deadline has passed."""
        while True:
            try:
                return read()
            except OutageError:
                since = self._failing_since = self._failing_since or time.monotonic()
                is_too_long = time.monotonic() - since >= self.tolerated_seconds
                if is_too_long or self._cancelled.wait(RETRY_SECONDS):
                    raise

    def note_progress(self) -> None:
        """Record that data has arrived, which ends the outage."""
        self._failing_since = None

    def cancel(self) -> None:
        """Stop all retries."""
        self._cancelled.set()
