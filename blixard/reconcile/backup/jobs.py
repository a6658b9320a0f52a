"""Tracks the backups and restores that are running on this node."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from msgspec.structs import replace

from blixard.images.blobs.verify import ProgressListener
from blixard.model.requests import BackupJob


class BackupJobs:
    """This node's running jobs. They are not replicated, because a job ends with its daemon."""

    def __init__(self) -> None:
        self._jobs: set[_RunningJob] = set()

    def running(self) -> list[BackupJob]:
        """Return the running jobs with their newest progress."""
        return [running.view() for running in self._jobs]

    @contextmanager
    def track(
        self, job: BackupJob, progress: ProgressListener | None
    ) -> Iterator[ProgressListener]:
        """Include a job in `running` until the context exits.

        Yield a listener that records the job's progress and passes it on to `progress`.
        """
        running = _RunningJob(job, progress)
        self._jobs.add(running)
        try:
            yield running.on_progress
        finally:
            self._jobs.remove(running)


class _RunningJob:
    def __init__(self, job: BackupJob, progress: ProgressListener | None) -> None:
        self._job, self._progress = job, progress
        self._bytes = (0, 0)

    def on_progress(self, done_bytes: int, total_bytes: int | None) -> None:
        # Set both values in one assignment, because other threads call this method.
        self._bytes = (done_bytes, total_bytes or 0)
        if self._progress is not None:
            self._progress(done_bytes, total_bytes)

    def view(self) -> BackupJob:
        done_bytes, total_bytes = self._bytes
        return replace(self._job, done_bytes=done_bytes, total_bytes=total_bytes)
