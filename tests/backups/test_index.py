"""The local index of a backup store's chunks."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from blixard.backups.index import ChunkIndex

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
