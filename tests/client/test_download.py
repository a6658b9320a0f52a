"""A downloaded file appears complete and verified, or not at all."""

from __future__ import annotations

import hashlib
import os
import stat
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.client.download import FileTarget
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.image import Image
from tests.support.api_node import ApiNode

MIB = 1 << 20
CONTENT = bytes(5 * MIB) + b"boot" + bytes(3 * MIB + 7) + b"x" + bytes(MIB)
EXTENTS = [(5 * MIB, b"boot"), (3 * MIB + 7, b"x"), (MIB, b"")]
SHA = hashlib.sha256(CONTENT).hexdigest()


@pytest.fixture
async def image(cluster: ApiNode) -> Image:
    return await cluster.add_image("x", "1", CONTENT)


async def export_error(client: AsyncClient, path: Path) -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await client.export_image("x", "1", path)
    return caught.value


async def test_export_is_sparse(client: AsyncClient, image: Image, tmp_path: Path) -> None:
    path = tmp_path / "out" / "x.raw"
    path.parent.mkdir()
    reported: list[tuple[int, int]] = []
    progress = lambda done, total: reported.append((done, total))  # noqa: E731
    assert await client.export_image("x", "1", path, progress=progress) == image
    assert path.read_bytes() == CONTENT
    assert os.listdir(path.parent) == ["x.raw"]
    assert path.stat().st_blocks * 512 < MIB
    mask = os.umask(0o022)
    os.umask(mask)
    assert stat.S_IMODE(path.stat().st_mode) == 0o666 & ~mask
    assert reported[-1] == (len(CONTENT), len(CONTENT))


@pytest.mark.parametrize(
    "extents",
    [EXTENTS[:-1], [*EXTENTS, (1, b"")], [(5 * MIB, b"boos"), *EXTENTS[1:]], []],
    ids=["less", "more", "other", "none"],
)
async def test_content_with_the_wrong_checksum_leaves_no_file(
    client: AsyncClient,
    image: Image,
    cluster: ApiNode,
    tmp_path: Path,
    extents: list[tuple[int, bytes]],
) -> None:
    cluster.answer(
        "ExportVmImage", *(r.ImageExtent(zeros=zeros, data=data) for zeros, data in extents)
    )
    folder = tmp_path / "out"
    folder.mkdir()
    error = await export_error(client, folder / "x.raw")
    assert (error.code, SHA in error.message) == (Code.INTERNAL, True)
    assert os.listdir(folder) == []


async def test_existing_file_is_replaced_only_with_overwrite(
    client: AsyncClient, image: Image, tmp_path: Path
) -> None:
    path = tmp_path / "x.raw"
    path.write_text("mine")
    before = sorted(os.listdir(tmp_path))
    error = await export_error(client, path)
    assert (error.code, error.field) == (Code.ALREADY_EXISTS, "path")
    assert path.read_text() == "mine"
    await client.export_image("x", "1", path, overwrite=True)
    assert path.read_bytes() == CONTENT
    assert sorted(os.listdir(tmp_path)) == before


def test_file_created_during_the_download_is_not_replaced(tmp_path: Path) -> None:
    path = tmp_path / "x.raw"
    target = FileTarget(path)
    target.write(0, b"new")
    path.write_text("mine")
    with pytest.raises(BlixardError) as caught:
        target.finish(hashlib.sha256(b"new").hexdigest())
    target.discard()
    assert caught.value.code is Code.ALREADY_EXISTS
    assert (os.listdir(tmp_path), path.read_text()) == (["x.raw"], "mine")


async def test_unwritable_path_is_an_invalid_argument(
    client: AsyncClient, image: Image, tmp_path: Path
) -> None:
    error = await export_error(client, tmp_path / "none" / "x.raw")
    assert (error.code, error.field) == (Code.INVALID_ARGUMENT, "path")


def test_full_disk_is_reported_and_leaves_no_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    target = FileTarget(tmp_path / "x.raw")

    def full(*_: object) -> int:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr("blixard.client.download.os.pwrite", full)
    with pytest.raises(BlixardError, match="No space left"):
        target.write(0, b"x")
    target.discard()
    assert os.listdir(tmp_path) == []


@pytest.mark.parametrize("overwrite", [False, True])
def test_a_directory_is_no_target(tmp_path: Path, overwrite: bool) -> None:
    with pytest.raises(BlixardError, match="is a directory") as caught:
        FileTarget(tmp_path, overwrite=overwrite)
    assert caught.value.code is Code.INVALID_ARGUMENT
