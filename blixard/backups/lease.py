"""Implements leases on a store, each a directory in `work`. Every function blocks.

A lease holder adds or removes files only by renaming them out of or into its lease directory. So
removing the directory of a holder that seems dead reliably fences that holder, regardless of clock
errors and without file system locks.
"""

from __future__ import annotations

import os
import re
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from enum import StrEnum

from blixard.backups import directory as files
from blixard.backups.directory import Directory
from blixard.backups.store_io.path import StorePath
from blixard.model.errors import BlixardError, Code

RENEW_SECONDS = 60.0
EXPIRES_SECONDS = 900.0

_LEASE = re.compile(r"(write|prune|scrub|ended)-([0-9a-f]{8})-([0-9a-f]{16})")
_ALIVE = "alive"


class Purpose(StrEnum):
    """What a lease is for."""

    WRITE = "write"  # the holder relies on the packs that it has found
    PRUNE = "prune"  # exclusive; the holder removes packs
    SCRUB = "scrub"  # exclusive; the holder verifies the store and protects no pack


class Lease:
    """A lease, held until `release`.

    :param owner: 8 hex digits that identify the node.
    :param held: the names of this process's leases; this lease adds itself while it is held.
    """

    def __init__(self, directory: Directory, purpose: Purpose, owner: str, held: set[str]) -> None:
        self._directory, self._owner, self._held = directory, owner, held
        self.purpose = purpose
        self.token = os.urandom(8).hex()
        self.name = f"{purpose}-{owner}-{self.token}"
        self._path = directory.work / self.name
        self._renewed = 0.0
        files.make(directory.work)
        held.add(self.name)
        try:
            self._path.mkdir()
            self._renew()
        except BaseException:
            self.release()
            raise

    def keep(self) -> None:
        """Renew the lease if due. A lost lease is reported by the next operation that uses it."""
        if time.monotonic() - self._renewed >= RENEW_SECONDS:
            with suppress(OSError):
                self._renew()

    def release(self) -> None:
        """Release the lease. If its directory cannot be removed now, the lease expires later."""
        self._path.remove_tree()
        self._held.discard(self.name)

    def publish(self, path: StorePath, parts: Sequence[bytes | bytearray]) -> None:
        """Write a file atomically and durably."""
        draft = self._path / "draft"
        try:
            draft.create(parts)
            place = self._directory.path
            for part in path.parent.location.relative_to(place.location).parts:
                files.make(place := place / part)
            draft.rename(path)
        except OSError:
            self._check()
            draft.unlink(missing_ok=True)
            raise
        path.parent.sync()

    def remove(self, path: StorePath) -> None:
        """Remove a file if it exists."""
        gone = self._path / f"gone-{path.name}"
        try:
            path.rename(gone)
        except FileNotFoundError:
            self._check()
        else:
            gone.unlink()

    def others(self, purpose: Purpose) -> set[str]:
        """Return the other live leases for a purpose, and remove the leases of dead holders."""
        self._check()
        self._renew()
        now = (self._path / _ALIVE).lstat().st_mtime  # the store's clock, as for other leases
        found = set()
        for name in self._directory.work.names():
            if name == self.name or (match := _LEASE.fullmatch(name)) is None:
                continue
            crashed = match[2] == self._owner and name not in self._held
            if match[1] == "ended" or crashed or now - self._last_sign(name) > EXPIRES_SECONDS:
                self._end(name, f"ended-{match[2]}-{match[3]}")
            elif match[1] == purpose:
                found.add(name)
        return found

    def _last_sign(self, name: str) -> float:
        for path in (self._directory.work / name / _ALIVE, self._directory.work / name):
            with suppress(FileNotFoundError, NotADirectoryError):
                return path.lstat().st_mtime
        return 0.0

    def _end(self, name: str, ended: str) -> None:
        work = self._directory.work
        with suppress(FileNotFoundError):
            (work / name).rename(work / ended)
        (work / ended).remove_tree()

    def _renew(self) -> None:
        self._renewed = time.monotonic()
        (self._path / _ALIVE).touch()

    def _check(self) -> None:
        if not self._path.is_dir():
            raise BlixardError(
                Code.UNAVAILABLE,
                f"backup store {self._directory.name} was unmounted during this job, or was "
                "unreachable until the job's lease expired: try again",
            )


def wrote(pack: str, leases: Collection[str]) -> bool:
    """Return whether a pack was written under one of these leases."""
    return any(name.endswith(pack.partition("-")[0]) for name in leases)
