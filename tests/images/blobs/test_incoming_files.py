"""What is left of transfers: kept while there is room, and for no longer than a week."""

from __future__ import annotations

import os
import time
from pathlib import Path

import pytest

from blixard.images.blobs.incoming_files import ABANDONED_SECONDS, KEEP_SECONDS
from blixard.images.download.incoming import open_incoming
from blixard.images.formats.manifest import CHUNK_BYTES
from blixard.images.store import ImageStore
from blixard.model.errors import BlixardError
from tests.images.download.test_incoming import MANIFEST, chunk


def leave(store: ImageStore, seconds_ago: float) -> Path:
    """Let a transfer have ended in the middle."""
    arriving = open_incoming(store.root, MANIFEST)
    for index in (0, 1, 2):
        arriving.put(index, chunk(index))
    arriving.close()
    path = store.root / "arriving" / MANIFEST.sha256
    os.utime(path, (time.time() - seconds_ago,) * 2)
    return path


async def test_leftovers_go_after_a_week(store: ImageStore) -> None:
    path = leave(store, KEEP_SECONDS - 100)
    await store.expire()
    assert path.exists()
    os.utime(path, (time.time() - KEEP_SECONDS,) * 2)
    arriving = open_incoming(store.root, MANIFEST)
    await store.expire()
    assert path.exists(), "somebody is filling it"
    arriving.close()
    os.utime(path, (time.time() - KEEP_SECONDS,) * 2)
    await store.expire()
    assert list(path.parent.iterdir()) == []


async def test_leftovers_count_as_free_and_give_way(small_disk: Path) -> None:
    store = ImageStore(small_disk / "store")
    await store.open()
    _, free_at_first = await store.usage()
    path = leave(store, 0)
    used, free = await store.usage()
    assert used >= 3 * CHUNK_BYTES
    assert free <= free_at_first - 3 * CHUNK_BYTES
    os.utime(path, (time.time() - ABANDONED_SECONDS,) * 2)
    used, free = await store.usage()
    assert used == 0
    assert free > free_at_first - CHUNK_BYTES
    async with await store.begin(size=free - CHUNK_BYTES) as upload:
        await upload.write(os.urandom(free - CHUNK_BYTES))
        await upload.commit()
    assert not path.exists()


async def test_what_is_being_filled_never_gives_way(small_disk: Path) -> None:
    store = ImageStore(small_disk / "store")
    await store.open()
    path = leave(store, 0)
    arriving = open_incoming(store.root, MANIFEST)
    _, free = await store.usage()
    with pytest.raises(BlixardError, match="is full"):
        await store.begin(size=free + 3 * CHUNK_BYTES)
    assert path.exists()
    arriving.discard()


async def test_an_image_whose_transfer_was_killed_at_the_very_end(store: ImageStore) -> None:
    """It has two names then: the one of its transfer goes, and nothing writes to it."""
    arriving = open_incoming(store.root, MANIFEST)
    for index in arriving.missing():
        arriving.put(index, chunk(index))
    image = arriving.finish()
    arriving.close()
    left = store.root / "arriving" / image.sha256
    left.hardlink_to(store.path(image.sha256))
    used, _ = await store.usage()
    assert used == image.allocated_bytes, "it is there once"
    again = open_incoming(store.root, MANIFEST)
    assert not os.path.samestat(os.fstat(again.fileno()), store.path(image.sha256).stat())
    again.discard()
    left.hardlink_to(store.path(image.sha256))
    await store.expire()
    assert list(left.parent.iterdir()) == []
    assert store.path(image.sha256).stat().st_mode & 0o777 == 0o444
