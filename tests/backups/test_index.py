"""The local index of a backup store's chunks."""

from __future__ import annotations

import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from blixard.backups.index import ChunkIndex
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
