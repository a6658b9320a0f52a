"""An image that comes chunk by chunk, is interrupted, and is there in the end."""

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
    arriving = open_incoming(store.root, MANIFEST)
    assert list(arriving.missing()) == WITH_DATA, "holes are there from the beginning"
    order = random.Random(seed).sample(WITH_DATA, len(WITH_DATA))
    for index in order:
        assert not arriving.has(index)
        arriving.put(index, memoryview(chunk(index)))
        assert arriving.has(index)
        assert os.pread(arriving.fileno(), CHUNK_BYTES, index * CHUNK_BYTES) == chunk(index)
    image = arriving.finish()
    arriving.close()
    assert image == await store.get(MANIFEST.sha256)
    assert image.manifest_digest == MANIFEST.digest
    assert image.allocated_bytes < len(WITH_DATA) * CHUNK_BYTES, "a hole is filled"
    assert store.path(image.sha256).read_bytes() == CONTENT
    assert files_below(store.root / "arriving") == []
    assert await store.delete(image.sha256)
    assert files_below(store.root) == []


def test_a_wrong_chunk_is_not_taken(store: ImageStore) -> None:
    arriving = open_incoming(store.root, MANIFEST)
    for index, data in [(0, chunk(1)), (0, b""), (9, chunk(9) + b"\0")]:
        with pytest.raises(ChunkMismatchError, match=f"chunk {index} of image {MANIFEST.sha256}"):
            arriving.put(index, data)
    assert list(arriving.missing()) == WITH_DATA
    with pytest.raises(BlixardError, match="6 chunks are missing"):
        arriving.finish()
    arriving.discard()


def test_chunks_in_a_row_come_together(store: ImageStore) -> None:
    arriving = open_incoming(store.root, MANIFEST)
    assert arriving.put(1, chunk(1)) == CHUNK_BYTES
    with pytest.raises(ChunkMismatchError, match="chunk 2 of"):
        arriving.put(0, chunk(0) + chunk(1) + chunk(1))
    with pytest.raises(ChunkMismatchError, match="chunk 9 of"):
        arriving.put(8, chunk(8) + chunk(9)[:-1])
    assert list(arriving.missing()) == [0, 2, 7, 8, 9]
    assert arriving.put(0, CONTENT[: 3 * CHUNK_BYTES]) == 2 * CHUNK_BYTES, "one was here"
    rest = memoryview(CONTENT)[7 * CHUNK_BYTES :]
    assert arriving.put(7, rest) == len(rest)
    assert arriving.finish().sha256 == MANIFEST.sha256
    arriving.close()


def test_what_was_closed_is_gone_on_with(store: ImageStore, files_below: FilesBelow) -> None:
    arriving = open_incoming(store.root, MANIFEST)
    arriving.put(2, chunk(2))
    with pytest.raises(BlixardError, match="is arriving already") as caught:
        open_incoming(store.root, MANIFEST)
    assert caught.value.code is Code.CONFLICT
    arriving.close()
    again = open_incoming(store.root, MANIFEST)
    assert list(again.missing()) == [0, 1, 7, 8, 9]
    again.discard()
    assert files_below(store.root) == []


def test_a_manifest_of_another_image_is_found_out(store: ImageStore) -> None:
    lie = manifest_of(CONTENT + b"more")
    sha256 = hashlib.sha256(b"another").hexdigest()
    manifest = Manifest(
        sha256=sha256, size_bytes=lie.size_bytes, chunk_bytes=lie.chunk_bytes, digests=lie.digests
    )
    arriving = open_incoming(store.root, manifest)
    for index in WITH_DATA:
        arriving.put(index, chunk(index) + b"more" * (index == 9))
    with pytest.raises(BlixardError, match=f"not that of an image {sha256}"):
        arriving.finish()
    arriving.discard()


def test_bytes_that_the_disk_lost_are_missing_again(store: ImageStore) -> None:
    arriving = open_incoming(store.root, MANIFEST)
    for index in reversed(WITH_DATA):
        arriving.put(index, chunk(index))
        if index == 1:
            os.pwrite(arriving.fileno(), b"rot", CHUNK_BYTES)
    with pytest.raises(
        BlixardError, match="gives other bytes than were written to it, in 1 chunks"
    ):
        arriving.finish()
    assert list(arriving.missing()) == [1]
    arriving.put(1, chunk(1))
    assert arriving.finish().sha256 == MANIFEST.sha256
    arriving.close()


async def test_a_stored_image_is_given_to_others(store: ImageStore) -> None:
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


async def test_an_image_without_a_manifest_gets_it(store: ImageStore) -> None:
    async with await store.begin(size=None) as upload:
        await upload.write(CONTENT)
        image = await upload.commit()
    kept = store.root / "manifests" / image.sha256
    whole = kept.read_bytes()
    for damage in (None, b"", whole[:-1], b"x" + whole[1:]):
        kept.unlink()
        if damage is not None:
            kept.write_bytes(damage)
        open_stored(store.root, image.sha256).close()
        assert kept.read_bytes() == whole


def test_an_image_that_is_not_here_cannot_be_given(store: ImageStore) -> None:
    with pytest.raises(BlixardError, match="is not in") as caught:
        open_stored(store.root, MANIFEST.sha256)
    assert caught.value.code is Code.NOT_FOUND
