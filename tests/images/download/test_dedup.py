"""An incoming image reuses the chunks that local images already contain."""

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


async def store_image(store: ImageStore, content: bytes) -> Manifest:
    async with await store.begin(size=len(content)) as upload:
        await upload.write(content)
        image = await upload.commit()
    opened = open_stored(store.root, image.sha256)
    opened.close()
    return opened.manifest


async def manifest_elsewhere(root: Path, content: bytes) -> Manifest:
    elsewhere = ImageStore(root)
    await elsewhere.open()
    return await store_image(elsewhere, content)


async def test_chunks_come_from_other_images(store: ImageStore, tmp_path: Path) -> None:
    await store_image(store, C + bytes(CHUNK_BYTES))
    little = await store_image(store, C + TAIL)
    most = await store_image(store, A + B + bytes(CHUNK_BYTES))
    new = B + D + A + bytes(CHUNK_BYTES) + A + TAIL
    incoming = open_incoming(store.root, await manifest_elsewhere(tmp_path / "other", new))
    grown = []
    similar = reuse_local_chunks(store.root, incoming, lambda: grown.append(incoming.reused_bytes))
    assert similar == (most.sha256, little.sha256)
    assert incoming.reused_bytes == grown[-1] == 3 * CHUNK_BYTES + len(TAIL)
    assert grown == sorted(grown) and len(grown) == 4
    assert list(incoming.missing()) == [1]
    incoming.put(1, D)
    image = incoming.finish()
    incoming.close()
    assert store.path(image.sha256).read_bytes() == new


def test_repeated_chunk_is_found_once_per_position() -> None:
    """Erased flash, for example, consists of identical chunks of ones."""
    ones = chunk_digest(b"\xff" * CHUNK_BYTES)
    image = Manifest(
        sha256="0" * 64, size_bytes=900 * CHUNK_BYTES, chunk_bytes=CHUNK_BYTES, digests=ones * 900
    )
    assert sorted(ChunkIndex(image).find_in_image(image)) == [(index, 0) for index in range(900)]


async def test_corrupt_local_chunk_is_not_reused(store: ImageStore, tmp_path: Path) -> None:
    old = await store_image(store, A + B)
    path = store.path(old.sha256)
    path.chmod(0o600)
    with path.open("r+b") as file:
        file.write(b"rot")
    incoming = open_incoming(store.root, await manifest_elsewhere(tmp_path / "other", A + B + C))
    reuse_local_chunks(store.root, incoming)
    assert incoming.reused_bytes == CHUNK_BYTES
    assert list(incoming.missing()) == [0, 2]
    incoming.discard()


async def test_exception_from_the_progress_callback_stops_the_copy(
    store: ImageStore, tmp_path: Path
) -> None:
    class Cancelled(Exception):
        pass

    def cancel() -> None:
        raise Cancelled

    await store_image(store, A + B + C)
    incoming = open_incoming(store.root, await manifest_elsewhere(tmp_path / "other", A + B))
    with pytest.raises(Cancelled):
        reuse_local_chunks(store.root, incoming, cancel)
    assert incoming.missing().count() == 1
    incoming.discard()


@pytest.fixture(params=["xfs", "btrfs"])
def reflink_disk(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Path]:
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


async def test_blocks_are_shared_on_file_systems_with_reflinks(
    reflink_disk: Path, tmp_path: Path
) -> None:
    store = ImageStore(reflink_disk / "store")
    await store.open()
    content = os.urandom(64 << 20)
    await store_image(store, content)
    incoming = open_incoming(
        store.root, await manifest_elsewhere(tmp_path / "other", content + TAIL)
    )
    before = os.statvfs(reflink_disk)
    reuse_local_chunks(store.root, incoming)
    os.fsync(incoming.fileno())
    after = os.statvfs(reflink_disk)
    assert (before.f_bfree - after.f_bfree) * after.f_frsize < 8 << 20
    incoming.put(incoming.manifest.count - 1, TAIL)
    image = incoming.finish()
    incoming.close()
    assert store.path(image.sha256).read_bytes() == content + TAIL
