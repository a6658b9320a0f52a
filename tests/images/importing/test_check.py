"""Real qemu-img on images made to hurt it, through the same way as an import takes."""

from __future__ import annotations

import asyncio
import os
import struct
from collections.abc import Callable
from pathlib import Path

import pytest

from blixard.images.importing.check import LIMITS, Qcow2Checker
from blixard.images.store import ImageStore
from blixard.model.errors import BlixardError, Code
from blixard.security.sandbox import Identity, Limits, Sandbox, fd_path
from tests.images.conftest import QemuImg

IDENTITY = Identity(65403, 65403) if os.geteuid() == 0 else None
CLUSTER = 65536


@pytest.fixture
def examiner() -> Qcow2Checker:
    return Qcow2Checker(Sandbox(IDENTITY))


async def examine(path: Path, examiner: Qcow2Checker) -> None:
    path.chmod(0o444)
    fd = os.open(path, os.O_RDONLY)
    try:
        await examiner(fd)
    finally:
        os.close(fd)


async def refusal(path: Path, examiner: Qcow2Checker) -> str:
    with pytest.raises(BlixardError) as caught:
        await examine(path, examiner)
    assert (caught.value.code, caught.value.field) == (Code.INVALID_ARGUMENT, "source")
    return caught.value.message


def header_field(path: Path, offset: int, form: str) -> int:
    with path.open("rb") as file:
        file.seek(offset)
        (value,) = struct.unpack(form, file.read(struct.calcsize(form)))
    return int(value)


def patch(path: Path, offset: int, data: bytes) -> None:
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(data)


@pytest.mark.parametrize("options", ["compat=0.10", "cluster_size=512", "extended_l2=on"])
async def test_good_images_pass(
    tmp_path: Path, qemu_img: QemuImg, examiner: Qcow2Checker, options: str
) -> None:
    raw, path = tmp_path / "raw", tmp_path / "disk.qcow2"
    raw.write_bytes(os.urandom(300_000) + bytes(5 << 20))
    qemu_img("convert", "-f", "raw", "-O", "qcow2", "-o", options, raw, path)
    qemu_img("snapshot", "-c", "first", path)
    await examine(path, examiner)


async def test_leaked_clusters_are_no_damage(
    tmp_path: Path, qemu_img: QemuImg, examiner: Qcow2Checker
) -> None:
    path = tmp_path / "disk.qcow2"
    qemu_img("create", "-f", "qcow2", "-o", "preallocation=metadata", path, "1M")
    first_l2 = header_field(path, 40, ">Q")
    patch(path, first_l2, bytes(8))
    await examine(path, examiner)


async def test_an_import_is_refused_for_its_tables_and_leaves_nothing(
    tmp_path: Path,
    qemu_img: QemuImg,
    examiner: Qcow2Checker,
    files_below: Callable[[Path], list[str]],
) -> None:
    """The header is in order; the first table of the disk lies past the end of the file."""
    path = tmp_path / "disk.qcow2"
    qemu_img("create", "-f", "qcow2", "-o", "preallocation=metadata", path, "1M")
    patch(path, header_field(path, 40, ">Q"), struct.pack(">Q", 1 << 63 | 1 << 40))
    store = ImageStore(tmp_path / "store", check_tables=examiner)
    await store.open()
    fd = os.open(path, os.O_RDONLY)
    try:
        with pytest.raises(BlixardError, match="errors in its tables") as caught:
            await store.import_fd(fd)
        assert caught.value.field == "source"
        assert files_below(tmp_path / "store") == []
        header_only = ImageStore(tmp_path / "unexamined")
        await header_only.open()
        assert (await header_only.import_fd(fd)).size_bytes == path.stat().st_size
    finally:
        os.close(fd)


async def test_an_import_that_is_in_order_is_stored(
    tmp_path: Path, qemu_img: QemuImg, examiner: Qcow2Checker
) -> None:
    path = tmp_path / "disk.qcow2"
    qemu_img("create", "-f", "qcow2", path, "1G")
    store = ImageStore(tmp_path / "store", check_tables=examiner)
    await store.open()
    fd = os.open(path, os.O_RDONLY)
    try:
        image = await store.import_fd(fd)
    finally:
        os.close(fd)
    stored = store.path(image.sha256).stat()
    assert stored.st_mode & 0o777 == 0o444
    assert stored.st_uid == os.geteuid()


async def test_a_memory_bomb_ends_at_the_limit(
    tmp_path: Path, qemu_img: QemuImg, examiner: Qcow2Checker
) -> None:
    """A sparse tail of 4 TiB at 512 bytes a cluster: 16 GiB to count the references in."""
    path = tmp_path / "disk.qcow2"
    qemu_img("create", "-f", "qcow2", "-o", "cluster_size=512", path, "1M")
    os.truncate(path, 4 << 40)
    assert "within 1024 MiB" in await refusal(path, examiner)


@pytest.fixture
def endless(tmp_path: Path, qemu_img: QemuImg) -> Path:
    """16 TiB of disk whose every table is one and the same: hours of work in 450 KiB."""
    path = tmp_path / "endless.qcow2"
    qemu_img("create", "-f", "qcow2", path, "16T")
    tables, l1 = header_field(path, 36, ">I"), header_field(path, 40, ">Q")
    end = -(-path.stat().st_size // CLUSTER) * CLUSTER
    one = struct.pack(">Q", 1 << 63 | end)
    patch(path, l1, one * tables)
    patch(path, end, struct.pack(">Q", 1 << 63 | end) * (CLUSTER // 8))
    return path


@pytest.mark.slow
async def test_work_without_end_ends_at_the_limit(endless: Path) -> None:
    """And what works on it has the user and the limits it was given."""
    limits = Limits(cpu_seconds=1, memory_bytes=LIMITS.memory_bytes, file_bytes=0)
    examiner = Qcow2Checker(Sandbox(IDENTITY), limits=limits)
    endless.chmod(0o444)
    fd = os.open(endless, os.O_RDONLY)
    try:
        async with asyncio.TaskGroup() as group:
            work = group.create_task(_ended(examiner(fd)))
            process = await _process(fd_path(fd), work)
            status = (process / "status").read_text()
            limits_set = (process / "limits").read_text()
            environment = (process / "environ").read_bytes()
    finally:
        os.close(fd)
    assert "1 s of processor time" in work.result()
    uid = os.geteuid() if IDENTITY is None else IDENTITY.uid
    assert f"Uid:\t{uid}\t{uid}\t{uid}\t{uid}" in status
    assert "NoNewPrivs:\t1" in status
    assert environment == b"MALLOC_ARENA_MAX=1\0", "nothing of the daemon's"
    rows = {line[:26].strip(): line[26:].split()[:2] for line in limits_set.splitlines()}
    assert rows["Max cpu time"] == ["1", "1"]
    assert rows["Max file size"] == ["0", "0"]


async def test_the_wall_clock_is_a_limit_too(endless: Path) -> None:
    examiner = Qcow2Checker(Sandbox(IDENTITY), limits=Limits(wall_seconds=0.3))
    assert "not read within 0.3 s" in await refusal(endless, examiner)


async def test_no_other_file_is_opened(
    tmp_path: Path, qemu_img: QemuImg, examiner: Qcow2Checker
) -> None:
    """Such a header is refused before; should it not be, the backing file is not touched."""
    trap = tmp_path / "trap"
    path = tmp_path / "disk.qcow2"
    qemu_img("create", "-f", "qcow2", "-u", "-F", "raw", "-b", trap, path, "1M")
    os.mkfifo(trap)
    await examine(path, examiner)


async def test_bytes_that_are_no_image(tmp_path: Path, examiner: Qcow2Checker) -> None:
    path = tmp_path / "disk.qcow2"
    path.write_bytes(b"QFI\xfb" + os.urandom(10_000))
    assert "ended with status 1" in await refusal(path, examiner)


async def test_a_missing_program_is_named(tmp_path: Path) -> None:
    path = tmp_path / "disk.qcow2"
    path.write_bytes(b"")
    with pytest.raises(BlixardError, match="blx-none is not installed"):
        await examine(path, Qcow2Checker(Sandbox(IDENTITY), program="blx-none"))


async def _ended(work) -> str:
    try:
        await work
    except BlixardError as error:
        return error.message
    return ""


async def _process(argument: str, work: asyncio.Task[str]) -> Path:
    """The qemu-img that was given an argument, by now in its sandbox."""
    while True:
        assert not work.done(), "it ended before it was seen"
        for directory in Path("/proc").glob("[0-9]*"):
            try:
                words = (directory / "cmdline").read_text().split("\0")
                if words[0].endswith("qemu-img") and argument in "".join(words):
                    return directory
            except (FileNotFoundError, ProcessLookupError):
                continue
        await asyncio.sleep(0.005)
