"""Verification of images whose bytes changed on disk."""

from __future__ import annotations

import asyncio
import errno
import hashlib
import os
from pathlib import Path
from typing import Any

import pytest

from blixard.images.blobs.verify import SLICE_BYTES, FileHasher
from blixard.images.store import ImageStore
from blixard.model.errors import BlixardError, Code
from tests.support.descriptors import open_files

MIB = 2**20
CONTENT = b"boot" * MIB + bytes(3 * MIB) + b"tail"
SHA = hashlib.sha256(CONTENT).hexdigest()


async def put(store: ImageStore, content: bytes = CONTENT) -> Path:
    async with await store.begin(size=len(content)) as upload:
        await upload.write(content)
        return store.path((await upload.commit()).sha256)


def flip_bit(path: Path, offset: int = 5 * MIB, bit: int = 1) -> None:
    """Flip one bit in place, as a failing disk would. The length and the header are unchanged."""
    path.chmod(0o644)
    with path.open("r+b") as file:
        file.seek(offset)
        (byte,) = file.read(1)
        file.seek(offset)
        file.write(bytes([byte ^ bit]))
        os.fsync(file.fileno())
    path.chmod(0o444)


async def hold_path(store: ImageStore) -> Path:
    async with store.hold(SHA) as path:
        return path


async def refusal(work: Any) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await work
    return caught.value


async def test_an_intact_image_stays_as_it_is(store: ImageStore) -> None:
    path = await put(store)
    progress_reports: list[tuple[int, int | None]] = []
    assert await store.verify(SHA, progress=lambda *done: progress_reports.append(done)) == ""
    assert progress_reports == [] or progress_reports == sorted(progress_reports)
    assert await hold_path(store) == path
    assert list((store.root / "damaged").iterdir()) == []


async def test_hasher_reports_progress_and_covers_every_slice(tmp_path: Path) -> None:
    path = tmp_path / "large"
    content = os.urandom(MIB) + bytes(2 * SLICE_BYTES)
    path.write_bytes(content)
    fd = os.open(path, os.O_RDONLY)
    try:
        work = FileHasher(fd)
        seen = []
        while work.step():
            seen.append(work.done_bytes)
    finally:
        os.close(fd)
    assert seen == [SLICE_BYTES, 2 * SLICE_BYTES]
    assert (work.done_bytes, work.size) == (len(content), len(content))
    assert work.hexdigest() == hashlib.sha256(content).hexdigest()


@pytest.mark.parametrize("offset", [0, 5 * MIB, len(CONTENT) - 1])
async def test_flipped_bit_is_detected_and_the_image_becomes_unusable(
    store: ImageStore, offset: int
) -> None:
    flip_bit(await put(store), offset)
    assert (await store.get(SHA)) is not None, "the damage is not detected before verification"
    assert "the SHA-256 of its content is now" in await store.verify(SHA)
    error = await refusal(hold_path(store))
    assert (error.code, "damaged" in error.message) == (Code.FAILED_PRECONDITION, True)
    assert await store.get(SHA) is None
    again = ImageStore(store.root)
    await again.open()
    assert await again.get(SHA) is None, "the marker survives a restart"


async def test_an_import_of_the_same_content_repairs(store: ImageStore) -> None:
    path = await put(store)
    with path.open("rb") as running:
        flip_bit(path)
        assert await store.verify(SHA)
        assert await put(store) == path
        assert running.read() == CONTENT, "a running guest also reads the repaired bytes"
    assert path.read_bytes() == CONTENT
    assert await hold_path(store) == path
    assert await store.verify(SHA) == ""


async def test_marker_is_removed_if_the_content_is_correct_again(store: ImageStore) -> None:
    path = await put(store)
    flip_bit(path)
    assert await store.verify(SHA)
    flip_bit(path)  # the same bit again
    assert await store.verify(SHA) == ""
    assert await hold_path(store) == path


async def test_marker_is_deleted_with_its_image(store: ImageStore) -> None:
    path = await put(store)
    flip_bit(path)
    assert await store.verify(SHA)
    assert await store.delete(SHA)
    assert list((store.root / "damaged").iterdir()) == []
    await put(store)
    assert await hold_path(store) == path


async def test_truncated_and_missing_files_are_damaged(store: ImageStore) -> None:
    path = await put(store)
    path.chmod(0o644)
    os.truncate(path, 5 * MIB)
    assert await store.verify(SHA)
    path.unlink()
    assert "its file is missing" in await store.verify(SHA)


async def test_read_error_marks_the_image_as_damaged(
    store: ImageStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    await put(store)

    def fails(*_: object) -> int:
        raise OSError(errno.EIO, "Input/output error")

    with monkeypatch.context() as patched:
        patched.setattr("blixard.images.blobs.verify.os.preadv", fails)
        assert "cannot be read beyond byte" in await store.verify(SHA)
    assert (await refusal(hold_path(store))).code is Code.FAILED_PRECONDITION


async def test_file_replaced_during_verification_is_not_marked(
    store: ImageStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = await put(store)
    flip_bit(path)
    step = FileHasher.step

    def replaced_after(self: FileHasher) -> bool:
        more = step(self)
        if not more:
            fresh = path.with_name("fresh")
            fresh.write_bytes(CONTENT)
            fresh.replace(path)
        return more

    monkeypatch.setattr(FileHasher, "step", replaced_after)
    assert await store.verify(SHA)
    assert await hold_path(store) == path


async def test_cancelled_verification_leaks_no_descriptor(store: ImageStore) -> None:
    path = await put(store)
    work = asyncio.get_running_loop().create_task(store.verify(SHA))
    await asyncio.sleep(0)
    work.cancel()
    await asyncio.wait({work})
    assert work.cancelled()
    assert str(path) not in open_files()
