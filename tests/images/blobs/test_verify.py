"""What happens to images whose bytes change behind the store's back."""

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


def rot(path: Path, offset: int = 5 * MIB, bit: int = 1) -> None:
    """Flip one bit in place, as a disk would; the length and the header stay."""
    path.chmod(0o644)
    with path.open("r+b") as file:
        file.seek(offset)
        (byte,) = file.read(1)
        file.seek(offset)
        file.write(bytes([byte ^ bit]))
        os.fsync(file.fileno())
    path.chmod(0o444)


async def held(store: ImageStore) -> Path:
    async with store.hold(SHA) as path:
        return path


async def refusal(work: Any) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await work
    return caught.value


async def test_an_intact_image_stays_as_it_is(store: ImageStore) -> None:
    path = await put(store)
    told: list[tuple[int, int | None]] = []
    assert await store.verify(SHA, progress=lambda *done: told.append(done)) == ""
    assert told == [] or told == sorted(told)
    assert await held(store) == path
    assert list((store.root / "damaged").iterdir()) == []


async def test_progress_and_every_byte_over_several_slices(tmp_path: Path) -> None:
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
async def test_one_bit_is_found_and_the_image_not_built_on(store: ImageStore, offset: int) -> None:
    rot(await put(store), offset)
    assert (await store.get(SHA)) is not None, "nobody has looked yet"
    assert "its content has the SHA-256" in await store.verify(SHA)
    error = await refusal(held(store))
    assert (error.code, "damaged" in error.message) == (Code.FAILED_PRECONDITION, True)
    assert await store.get(SHA) is None
    again = ImageStore(store.root)
    await again.open()
    assert await again.get(SHA) is None, "the mark outlives the daemon"


async def test_an_import_of_the_same_content_repairs(store: ImageStore) -> None:
    path = await put(store)
    with path.open("rb") as running:
        rot(path)
        assert await store.verify(SHA)
        assert await put(store) == path
        assert running.read() == CONTENT, "a guest that runs on it reads the right bytes too"
    assert path.read_bytes() == CONTENT
    assert await held(store) == path
    assert await store.verify(SHA) == ""


async def test_a_mark_goes_where_the_content_is_right_again(store: ImageStore) -> None:
    path = await put(store)
    rot(path)
    assert await store.verify(SHA)
    rot(path)  # the same bit again
    assert await store.verify(SHA) == ""
    assert await held(store) == path


async def test_a_mark_does_not_outlive_its_image(store: ImageStore) -> None:
    path = await put(store)
    rot(path)
    assert await store.verify(SHA)
    assert await store.delete(SHA)
    assert list((store.root / "damaged").iterdir()) == []
    await put(store)
    assert await held(store) == path


async def test_a_lost_and_a_shortened_file(store: ImageStore) -> None:
    path = await put(store)
    path.chmod(0o644)
    os.truncate(path, 5 * MIB)
    assert await store.verify(SHA)
    path.unlink()
    assert "not there" in await store.verify(SHA)


async def test_a_disk_that_fails_to_read(
    store: ImageStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    await put(store)

    def fails(*_: object) -> int:
        raise OSError(errno.EIO, "Input/output error")

    with monkeypatch.context() as patched:
        patched.setattr("blixard.images.blobs.verify.os.preadv", fails)
        assert "does not give the bytes" in await store.verify(SHA)
    assert (await refusal(held(store))).code is Code.FAILED_PRECONDITION


async def test_a_file_replaced_meanwhile_is_not_blamed(
    store: ImageStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = await put(store)
    rot(path)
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
    assert await held(store) == path


async def test_cancelled_it_leaves_no_descriptor(store: ImageStore) -> None:
    path = await put(store)
    work = asyncio.get_running_loop().create_task(store.verify(SHA))
    await asyncio.sleep(0)
    work.cancel()
    await asyncio.wait({work})
    assert work.cancelled()
    assert str(path) not in open_files()
