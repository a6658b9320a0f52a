"""The local index of a backup store's chunks."""

from __future__ import annotations

import os
import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import count
from pathlib import Path

import pytest

from blixard.backups import sorting, turns
from blixard.backups.index import ChunkIndex
from blixard.backups.packs import PackEntry
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm.backups import (
    back_up,
    disks,
    expect_error,
    list_backups,
    restore,
    store_files,
    store_path,
)

THREADS = 4


def test_concurrent_backups_can_create_the_same_index(tmp_path: Path) -> None:
    barrier = threading.Barrier(THREADS)

    def list_packs(path: Path) -> list[tuple[int, str, int]]:
        barrier.wait()
        index = ChunkIndex(path, lambda: None)
        try:
            return list(index.packs())
        finally:
            index.close()

    with ThreadPoolExecutor(THREADS) as pool:
        for attempt in range(50):
            paths = [tmp_path / f"{attempt}.db"] * THREADS
            assert list(pool.map(list_packs, paths)) == [[]] * THREADS


def index_file(node: InProcessNode) -> Path:
    (path,) = (node.root / "backup-indexes").glob("*.db")
    return path


def index_rows(node: InProcessNode) -> list[tuple[bytes, int]]:
    with closing(sqlite3.connect(index_file(node))) as db:
        return db.execute("SELECT digest, offset FROM pieces").fetchall()


@pytest.mark.parametrize("column", ["digest", "offset"])
async def test_damaged_index_is_rebuilt_during_a_restore(node: InProcessNode, column: str) -> None:
    await back_up(node)
    path, rows = index_file(node), index_rows(node)
    if column == "digest":  # Editing the file also breaks the order of SQLite's B-tree.
        data = path.read_bytes()
        for digest, _ in rows[::2]:
            data = data.replace(digest, bytes([digest[0] ^ 0x80]) + digest[1:])
        path.write_bytes(data)
    else:
        with closing(sqlite3.connect(path)) as db, db:
            db.execute("UPDATE pieces SET offset = offset + 1")
    assert index_rows(node) != rows
    for name in ("repairs", "rebuilds"):
        await restore(node, new_name=name)
        assert disks(node, name) == disks(node)
    assert index_rows(node) == rows
    assert not (await list_backups(node)).warnings


async def test_lost_pack_does_not_discard_the_index(node: InProcessNode) -> None:
    await back_up(node)
    path = index_file(node)
    store_files(store_path(node), "packs")[0].unlink()
    assert "missing or damaged" in (await expect_error(restore(node, new_name="copy"))).message
    assert path.exists()


def random_tables(pack_count: int, chunk_count: int) -> dict[str, list[PackEntry]]:
    return {
        f"{number:016x}-000000": [
            PackEntry(os.urandom(32), at * 100, 100, at % 2 == 0) for at in range(chunk_count)
        ]
        for number in range(pack_count)
    }


def assert_indexed(index: ChunkIndex, tables: dict[str, list[PackEntry]]) -> None:
    expected = {(pack, entry) for pack, entries in tables.items() for entry in entries}
    assert set(index.find([entry.digest for _, entry in expected])) == expected


def written_bytes() -> int:
    fields = dict(map(str.split, Path("/proc/thread-self/io").read_text().splitlines()))
    return int(fields["wchar:"])


def test_indexing_writes_a_small_multiple_of_the_index(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sorting, "_BUFFER_BYTES", 300_000)
    tables, path, before = random_tables(70, 500), tmp_path / "index.db", written_bytes()
    with closing(ChunkIndex(path, lambda: None)) as index:
        index.add_packs(dict.fromkeys(tables, 1), tables.get)
        assert_indexed(index, tables)
    assert written_bytes() - before < 5 * path.stat().st_size


def test_other_jobs_can_change_the_index_while_packs_are_added(tmp_path: Path) -> None:
    tables, path, calls = random_tables(40, 5), tmp_path / "index.db", count(1)
    shared_pack = min(tables)
    with (
        closing(ChunkIndex(path, lambda: None)) as index,
        closing(ChunkIndex(path, lambda: None)) as other,
    ):

        def interfere() -> None:
            if next(calls) == len(tables) + 1:  # The first of two partitions has been inserted.
                assert not list(other.packs())
                other.add("removed", 1, [])
                other.remove_packs(["removed"])
                other.add(shared_pack, 1, tables[shared_pack])

        index.add_packs(dict.fromkeys(tables, 1), tables.get, interfere)
        assert_indexed(index, tables)


def test_the_rows_of_interrupted_indexing_are_ignored_and_then_removed(tmp_path: Path) -> None:
    def interrupt() -> None:
        raise InterruptedError

    tables, path = random_tables(40, 5), tmp_path / "index.db"
    with closing(ChunkIndex(path, interrupt)) as index, pytest.raises(InterruptedError):
        index.add_packs(dict.fromkeys(tables, 1), tables.get)
    with closing(ChunkIndex(path, lambda: None)) as index:
        assert not list(index.packs())
        index.add_packs(dict.fromkeys(tables, 1), tables.get)
        assert_indexed(index, tables)
        index.remove_packs([min(tables)])
    with closing(sqlite3.connect(path)) as db:
        assert db.execute("SELECT count(*) FROM pieces").fetchall() == [(39 * 5,)]


def test_a_job_waits_for_the_indexing_of_another_job_unless_that_job_hangs(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(turns, "_HEARTBEAT_SECONDS", 0)
    waits = count()
    with turns.taking_turn("work", pytest.fail) as first:

        def let_first_stall() -> None:
            next(waits)
            first.progress_at -= turns.STALL_SECONDS

        with (
            turns.taking_turn("other work", pytest.fail),
            turns.taking_turn("work", let_first_stall),
        ):
            assert next(waits) == 1
