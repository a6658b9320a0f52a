"""Caches which pack file of a backup store holds each chunk. Every function blocks.

The index is an SQLite file in the node's data directory, built from the table of chunks at the end
of each pack. With the index, a backup reads only the tables of new packs, and memory use does not
grow with the store. The index can be deleted without losing data.
"""

from __future__ import annotations

import sqlite3
import struct
import sys
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from pathlib import Path
from typing import Any

from blixard.backups.packs import DIGEST_BYTES, PackEntry
from blixard.backups.sorting import RECORD, EntrySorter
from blixard.backups.turns import Turn, taking_turn

_SETTINGS = """
PRAGMA journal_mode = WAL;
PRAGMA synchronous = NORMAL;
PRAGMA journal_size_limit = 16777216;
"""
_TABLES = """
CREATE TABLE IF NOT EXISTS {database}.packs (
    id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT UNIQUE NOT NULL, size INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS {database}.pieces (
    digest BLOB, pack INTEGER, offset INTEGER, length INTEGER, compressed INTEGER,
    PRIMARY KEY (digest, pack)) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS {database}.removed (pack INTEGER PRIMARY KEY);
"""
_SCHEMA = f"""
PRAGMA secure_delete = OFF;
{_TABLES.format(database="main")}
CREATE TEMP TABLE unsorted (digest BLOB);
CREATE TEMP TABLE noted (digest BLOB PRIMARY KEY) WITHOUT ROWID;
CREATE TEMP TABLE chosen (pack INTEGER PRIMARY KEY);
"""
_OFFSETS = """
WITH RECURSIVE offsets (at) AS (
    SELECT 0 WHERE length(:digests)
    UNION ALL SELECT at + 32 FROM offsets WHERE at + 32 < length(:digests))
"""
"""Splits concatenated digests inside SQLite, which is several times as fast as binding each."""
_QUEUE = "INSERT INTO unsorted SELECT substr(:digests, at + 1, 32) FROM offsets"
_LOCATE = """
SELECT (SELECT group_concat(name, ' ') FROM pieces CROSS JOIN packs ON id = pack
        WHERE digest = substr(:digests, at + 1, 32)) AS names, group_concat(at, ' ')
FROM offsets GROUP BY names
"""
_PACKS_PER_REMOVED_MIN = 8
_QUERY_BATCH = 512
_INSERT_BATCH = 128
"""Rows per statement. Each statement has to get the GIL back, which can take longer than a row."""
_RECORDS = struct.Struct(">" + RECORD.format[1:] * _INSERT_BATCH)
_BUSY_SECONDS = 100.0
_inserting: list[Path | None] = []
"""The index of each running insertion, whose rows belong to no pack yet."""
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
        self._path, self._db = path, connect(path, _SCHEMA)
        self._db.set_progress_handler(heartbeat, 1_000_000)
        self._heartbeat = heartbeat

    def close(self) -> None:
        """Close the connection."""
        self._db.close()

    @property
    def is_temporary(self) -> bool:
        """Whether the index was built for this connection, and is not a file of earlier jobs."""
        return self._path is None

    def reset(self) -> None:
        """Delete the damaged file, and continue with an empty temporary index.

        The marks of needed chunks are kept. Other connections keep using the deleted file.
        """
        assert self._path is not None
        # SQLite prefers a temporary table to a table of the same name in the file.
        self._db.executescript(_TABLES.format(database="temp"))
        discard(self._path)
        self._path = None

    def entries_before_reset(self, pack: str) -> list[PackEntry]:
        """Return a pack's table according to the deleted file."""
        select = (
            "SELECT digest, offset, length, compressed "
            "FROM main.pieces JOIN main.packs ON id = pack WHERE name = ?"
        )
        return [PackEntry(*row) for row in self._db.execute(select, [pack])]

    def last_pack_id(self) -> int:
        """Return the ID of the pack that was added last. Later packs get higher IDs."""
        return int(self._db.execute("SELECT max(id) FROM packs").fetchall()[0][0] or 0)

    def packs(self) -> Iterator[tuple[int, str, int]]:
        """Yield the ID, the name and the size of each indexed pack."""
        return self._db.execute("SELECT id, name, size FROM packs")

    def pack_size(self, pack: str) -> int | None:
        """Return the size that a pack had when it was indexed."""
        rows = self._db.execute("SELECT size FROM packs WHERE name = ?", [pack]).fetchall()
        return rows[0][0] if rows else None

    def add(self, pack: str, size: int, entries: Iterable[PackEntry]) -> None:
        """Add a pack's table, unless another connection has already added it."""
        with self._db:
            row = self._db.execute("INSERT OR IGNORE INTO packs VALUES (NULL, ?, ?)", (pack, size))
            if row.rowcount:
                rows = [(entry[0], row.lastrowid, *entry[1:]) for entry in entries]
                self._db.executemany("INSERT OR IGNORE INTO pieces VALUES (?, ?, ?, ?, ?)", rows)

    def taking_turn(self, work: str, heartbeat: Callable[[], None]) -> AbstractContextManager[Turn]:
        """Wait while another job of this node adds the same packs, which `work` identifies."""
        return taking_turn((self._path or self, work), heartbeat)

    def add_packs(
        self,
        sizes: Mapping[str, int],
        read_table: Callable[[str], Iterable[PackEntry] | None],
        on_progress: Callable[[], None] = lambda: None,
    ) -> None:
        """Add many packs, which other connections see only when all are complete.

        Digests are random, so inserting each table separately would rewrite a page of the index for
        each chunk. Inserting all entries in order writes each page once.

        :param read_table: returns None for a pack to omit.
        """
        if not sizes:
            return
        with closing(EntrySorter(len(sizes))) as sorter:
            packs: list[str] = []
            for pack in sorted(sizes):  # the order in which a bucket reads ahead
                if (entries := read_table(pack)) is not None:
                    sorter.add(len(packs), entries)
                    packs.append(pack)
                on_progress()
            _inserting.append(self._path)
            try:
                with self._db as db:
                    ids = self._reserve_ids(len(packs))
                    # The rows of an interrupted insertion are cleaned up like those of old packs.
                    db.executemany("INSERT INTO removed VALUES (?)", zip(ids))
                for records in sorter.partitions():
                    self._insert_records(records, ids.start)
                    self._heartbeat()
                    on_progress()
                with self._db as db:
                    rows = ((id_, pack, sizes[pack]) for id_, pack in enumerate(packs, ids.start))
                    db.executemany("INSERT OR IGNORE INTO packs VALUES (?, ?, ?)", rows)
                    db.execute("DELETE FROM removed WHERE (SELECT 1 FROM packs WHERE id = pack)")
            finally:
                _inserting.remove(self._path)

    def _reserve_ids(self, count: int) -> range:
        """Return unused pack IDs. AUTOINCREMENT never assigns the ID of a deleted row again."""
        first = self._db.execute("INSERT INTO packs VALUES (NULL, 'first', 0)").lastrowid
        assert first is not None
        self._db.execute("INSERT INTO packs VALUES (?, 'end', 0)", [first + count + 1])
        self._db.execute("DELETE FROM packs WHERE id >= ?", [first])
        return range(first, first + count)

    def _insert_records(self, records: bytes, first_id: int) -> None:
        insert, row = "INSERT OR IGNORE INTO pieces VALUES ", f"(?, ? + {first_id}, ?, ?, ?)"
        end = len(records) - len(records) % _RECORDS.size
        with self._db as db:  # short transactions let other jobs write in between
            batches = _RECORDS.iter_unpack(records[:end])
            db.executemany(insert + ", ".join([row] * _INSERT_BATCH), batches)
            db.executemany(insert + row, RECORD.iter_unpack(records[end:]))

    def remove_packs(self, packs: Iterable[str]) -> None:
        """Remove packs that no longer exist from the index.

        Finding their chunks takes a scan of the whole index, which waits until many packs have been
        removed. Queries ignore those chunks meanwhile.
        """
        with self._db as db:
            names = [(pack,) for pack in packs]
            db.executemany("INSERT INTO removed SELECT id FROM packs WHERE name = ?", names)
            db.executemany("DELETE FROM packs WHERE name = ?", names)
            counts = "SELECT (SELECT count(*) FROM removed), (SELECT count(*) FROM packs)"
            ((removed, remaining),) = db.execute(counts).fetchall()
            if removed * _PACKS_PER_REMOVED_MIN < remaining or self._path in _inserting:
                return
            # An insertion that starts from now on gets higher IDs.
            end_id = self._reserve_ids(0).start
            db.execute("DELETE FROM removed")
        for first_byte in range(256):  # short transactions let other jobs write in between
            with self._db:
                self._db.execute(
                    "DELETE FROM pieces WHERE digest BETWEEN ? AND ? "
                    "AND pack < ? AND pack NOT IN (SELECT id FROM packs)",
                    (bytes([first_byte]), bytes([first_byte]) + b"\xff" * DIGEST_BYTES, end_id),
                )

    def locate(self, digests: bytes) -> dict[tuple[str, ...], list[int]]:
        """Group concatenated digests by the packs that hold them, and return their offsets."""
        return {
            tuple(map(sys.intern, (names or "").split())): list(map(int, offsets.split()))
            for names, offsets in self._db.execute(_OFFSETS + _LOCATE, {"digests": digests})
        }

    def find(self, digests: Sequence[bytes]) -> Iterator[tuple[str, PackEntry]]:
        """Yield every pack and entry that holds one of these chunks."""
        select = (
            "SELECT name, digest, offset, length, compressed "
            "FROM pieces CROSS JOIN packs ON id = pack"
        )
        for row in self._query_digests(select, digests):
            yield row[0], PackEntry._make(row[1:])

    def mark_needed(self, digests: Iterable[bytes]) -> None:
        """Mark chunks as needed by a backup, so that pruning keeps them.

        The marks are in a temporary table that is private to this connection.
        """
        with self._db:
            rows = [(digest,) for digest in digests]
            self._db.executemany("INSERT OR IGNORE INTO noted VALUES (?)", rows)

    @contextmanager
    def marking_needed(self) -> Iterator[Callable[[bytes], None]]:
        """Provide a function that takes concatenated digests, and mark them all at the end.

        Sorting the digests first avoids a random disk access for each of them.
        """

        def queue(digests: bytes) -> None:
            with self._db:
                self._db.execute(_OFFSETS + _QUEUE, {"digests": digests})

        yield queue
        with self._db:
            self._db.execute("INSERT OR IGNORE INTO noted SELECT digest FROM unsorted ORDER BY 1")
            self._db.execute("DELETE FROM unsorted")

    def filter_needed(self, digests: Sequence[bytes]) -> set[bytes]:
        """Return the given digests that are marked as needed."""
        return {row[0] for row in self._query_digests("SELECT digest FROM noted", digests)}

    def locate_needed(self) -> list[tuple[str, ...]]:
        """Return each distinct group of packs that hold a needed chunk; () for a missing chunk."""
        rows = self._db.execute(
            "SELECT DISTINCT (SELECT group_concat(name, ' ') FROM pieces CROSS JOIN packs "
            "ON id = pack WHERE digest = noted.digest) FROM noted"
        )
        return [tuple((names or "").split()) for (names,) in rows]

    def needed_bytes(self, packs: Iterable[str]) -> dict[str, int]:
        """Return the size of the needed chunks in each pack.

        A chunk that is in several packs counts only in the pack whose name sorts first.
        """
        self._select_packs(packs)
        rows = self._db.execute(
            "SELECT first, sum(length) FROM (SELECT min(name) AS first, length FROM noted "
            "CROSS JOIN pieces USING (digest) CROSS JOIN chosen USING (pack) "
            "CROSS JOIN packs ON id = pack GROUP BY noted.digest) GROUP BY first"
        )
        return {sys.intern(pack): size for pack, size in rows}

    def indispensable_packs(self, kept: Iterable[str]) -> set[str]:
        """Return the packs that have a needed chunk which none of the `kept` packs has."""
        self._select_packs(kept)
        rows = self._db.execute(
            "SELECT DISTINCT name FROM noted CROSS JOIN pieces USING (digest) CROSS JOIN packs "
            "ON id = pack WHERE NOT EXISTS (SELECT 1 FROM pieces AS other CROSS JOIN chosen "
            "USING (pack) WHERE other.digest = noted.digest)"
        )
        return {row[0] for row in rows}

    def are_all_needed_in(self, tables: Iterable[Iterable[PackEntry]]) -> bool:
        """Return whether these tables have every needed chunk. The indexed packs play no part."""
        with self._db:
            self._db.execute("DELETE FROM unsorted")
            for table in tables:
                self._db.executemany("INSERT INTO unsorted VALUES (?)", (e[:1] for e in table))
            query = "SELECT digest FROM noted EXCEPT SELECT digest FROM unsorted ORDER BY 1 LIMIT 1"
            missing = self._db.execute(query).fetchall()
            self._db.execute("DELETE FROM unsorted")
        return not missing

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
            self._db.executemany(choose, ((pack,) for pack in packs))

    def _query_digests(self, select: str, digests: Sequence[bytes]) -> Iterator[Any]:
        for at in range(0, len(digests), _QUERY_BATCH):
            batch = digests[at : at + _QUERY_BATCH]
            query = f"{select} WHERE digest IN ({','.join('?' * len(batch))})"
            yield from self._db.execute(query, batch).fetchall()


def connect(path: Path | None, schema: str) -> sqlite3.Connection:
    """Open a database that several jobs share, or a temporary database if `path` is None."""
    if path is not None:
        path.parent.mkdir(mode=0o700, exist_ok=True)
    db = sqlite3.connect(path or "", timeout=_BUSY_SECONDS)
    try:
        with _schema_lock:
            db.executescript(_SETTINGS + schema)
    except BaseException:
        db.close()
        raise
    return db


def discard(path: Path) -> None:
    """Delete a damaged index."""
    for suffix in ("", "-wal", "-shm"):
        with suppress(OSError):
            path.with_name(path.name + suffix).unlink()
