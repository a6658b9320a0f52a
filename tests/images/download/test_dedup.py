"""An image that arrives takes from its neighbours what they have of it."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.images.blobs.serving import open_stored
from blixard.images.download.dedup import ChunkIndex, reuse_local_chunks
from blixard.images.download.incoming import open_incoming
from blixard.images.formats.manifest import CHUNK_BYTES, Manifest, chunk_digest
from blixard.images.store import ImageStore

A, B, C, D = (os.urandom(CHUNK_BYTES) for _ in range(4))
TAIL = os.urandom(5000)


async def stored(store: ImageStore, content: bytes) -> Manifest:
    async with await store.begin(size=len(content)) as upload:
        await upload.write(content)
        image = await upload.commit()
    opened = open_stored(store.root, image.sha256)
    opened.close()
    return opened.manifest


async def manifest_elsewhere(root: Path, content: bytes) -> Manifest:
    elsewhere = ImageStore(root)
    await elsewhere.open()
    return await stored(elsewhere, content)


async def test_chunks_come_from_other_images(store: ImageStore, tmp_path: Path) -> None:
    await stored(store, C + bytes(CHUNK_BYTES))
    little = await stored(store, C + TAIL)
    most = await stored(store, A + B + bytes(CHUNK_BYTES))
    new = B + D + A + bytes(CHUNK_BYTES) + A + TAIL
    arriving = open_incoming(store.root, await manifest_elsewhere(tmp_path / "other", new))
    grown = []
    alike = reuse_local_chunks(store.root, arriving, lambda: grown.append(arriving.reused_bytes))
    assert alike == (most.sha256, little.sha256)
    assert arriving.reused_bytes == grown[-1] == 3 * CHUNK_BYTES + len(TAIL)
    assert grown == sorted(grown) and len(grown) == 4
    assert list(arriving.missing()) == [1]
    arriving.put(1, D)
    image = arriving.finish()
    arriving.close()
    assert store.path(image.sha256).read_bytes() == new


def test_what_both_have_many_times_is_found_once() -> None:
    """Such as erased flash, which is all ones."""
    ones = chunk_digest(b"\xff" * CHUNK_BYTES)
    image = Manifest(
        sha256="0" * 64, size_bytes=900 * CHUNK_BYTES, chunk_bytes=CHUNK_BYTES, digests=ones * 900
    )
    assert sorted(ChunkIndex(image).find_in_image(image)) == [(index, 0) for index in range(900)]


async def test_a_rotten_source_is_as_good_as_none(store: ImageStore, tmp_path: Path) -> None:
    old = await stored(store, A + B)
    path = store.path(old.sha256)
    path.chmod(0o600)
    with path.open("r+b") as file:
        file.write(b"rot")
    arriving = open_incoming(store.root, await manifest_elsewhere(tmp_path / "other", A + B + C))
    reuse_local_chunks(store.root, arriving)
    assert arriving.reused_bytes == CHUNK_BYTES
    assert list(arriving.missing()) == [0, 2]
    arriving.discard()


async def test_what_progress_raises_ends_the_copying(store: ImageStore, tmp_path: Path) -> None:
    class Cancelled(Exception):
        pass

    def cancel() -> None:
        raise Cancelled

    await stored(store, A + B + C)
    arriving = open_incoming(store.root, await manifest_elsewhere(tmp_path / "other", A + B))
    with pytest.raises(Cancelled):
        reuse_local_chunks(store.root, arriving, cancel)
    assert arriving.missing().count() == 1
    arriving.discard()


@pytest.fixture(params=["xfs", "btrfs"])
def sharing_disk(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Path]:
    """A file system that can share blocks between files."""
    image, mount_point = tmp_path / "disk", tmp_path / "mounted"
    mount_point.mkdir()
    with image.open("wb") as file:
        file.truncate(400 << 20)
    for command in (
        [f"mkfs.{request.param}", "-q", str(image)],
        ["mount", "-o", "loop", str(image), str(mount_point)],
    ):
        try:
            done = subprocess.run(command, capture_output=True, text=True, check=False)
        except FileNotFoundError:
            pytest.skip(f"{command[0]} is not installed")
        if done.returncode:
            pytest.skip(f"cannot use {request.param} here: {done.stderr.strip()}")
    yield mount_point
    subprocess.run(["umount", "--lazy", str(mount_point)], check=True)


async def test_blocks_are_shared_where_that_is_possible(sharing_disk: Path, tmp_path: Path) -> None:
    store = ImageStore(sharing_disk / "store")
    await store.open()
    content = os.urandom(64 << 20)
    await stored(store, content)
    arriving = open_incoming(
        store.root, await manifest_elsewhere(tmp_path / "other", content + TAIL)
    )
    before = os.statvfs(sharing_disk)
    reuse_local_chunks(store.root, arriving)
    os.fsync(arriving.fileno())
    after = os.statvfs(sharing_disk)
    assert (before.f_bfree - after.f_bfree) * after.f_frsize < 8 << 20
    arriving.put(arriving.manifest.count - 1, TAIL)
    image = arriving.finish()
    arriving.close()
    assert store.path(image.sha256).read_bytes() == content + TAIL
