"""Files of interrupted transfers are kept while there is free space, for at most a week."""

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


def interrupted_transfer(store: ImageStore, seconds_ago: float) -> Path:
    """Create the files of a transfer that was interrupted `seconds_ago`."""
    incoming = open_incoming(store.root, MANIFEST)
    for index in (0, 1, 2):
        incoming.put(index, chunk(index))
    incoming.close()
    path = store.root / "arriving" / MANIFEST.sha256
    os.utime(path, (time.time() - seconds_ago,) * 2)
    return path


async def test_partial_transfers_expire_after_a_week(store: ImageStore) -> None:
    path = interrupted_transfer(store, KEEP_SECONDS - 100)
    await store.expire()
    assert path.exists()
    os.utime(path, (time.time() - KEEP_SECONDS,) * 2)
    incoming = open_incoming(store.root, MANIFEST)
    await store.expire()
    assert path.exists(), "an open transfer does not expire"
    incoming.close()
    os.utime(path, (time.time() - KEEP_SECONDS,) * 2)
    await store.expire()
    assert list(path.parent.iterdir()) == []


async def test_abandoned_transfers_count_as_free_space_and_are_evicted(small_disk: Path) -> None:
    store = ImageStore(small_disk / "store")
    await store.open()
    _, free_at_first = await store.usage()
    path = interrupted_transfer(store, 0)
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


async def test_open_transfer_is_never_evicted(small_disk: Path) -> None:
    store = ImageStore(small_disk / "store")
    await store.open()
    path = interrupted_transfer(store, 0)
    incoming = open_incoming(store.root, MANIFEST)
    _, free = await store.usage()
    with pytest.raises(BlixardError, match="is full"):
        await store.begin(size=free + 3 * CHUNK_BYTES)
    assert path.exists()
    incoming.discard()


async def test_transfer_killed_after_linking_does_not_endanger_the_image(store: ImageStore) -> None:
    """The file has two links. The transfer's link is removed, and nothing writes through it."""
    incoming = open_incoming(store.root, MANIFEST)
    for index in incoming.missing():
        incoming.put(index, chunk(index))
    image = incoming.finish()
    incoming.close()
    left = store.root / "arriving" / image.sha256
    left.hardlink_to(store.path(image.sha256))
    used, _ = await store.usage()
    assert used == image.allocated_bytes, "the file is counted once"
    again = open_incoming(store.root, MANIFEST)
    assert not os.path.samestat(os.fstat(again.fileno()), store.path(image.sha256).stat())
    again.discard()
    left.hardlink_to(store.path(image.sha256))
    await store.expire()
    assert list(left.parent.iterdir()) == []
    assert store.path(image.sha256).stat().st_mode & 0o777 == 0o444
