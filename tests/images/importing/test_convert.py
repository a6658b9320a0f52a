"""Disks of other hypervisors, made by qemu-img, become qcow2 images with the same content."""

from __future__ import annotations

import asyncio
import bz2
import os
import random
import struct
import subprocess
from pathlib import Path

import pytest

from blixard.images.blobs.stored import StoredImage
from blixard.images.importing.checksums import ImportOptions
from blixard.images.store import ImageStore
from blixard.model.errors import BlixardError, Code
from blixard.model.image import ImageFormat

MIB = 1 << 20
KINDS = {
    "vmdk": ("vmdk",),
    "stream": ("vmdk", "-o", "subformat=streamOptimized"),
    "vdi": ("vdi",),
    "vhd": ("vpc", "-o", "force_size=on"),
    "fixed vhd": ("vpc", "-o", "subformat=fixed,force_size=on"),
    "vhdx": ("vhdx", "-o", "block_size=1M"),
}


def qemu_img(*words: str | Path) -> None:
    subprocess.run(["qemu-img", *map(str, words)], check=True, capture_output=True)


@pytest.fixture(scope="module")
def disks(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("disks")
    data = random.Random(1).randbytes(MIB)
    (directory / "raw").write_bytes(data + bytes(2 * MIB) + data)
    for kind, words in KINDS.items():
        qemu_img("convert", "-f", "raw", "-O", *words, directory / "raw", directory / kind)
    return directory


async def import_content(store: ImageStore, content: bytes, declared: str = "") -> StoredImage:
    upload = await store.begin(size=len(content), declared_format=declared, options=ImportOptions())
    async with upload:
        await upload.write(content)
        return await upload.commit()


async def refusal(store: ImageStore, content: bytes, declared: str = "") -> BlixardError:
    with pytest.raises(BlixardError) as caught:
        await import_content(store, content, declared)
    assert [path for path in store.root.rglob("*") if path.is_file()] == []
    return caught.value


@pytest.mark.parametrize("kind", KINDS)
async def test_the_guest_sees_the_same_disk(store: ImageStore, disks: Path, kind: str) -> None:
    image = await import_content(store, (disks / kind).read_bytes())
    assert (image.format, image.virtual_size_bytes) == (ImageFormat.QCOW2, 4 * MIB)
    qemu_img("compare", "-f", "raw", "-F", "qcow2", disks / "raw", store.path(image.sha256))
    assert await store.verify(image.sha256) == ""
    assert list(store.root.rglob("*.partial")) == []


@pytest.mark.parametrize("kind", ["vmdk", "stream", "vdi", "vhd", "vhdx"])
async def test_truncated_file_is_refused(store: ImageStore, disks: Path, kind: str) -> None:
    error = await refusal(store, (disks / kind).read_bytes()[: -3 * MIB // 2])
    assert "damaged or truncated" in error.message


async def test_references_to_other_files_are_refused(
    store: ImageStore, disks: Path, tmp_path: Path
) -> None:
    qemu_img("create", "-f", "vmdk", "-F", "vmdk", "-b", disks / "vmdk", tmp_path / "child")
    error = await refusal(store, (tmp_path / "child").read_bytes())
    assert "changes since a snapshot" in error.message

    # A sparse extent without a capacity is a descriptor to QEMU, whatever its type says.
    named = f'createType="monolithicSparse"\nRW 8192 FLAT "{disks / "raw"}" 0\n'.encode()
    header = struct.pack("<4sIIQQQQ", b"KDMV", 1, 3, 0, 128, 1, 20)
    error = await refusal(store, header.ljust(512, b"\0") + named.ljust(10240, b"\0"))
    assert "one of the files of a split disk" in error.message


@pytest.mark.parametrize(("kind", "offset", "value"), [("vhd", 63, 4), ("vdi", 76, 4)])
async def test_differencing_disk_is_refused(
    store: ImageStore, disks: Path, kind: str, offset: int, value: int
) -> None:
    content = bytearray((disks / kind).read_bytes())
    content[offset] = value
    assert "changes since a snapshot" in (await refusal(store, bytes(content))).message


async def test_store_limits_apply_to_the_converted_image(disks: Path, tmp_path: Path) -> None:
    content = (disks / "stream").read_bytes()
    narrow = ImageStore(tmp_path / "narrow", max_virtual_size_bytes=3 * MIB)
    await narrow.open()
    assert "exceeds the limit" in (await refusal(narrow, content)).message
    full = ImageStore(tmp_path / "full", max_bytes=len(content) + MIB)
    await full.open()
    assert (await refusal(full, content)).code is Code.RESOURCE_EXHAUSTED


async def test_declared_format_refers_to_the_stored_image(store: ImageStore, disks: Path) -> None:
    assert (await refusal(store, (disks / "vdi").read_bytes(), "raw")).field == "format"
    assert (
        await import_content(store, (disks / "vdi").read_bytes(), "qcow2")
    ).format is ImageFormat.QCOW2
    fixed = (disks / "fixed vhd").read_bytes()
    assert (await import_content(store, fixed, "raw")).size_bytes == len(fixed)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can become another user")
async def test_the_unpacker_is_not_root_and_ends_with_its_import(store: ImageStore) -> None:
    content, working = bz2.compress(bytes(8 * MIB)) * 500, asyncio.Event()

    def progress(step: str, done: int, total: int) -> None:
        if done:
            working.set()

    upload = await store.begin(size=len(content), options=ImportOptions(progress=progress))
    await upload.write(content)
    task = asyncio.get_running_loop().create_task(upload.commit())
    await working.wait()
    children = " ".join(path.read_text() for path in Path("/proc/self/task").glob("*/children"))
    processes = (Path("/proc", pid) for pid in children.split())
    [unpacker] = (
        process for process in processes if b"unpacker" in (process / "cmdline").read_bytes()
    )
    status = (unpacker / "status").read_text()
    task.cancel()
    await asyncio.wait({task})
    assert "\nUid:\t0" not in status and "CapEff:\t0000000000000000" in status
    assert not unpacker.exists() and list(store.root.rglob("*.partial")) == []
