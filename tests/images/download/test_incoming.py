"""Receiving an image chunk by chunk, including interruptions."""

from __future__ import annotations

import hashlib
import os
import random
from collections.abc import Callable
from pathlib import Path

import pytest

from blixard.images.blobs.serving import open_stored
from blixard.images.download.incoming import ChunkMismatchError, open_incoming
from blixard.images.formats.chunking import Chunker
from blixard.images.formats.manifest import CHUNK_BYTES, Manifest
from blixard.images.store import ImageStore
from blixard.model.errors import BlixardError, Code

FilesBelow = Callable[[Path], list[str]]

CONTENT = b"".join(
    [
        os.urandom(3 * CHUNK_BYTES),
        bytes(4 * CHUNK_BYTES),
        os.urandom(4096) + bytes(CHUNK_BYTES - 4096),
        os.urandom(CHUNK_BYTES + 1000),
    ]
)
WITH_DATA = [0, 1, 2, 7, 8, 9]


def manifest_of(content: bytes) -> Manifest:
    chunker = Chunker()
    chunker.feed(content)
    return chunker.finish(hashlib.sha256(content).hexdigest())


MANIFEST = manifest_of(CONTENT)


def chunk(index: int) -> bytes:
    return CONTENT[index * CHUNK_BYTES : (index + 1) * CHUNK_BYTES]


@pytest.mark.parametrize("seed", range(3))
async def test_an_image_arrives_in_any_order(
    store: ImageStore, files_below: FilesBelow, seed: int
) -> None:
    incoming = open_incoming(store.root, MANIFEST)
    assert list(incoming.missing()) == WITH_DATA, "holes need no transfer"
    order = random.Random(seed).sample(WITH_DATA, len(WITH_DATA))
    for index in order:
        assert not incoming.has(index)
        incoming.put(index, memoryview(chunk(index)))
        assert incoming.has(index)
        assert os.pread(incoming.fileno(), CHUNK_BYTES, index * CHUNK_BYTES) == chunk(index)
    image = incoming.finish()
    incoming.close()
    assert image == await store.get(MANIFEST.sha256)
    assert image.manifest_digest == MANIFEST.digest
    assert image.allocated_bytes < len(WITH_DATA) * CHUNK_BYTES, "a hole was allocated"
    assert store.path(image.sha256).read_bytes() == CONTENT
    assert files_below(store.root / "arriving") == []
    assert await store.delete(image.sha256)
    assert files_below(store.root) == []


def test_wrong_chunk_is_rejected(store: ImageStore) -> None:
    incoming = open_incoming(store.root, MANIFEST)
    for index, data in [(0, chunk(1)), (0, b""), (9, chunk(9) + b"\0")]:
        with pytest.raises(ChunkMismatchError, match=f"chunk {index} of image {MANIFEST.sha256}"):
            incoming.put(index, data)
    assert list(incoming.missing()) == WITH_DATA
    with pytest.raises(BlixardError, match="6 chunks are missing"):
        incoming.finish()
    incoming.discard()


def test_consecutive_chunks_are_written_together(store: ImageStore) -> None:
    incoming = open_incoming(store.root, MANIFEST)
    assert incoming.put(1, chunk(1)) == CHUNK_BYTES
    with pytest.raises(ChunkMismatchError, match="chunk 2 of"):
        incoming.put(0, chunk(0) + chunk(1) + chunk(1))
    with pytest.raises(ChunkMismatchError, match="chunk 9 of"):
        incoming.put(8, chunk(8) + chunk(9)[:-1])
    assert list(incoming.missing()) == [0, 2, 7, 8, 9]
    assert incoming.put(0, CONTENT[: 3 * CHUNK_BYTES]) == 2 * CHUNK_BYTES, (
        "one chunk was already present"
    )
    rest = memoryview(CONTENT)[7 * CHUNK_BYTES :]
    assert incoming.put(7, rest) == len(rest)
    assert incoming.finish().sha256 == MANIFEST.sha256
    incoming.close()


def test_closed_transfer_is_resumed(store: ImageStore, files_below: FilesBelow) -> None:
    incoming = open_incoming(store.root, MANIFEST)
    incoming.put(2, chunk(2))
    with pytest.raises(BlixardError, match="is already being received") as caught:
        open_incoming(store.root, MANIFEST)
    assert caught.value.code is Code.CONFLICT
    incoming.close()
    again = open_incoming(store.root, MANIFEST)
    assert list(again.missing()) == [0, 1, 7, 8, 9]
    again.discard()
    assert files_below(store.root) == []


def test_manifest_of_another_image_is_detected(store: ImageStore) -> None:
    other = manifest_of(CONTENT + b"more")
    sha256 = hashlib.sha256(b"another").hexdigest()
    manifest = Manifest(
        sha256=sha256,
        size_bytes=other.size_bytes,
        chunk_bytes=other.chunk_bytes,
        digests=other.digests,
    )
    incoming = open_incoming(store.root, manifest)
    for index in WITH_DATA:
        incoming.put(index, chunk(index) + b"more" * (index == 9))
    with pytest.raises(BlixardError, match=f"does not describe image {sha256}"):
        incoming.finish()
    incoming.discard()


def test_bytes_that_the_disk_lost_are_missing_again(store: ImageStore) -> None:
    incoming = open_incoming(store.root, MANIFEST)
    for index in reversed(WITH_DATA):
        incoming.put(index, chunk(index))
        if index == 1:
            os.pwrite(incoming.fileno(), b"rot", CHUNK_BYTES)
    with pytest.raises(BlixardError, match="returned different data than was written, in 1 chunks"):
        incoming.finish()
    assert list(incoming.missing()) == [1]
    incoming.put(1, chunk(1))
    assert incoming.finish().sha256 == MANIFEST.sha256
    incoming.close()


async def test_stored_image_can_be_served(store: ImageStore) -> None:
    async with await store.begin(size=None) as upload:
        await upload.write(CONTENT)
        image = await upload.commit()
    assert image.manifest_digest == MANIFEST.digest
    stored = open_stored(store.root, image.sha256)
    assert stored.manifest == MANIFEST
    assert not stored.missing()
    assert stored.has(9) and not stored.has(10)
    assert os.pread(stored.fileno(), 10, 0) == CONTENT[:10]
    stored.close()


async def test_missing_or_damaged_manifest_is_recomputed(store: ImageStore) -> None:
    async with await store.begin(size=None) as upload:
        await upload.write(CONTENT)
        image = await upload.commit()
    manifest_file = store.root / "manifests" / image.sha256
    original = manifest_file.read_bytes()
    for damage in (None, b"", original[:-1], b"x" + original[1:]):
        manifest_file.unlink()
        if damage is not None:
            manifest_file.write_bytes(damage)
        open_stored(store.root, image.sha256).close()
        assert manifest_file.read_bytes() == original


def test_missing_image_cannot_be_served(store: ImageStore) -> None:
    with pytest.raises(BlixardError, match="is not in") as caught:
        open_stored(store.root, MANIFEST.sha256)
    assert caught.value.code is Code.NOT_FOUND
