"""Implements leases on a backup store. Every function blocks.

A lease tells other nodes that a job is using the store. It is a subdirectory of the store's `work`
directory. The lease's holder adds a file to the store only by renaming the file out of the lease
directory, and removes a file only by renaming it into that directory. Both renames fail once the
lease directory is gone. Removing the directory therefore fences a holder that seems dead: even if
the holder is still running, it can no longer add or remove files. This fencing needs neither
correct clocks nor file system locks.
"""

from __future__ import annotations

import os
import re
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from enum import StrEnum
from functools import partial
from typing import TypeVar

from blixard.backups import directory as files
from blixard.backups.directory import StoreDirectory
from blixard.backups.store_io.path import StorePath
from blixard.backups.store_io.pipeline import Pipeline
from blixard.backups.store_io.protocol import Reply
from blixard.backups.store_io.tasks import (
    WritePack,
)
from blixard.model.errors import BlixardError, Code

T = TypeVar("T")

RENEW_SECONDS = 60.0
EXPIRY_SECONDS = 900.0

_LEASE = re.compile(r"(write|prune|scrub|ended)-([0-9a-f]{8})-([0-9a-f]{16})")
_HEARTBEAT_FILE = "alive"


class LeasePurpose(StrEnum):
    """What a lease is for."""

    WRITE = "write"  # the holder may reuse existing packs, which pruning must then keep
    PRUNE = "prune"  # exclusive; the holder removes packs
    SCRUB = "scrub"  # exclusive; the holder verifies packs, which pruning may still remove


class Lease:
    """A lease, held until `release`.

    :param owner: 8 hex digits that identify the node.
    :param held_leases: the names of this process's leases; this lease adds itself while it is held.
    """

    def __init__(
        self, directory: StoreDirectory, purpose: LeasePurpose, owner: str, held_leases: set[str]
    ) -> None:
        self._directory, self._owner, self._held_leases = directory, owner, held_leases
        self.purpose = purpose
        self.token = os.urandom(8).hex()
        self.name = f"{purpose}-{owner}-{self.token}"
        self._path = directory.work / self.name
        self._renewed_at = 0.0
        files.ensure_directory(directory.work)
        held_leases.add(self.name)
        try:
            self._path.mkdir()
            self._renew()
        except BaseException:
            self.release()
            raise

    def renew_if_due(self) -> None:
        """Renew the lease if due. A lost lease is reported by the next operation that uses it."""
        if time.monotonic() - self._renewed_at >= RENEW_SECONDS:
            with suppress(OSError):
                self._renew()

    def release(self) -> None:
        """Release the lease. If its directory cannot be removed now, the lease expires later."""
        self._path.remove_tree()
        self._held_leases.discard(self.name)

    def publish(self, path: StorePath, parts: Sequence[bytes | bytearray]) -> None:
        """Write a file atomically and durably."""
        draft = self._path / "draft"
        self._publish_draft(draft, path, partial(draft.create, parts))

    def start_pack(
        self, pipeline: Pipeline, path: StorePath, digests: Sequence[bytes]
    ) -> Callable[[], Reply]:
        """Implement `Publisher.start_pack`."""
        draft = self._path / "draft-pack"
        task = pipeline.start(WritePack(path.name, digests), draft)
        return partial(self._publish_draft, draft, path, partial(pipeline.finish, task))

    def _publish_draft(self, draft: StorePath, path: StorePath, write: Callable[[], T]) -> T:
        try:
            result = write()
            parent = self._directory.path
            for part in path.parent.location.relative_to(parent.location).parts:
                files.ensure_directory(parent := parent / part)
            draft.rename(path)
        except OSError:
            self._check_held()
            draft.unlink(missing_ok=True)
            raise
        path.parent.sync()
        return result

    def remove(self, path: StorePath) -> None:
        """Remove a file if it exists."""
        removed = self._path / f"gone-{path.name}"
        try:
            path.rename(removed)
        except FileNotFoundError:
            self._check_held()
        else:
            removed.unlink()

    def other_leases(self, purpose: LeasePurpose) -> set[str]:
        """Return the other live leases for a purpose, and remove the leases of dead holders."""
        self._check_held()
        self._renew()
        # Use the modification time of this lease's heartbeat file as the current time. The file
        # server's clock sets the times of all heartbeat files, so the nodes' clocks do not matter.
        now = (self._path / _HEARTBEAT_FILE).lstat().st_mtime
        live_leases = set()
        for name in self._directory.work.list_names():
            if name == self.name or (match := _LEASE.fullmatch(name)) is None:
                continue
            crashed = match[2] == self._owner and name not in self._held_leases
            if match[1] == "ended" or crashed or now - self._last_heartbeat(name) > EXPIRY_SECONDS:
                self._revoke(name, f"ended-{match[2]}-{match[3]}")
            elif match[1] == purpose:
                live_leases.add(name)
        return live_leases

    def _last_heartbeat(self, name: str) -> float:
        for path in (self._directory.work / name / _HEARTBEAT_FILE, self._directory.work / name):
            with suppress(FileNotFoundError, NotADirectoryError):
                return path.lstat().st_mtime
        return 0.0

    def _revoke(self, name: str, ended_name: str) -> None:
        work = self._directory.work
        with suppress(FileNotFoundError):
            (work / name).rename(work / ended_name)
        (work / ended_name).remove_tree()

    def _renew(self) -> None:
        self._renewed_at = time.monotonic()
        (self._path / _HEARTBEAT_FILE).touch()

    def _check_held(self) -> None:
        if not self._path.is_dir():
            raise BlixardError(
                Code.UNAVAILABLE,
                f"backup store {self._directory.name} was unmounted during this job, or was "
                "unreachable until the job's lease expired: try again",
            )


def is_written_under(pack: str, leases: Collection[str]) -> bool:
    """Return whether the holder of one of these leases wrote a pack (a data file of the store)."""
    return any(name.endswith(pack.partition("-")[0]) for name in leases)
