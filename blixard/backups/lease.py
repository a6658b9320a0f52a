"""Who is at work in a store: a directory in `work` for each. Everything here blocks.

Whatever its holder adds to the store or takes from it is renamed out of or into that directory. So
who takes the directory away from a holder that seems dead has stopped it for certain, whatever the
clocks say, and no file system's locks are needed.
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

    WRITE = "write"  # its holder counts on the packs that it has found
    PRUNE = "prune"  # its holder removes packs, and is the only one
    SCRUB = "scrub"  # its holder verifies the store, and is the only one; it protects no pack


class Lease:
    """One that is held until `release`.

    :param owner: stands for the node, 8 hex digits.
    :param held: the names of all leases of this process; this one is among them meanwhile.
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
        """Renew it where that is due. If it is lost, whatever is done by it next says so."""
        if time.monotonic() - self._renewed >= RENEW_SECONDS:
            with suppress(OSError):
                self._renew()

    def release(self) -> None:
        """Give it up; what cannot be removed now expires."""
        self._path.remove_tree()
        self._held.discard(self.name)

    def publish(self, path: StorePath, parts: Sequence[bytes | bytearray]) -> None:
        """Have a file appear whole, and durably."""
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
        """Remove a file, if it is there."""
        gone = self._path / f"gone-{path.name}"
        try:
            path.rename(gone)
        except FileNotFoundError:
            self._check()
        else:
            gone.unlink()

    def others(self, purpose: Purpose) -> set[str]:
        """The other leases for a purpose; those whose holders are dead are removed."""
        self._check()
        self._renew()
        now = (self._path / _ALIVE).lstat().st_mtime  # by the clock that dates the others too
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
                f"backup store {self._directory.name} was unmounted meanwhile, or was out of reach "
                "for so long that the others took this work for dead: try again",
            )


def wrote(pack: str, leases: Collection[str]) -> bool:
    """Whether a pack is of one of these leases."""
    return any(name.endswith(pack.partition("-")[0]) for name in leases)
