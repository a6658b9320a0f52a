"""Caches which pack file of a backup store holds each chunk. Every function blocks.

The index is an SQLite file in the node's data directory, built from the table of chunks at the end
of each pack. With the index, a backup reads only the tables of new packs, and memory use does not
grow with the store. The index can be deleted without losing data.
"""

from __future__ import annotations

import sqlite3
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from blixard.backups.packs import PackEntry

_SCHEMA = """
PRAGMA journal_mode = WAL;
PRAGMA synchronous = NORMAL;
PRAGMA journal_size_limit = 16777216;
CREATE TABLE IF NOT EXISTS packs (
    id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT UNIQUE NOT NULL, size INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS pieces (
    digest BLOB, pack INTEGER, offset INTEGER, length INTEGER, compressed INTEGER,
    PRIMARY KEY (digest, pack)) WITHOUT ROWID;
CREATE TEMP TABLE noted (digest BLOB PRIMARY KEY) WITHOUT ROWID;
CREATE TEMP TABLE chosen (pack INTEGER PRIMARY KEY);
"""
_QUERY_BATCH = 512
_BUSY_SECONDS = 100.0
_schema_lock = threading.Lock()
"""Lets one connection at a time set up an index.

If two connections switch a new database to WAL mode at the same time, SQLite fails one of them
immediately instead of waiting for `_BUSY_SECONDS`.
"""


class ChunkIndex:
    """One connection to the index. Its methods raise sqlite3.Error.

    :param path: None for a temporary index that starts empty and is discarded by `close`.
    :param heartbeat: called periodically during a long query.
    """

    def __init__(self, path: Path | None, heartbeat: Callable[[], None]) -> None:
        if path is not None:
            path.parent.mkdir(mode=0o700, exist_ok=True)
        self._db = sqlite3.connect(path or "", timeout=_BUSY_SECONDS)
        self._db.set_progress_handler(heartbeat, 1_000_000)
        try:
            with _schema_lock:
                self._db.executescript(_SCHEMA)
        except BaseException:
            self._db.close()
            raise

    def close(self) -> None:
        """Close the connection."""
        self._db.close()

    def packs(self) -> dict[str, int]:
        """Return the size of each indexed pack, by name."""
        return dict(self._db.execute("SELECT name, size FROM packs"))

    def add(self, pack: str, size: int, entries: Iterable[PackEntry]) -> None:
        """Add a pack's table, unless another connection has already added it."""
        with self._db:
            row = self._db.execute("INSERT OR IGNORE INTO packs VALUES (NULL, ?, ?)", (pack, size))
            if row.rowcount:
                rows = [(entry[0], row.lastrowid, *entry[1:]) for entry in entries]
                self._db.executemany("INSERT OR IGNORE INTO pieces VALUES (?, ?, ?, ?, ?)", rows)

    def remove_packs(self, packs: Iterable[str]) -> None:
        """Remove packs that no longer exist from the index."""
        with self._db:
            self._db.executemany("DELETE FROM packs WHERE name = ?", [(pack,) for pack in packs])
            self._db.execute("DELETE FROM pieces WHERE pack NOT IN (SELECT id FROM packs)")

    def find(self, digests: Sequence[bytes]) -> Iterator[tuple[str, PackEntry]]:
        """Yield every pack and entry that holds one of these chunks."""
        select = (
            "SELECT name, digest, offset, length, compressed "
            "FROM pieces CROSS JOIN packs ON id = pack"
        )
        for row in self._query_digests(select, digests):
            yield row[0], PackEntry(*row[1:])

    def mark_needed(self, digests: Iterable[bytes]) -> None:
        """Mark chunks as needed by a backup, so that pruning keeps them.

        The marks are in a temporary table that is private to this connection.
        """
        with self._db:
            rows = [(digest,) for digest in digests]
            self._db.executemany("INSERT OR IGNORE INTO noted VALUES (?)", rows)

    def filter_needed(self, digests: Sequence[bytes]) -> set[bytes]:
        """Return the given digests that are marked as needed."""
        return {row[0] for row in self._query_digests("SELECT digest FROM noted", digests)}

    def needed_bytes(self, packs: Iterable[str]) -> dict[str, int]:
        """Return the size of the needed chunks in each pack.

        A chunk that is in several packs counts only in the pack whose name sorts first.
        """
        self._select_packs(packs)
        return dict(
            self._db.execute(
                "SELECT first, sum(length) FROM (SELECT min(name) AS first, length FROM noted "
                "CROSS JOIN pieces USING (digest) CROSS JOIN chosen USING (pack) "
                "CROSS JOIN packs ON id = pack GROUP BY noted.digest) GROUP BY first"
            )
        )

    def has_all_needed(self, packs: Iterable[str]) -> bool:
        """Return whether these packs contain every chunk that is marked as needed."""
        self._select_packs(packs)
        missing = self._db.execute(
            "SELECT 1 FROM noted WHERE NOT EXISTS (SELECT 1 FROM pieces CROSS JOIN chosen "
            "USING (pack) WHERE pieces.digest = noted.digest) LIMIT 1"
        )
        return not missing.fetchall()

    def _select_packs(self, packs: Iterable[str]) -> None:
        with self._db:
            self._db.execute("DELETE FROM chosen")
            choose = "INSERT INTO chosen SELECT id FROM packs WHERE name = ?"
            self._db.executemany(choose, [(pack,) for pack in packs])

    def _query_digests(self, select: str, digests: Sequence[bytes]) -> Iterator[Any]:
        for at in range(0, len(digests), _QUERY_BATCH):
            batch = digests[at : at + _QUERY_BATCH]
            query = f"{select} WHERE digest IN ({','.join('?' * len(batch))})"
            yield from self._db.execute(query, batch).fetchall()


def discard(path: Path) -> None:
    """Delete a damaged index."""
    for suffix in ("", "-wal", "-shm"):
        with suppress(OSError):
            path.with_name(path.name + suffix).unlink()
