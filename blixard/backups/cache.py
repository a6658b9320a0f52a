"""Caches what a node has read from the immutable files of a store. Every function blocks.

The cache is an SQLite file next to the chunk index. An entry is returned only if its checksum
matches its value, its key, the store's ID and the stamps that its files have in the store now. A
damaged, outdated or foreign entry is therefore only a miss, and so is any error of the database.
The entries of an encrypted store are encrypted.
"""

from __future__ import annotations

import hmac
import sqlite3
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import structlog

from blixard.backups import index
from blixard.backups.directory import StoreDirectory
from blixard.backups.manifest import BackupLabel
from blixard.backups.packs import DIGEST_BYTES

_log = structlog.get_logger(__name__)

_SCHEMA = "CREATE TABLE IF NOT EXISTS entries (name TEXT PRIMARY KEY, backups TEXT, value BLOB);"
_DAY_SECONDS = 86400


class CacheKey(NamedTuple):
    """Identifies an entry, which replaces any earlier entry with the same `name`.

    `stamps` has the stamp of each manifest from which the value is derived. A change to the format
    of a value needs a new name.
    """

    name: str
    stamps: Mapping[BackupLabel, str] = {}


class StoreCache:
    """One job's connection to the cache.

    :param path: None for a cache that keeps nothing.
    """

    def __init__(self, path: Path | None, directory: StoreDirectory) -> None:
        self._path, self._directory = path, directory
        self._db: sqlite3.Connection | None = None
        if path is not None:
            with self._closed_on_error(OSError):
                self._db = index.connect(path, _SCHEMA)

    def close(self) -> None:
        """Close the connection."""
        db, self._db = self._db, None
        if db is not None:
            db.close()

    def get(self, key: CacheKey) -> bytes | None:
        """Return an entry's value, or None if there is no valid entry."""
        rows = []
        if self._db is not None:
            with self._closed_on_error():
                query = "SELECT value FROM entries WHERE name = ? AND typeof(value) = 'blob'"
                rows = self._db.execute(query, [key.name]).fetchall()
        for (stored,) in rows:
            checksum = stored[:DIGEST_BYTES]
            value = self._directory.cipher.decrypt(stored[DIGEST_BYTES:], checksum)
            if hmac.compare_digest(checksum, self._checksum(key, value)):
                return value
        return None

    def put(self, *entries: tuple[CacheKey, bytes]) -> None:
        """Store entries."""
        if self._db is None or not entries:
            return
        rows = []
        for key, value in entries:
            checksum = self._checksum(key, value)
            stored = checksum + self._directory.cipher.encrypt(value, checksum)
            rows.append((key.name, " ".join(label.file_name for label in key.stamps), stored))
        with self._closed_on_error(), self._db as db:
            self._remove_obsolete_daily(db)
            db.executemany("INSERT OR REPLACE INTO entries VALUES (?, ?, ?)", rows)

    def _checksum(self, key: CacheKey, value: bytes) -> bytes:
        files = (f"{label.file_name}={stamp}" for label, stamp in key.stamps.items())
        context = " ".join((self._directory.id, key.name, *files))
        return self._directory.cipher.digest(f"{context}\n".encode() + value)

    def _remove_obsolete_daily(self, db: sqlite3.Connection) -> None:
        """Remove the entries of the backups that any node has deleted."""
        today = int(time.time()) // _DAY_SECONDS
        if db.execute("PRAGMA user_version").fetchall() == [(today,)]:
            return
        existing = set(self._directory.manifest_names())
        rows = db.execute("SELECT name, backups FROM entries")
        obsolete = [row[:1] for row in rows if not existing.issuperset(str(row[1]).split())]
        db.executemany("DELETE FROM entries WHERE name = ?", obsolete)
        db.execute(f"PRAGMA user_version = {today}")

    @contextmanager
    def _closed_on_error(self, *other_errors: type[Exception]) -> Iterator[None]:
        errors: tuple[type[Exception], ...] = (sqlite3.Error, *other_errors)
        try:
            yield
        except errors as error:
            _log.warning(
                "continuing without the cache of a backup store",
                store=self._directory.name,
                error=str(error),
            )
            self.close()
            if type(error) is sqlite3.DatabaseError and self._path is not None:
                index.discard(self._path)
