"""An upload of an image that is already stored is read completely, but not stored again."""

from __future__ import annotations

import hashlib
from pathlib import Path

import pytest

from blixard.images.store import ImageStore
from blixard.model.errors import BlixardError, Code

CONTENT = b"sector" * 100_000
SHA = hashlib.sha256(CONTENT).hexdigest()


@pytest.fixture
async def full(tmp_path: Path) -> ImageStore:
    """A store that contains the image and has no space for another."""
    store = ImageStore(tmp_path / "store", max_bytes=len(CONTENT) + 65_536)
    await store.open()
    async with await store.begin(size=len(CONTENT)) as upload:
        await upload.write(CONTENT)
        await upload.commit()
    return store


async def upload_content(store: ImageStore, content: bytes, size: int | None = None) -> None:
    async with await store.begin(size=size, expected_sha256=SHA) as upload:
        await upload.write(content[:7])
        await upload.write(content[7:])
        assert (await upload.commit()).sha256 == SHA


async def test_second_upload_needs_no_space(full: ImageStore, tmp_path: Path) -> None:
    inode = full.path(SHA).stat().st_ino
    await upload_content(full, CONTENT)
    source = tmp_path / "source"
    source.write_bytes(CONTENT)
    with source.open("rb") as file:
        progress_reports: list[int] = []
        image = await full.import_fd(
            file.fileno(),
            expected_sha256=SHA,
            progress=lambda done, _: progress_reports.append(done),
        )
    assert (image.sha256, progress_reports[-1]) == (SHA, len(CONTENT))
    assert full.path(SHA).stat().st_ino == inode


@pytest.mark.parametrize(
    ("content", "size", "field"),
    [
        (CONTENT + b"!", None, "sha256"),
        (CONTENT[:-1], None, "sha256"),
        (CONTENT, len(CONTENT) - 1, "size"),
        (CONTENT, len(CONTENT) + 1, "size"),
    ],
)
async def test_other_bytes_are_refused(
    full: ImageStore, content: bytes, size: int | None, field: str
) -> None:
    with pytest.raises(BlixardError) as caught:
        await upload_content(full, content, size)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, field)


async def test_image_deleted_during_the_upload_fails_the_commit(full: ImageStore) -> None:
    async with await full.begin(size=None, expected_sha256=SHA) as upload:
        await upload.write(CONTENT)
        assert await full.delete(SHA)
        with pytest.raises(BlixardError) as caught:
            await upload.commit()
    assert caught.value.code is Code.UNAVAILABLE


async def test_damaged_image_is_stored_again(tmp_path: Path) -> None:
    store = ImageStore(tmp_path)
    await store.open()
    await upload_content(store, CONTENT)
    store.path(SHA).chmod(0o600)
    store.path(SHA).write_bytes(b"rotten" * 100_000)
    assert await store.verify(SHA)
    await upload_content(store, CONTENT)
    assert store.path(SHA).read_bytes() == CONTENT
