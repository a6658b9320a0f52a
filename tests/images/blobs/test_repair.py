"""A damaged image is repaired in place, so that guests that have it open see the repair."""

from __future__ import annotations

import os
import shutil
import subprocess
import threading
from pathlib import Path

import pytest

from blixard.images.blobs.repair import BLOCK_BYTES, repair_in_place
from blixard.images.store import ImageStore

CONTENT = os.urandom(64 * BLOCK_BYTES + 100)


async def put(store: ImageStore, content: bytes) -> Path:
    async with await store.begin(size=len(content)) as upload:
        await upload.write(content)
        return store.path((await upload.commit()).sha256)


def damage(path: Path, *, at: int = 3 * BLOCK_BYTES + 7, data: bytes = b"rot" * 1000) -> None:
    path.chmod(0o600)
    with path.open("r+b") as file:
        file.seek(at)
        file.write(data)
    path.chmod(0o444)


@pytest.mark.parametrize("length", [None, 0, len(CONTENT) - 5, len(CONTENT) + 70_000])
async def test_a_running_guest_reads_the_right_bytes_again(
    store: ImageStore, length: int | None
) -> None:
    path = await put(store, CONTENT)
    guest = os.open(path, os.O_RDONLY)
    try:
        damage(path)
        if length is not None:
            os.truncate(path, length)
        assert await store.verify(path.name)
        await put(store, CONTENT)
        assert os.pread(guest, len(CONTENT) + 100_000, 0) == CONTENT
        assert os.path.samestat(os.fstat(guest), path.stat()), "the file is repaired in place"
    finally:
        os.close(guest)
    assert await store.is_intact(path.name)
    assert path.stat().st_mode & 0o777 == 0o444
    assert await store.verify(path.name) == ""


async def test_repair_never_disturbs_undamaged_bytes(store: ImageStore, tmp_path: Path) -> None:
    """A guest reads continuously, and must always see correct data outside the damaged range."""
    path = await put(store, CONTENT)
    damage(path)
    source = tmp_path / "whole"
    source.write_bytes(CONTENT)
    wrong, finished = list[int](), threading.Event()
    guest = os.open(path, os.O_RDONLY)
    damaged_range = range(3 * BLOCK_BYTES + 7, 3 * BLOCK_BYTES + 3007)

    def read() -> None:
        while not finished.is_set():
            seen = os.pread(guest, len(CONTENT), 0)
            if seen[: damaged_range.start] + seen[damaged_range.stop :] != (
                CONTENT[: damaged_range.start] + CONTENT[damaged_range.stop :]
            ):
                wrong.append(len(seen))

    reader = threading.Thread(target=read)
    reader.start()
    try:
        for _ in range(20):
            with source.open("rb") as intact:
                assert repair_in_place(path, intact.fileno(), path.name)
            damage(path)
    finally:
        finished.set()
        reader.join()
        os.close(guest)
    assert wrong == []


async def test_a_file_that_cannot_be_written_is_replaced(store: ImageStore) -> None:
    """The kernel refuses writes to a running program, which simulates a broken disk."""
    program = shutil.which("sleep")
    assert program is not None
    content = Path(program).read_bytes()
    path = await put(store, content)
    damage(path, at=len(content), data=b"rot")
    path.chmod(0o555)
    before = path.stat().st_ino
    with subprocess.Popen([path, "600"]) as running:
        try:
            assert await store.verify(path.name)
            await put(store, content)
        finally:
            running.kill()
    assert path.read_bytes() == content
    assert path.stat().st_ino != before
    assert await store.is_intact(path.name)
