"""The real qemu-img checks malicious images, in the same way as during an import."""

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
def checker() -> Qcow2Checker:
    return Qcow2Checker(Sandbox(IDENTITY))


async def check_image(path: Path, checker: Qcow2Checker) -> None:
    path.chmod(0o444)
    fd = os.open(path, os.O_RDONLY)
    try:
        await checker(fd)
    finally:
        os.close(fd)


async def refusal(path: Path, checker: Qcow2Checker) -> str:
    with pytest.raises(BlixardError) as caught:
        await check_image(path, checker)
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
    tmp_path: Path, qemu_img: QemuImg, checker: Qcow2Checker, options: str
) -> None:
    raw, path = tmp_path / "raw", tmp_path / "disk.qcow2"
    raw.write_bytes(os.urandom(300_000) + bytes(5 << 20))
    qemu_img("convert", "-f", "raw", "-O", "qcow2", "-o", options, raw, path)
    qemu_img("snapshot", "-c", "first", path)
    await check_image(path, checker)


async def test_leaked_clusters_are_accepted(
    tmp_path: Path, qemu_img: QemuImg, checker: Qcow2Checker
) -> None:
    path = tmp_path / "disk.qcow2"
    qemu_img("create", "-f", "qcow2", "-o", "preallocation=metadata", path, "1M")
    first_l2 = header_field(path, 40, ">Q")
    patch(path, first_l2, bytes(8))
    await check_image(path, checker)


async def test_an_import_is_refused_for_its_tables_and_leaves_nothing(
    tmp_path: Path,
    qemu_img: QemuImg,
    checker: Qcow2Checker,
    files_below: Callable[[Path], list[str]],
) -> None:
    """The header is valid, but the first table lies beyond the end of the file."""
    path = tmp_path / "disk.qcow2"
    qemu_img("create", "-f", "qcow2", "-o", "preallocation=metadata", path, "1M")
    patch(path, header_field(path, 40, ">Q"), struct.pack(">Q", 1 << 63 | 1 << 40))
    store = ImageStore(tmp_path / "store", check_tables=checker)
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


async def test_valid_import_is_stored_read_only(
    tmp_path: Path, qemu_img: QemuImg, checker: Qcow2Checker
) -> None:
    path = tmp_path / "disk.qcow2"
    qemu_img("create", "-f", "qcow2", path, "1G")
    store = ImageStore(tmp_path / "store", check_tables=checker)
    await store.open()
    fd = os.open(path, os.O_RDONLY)
    try:
        image = await store.import_fd(fd)
    finally:
        os.close(fd)
    stored = store.path(image.sha256).stat()
    assert stored.st_mode & 0o777 == 0o444
    assert stored.st_uid == os.geteuid()


async def test_memory_bomb_is_stopped_by_the_memory_limit(
    tmp_path: Path, qemu_img: QemuImg, checker: Qcow2Checker
) -> None:
    """A sparse 4 TiB tail with 512-byte clusters needs 16 GiB for the reference counts."""
    path = tmp_path / "disk.qcow2"
    qemu_img("create", "-f", "qcow2", "-o", "cluster_size=512", path, "1M")
    os.truncate(path, 4 << 40)
    assert "within 1024 MiB" in await refusal(path, checker)


@pytest.fixture
def endless_image(tmp_path: Path, qemu_img: QemuImg) -> Path:
    """A 16 TiB disk whose tables all point to one cluster: hours of work in 450 KiB."""
    path = tmp_path / "endless.qcow2"
    qemu_img("create", "-f", "qcow2", path, "16T")
    tables, l1 = header_field(path, 36, ">I"), header_field(path, 40, ">Q")
    end = -(-path.stat().st_size // CLUSTER) * CLUSTER
    item = struct.pack(">Q", 1 << 63 | end)
    patch(path, l1, item * tables)
    patch(path, end, struct.pack(">Q", 1 << 63 | end) * (CLUSTER // 8))
    return path


@pytest.mark.slow
async def test_endless_check_is_stopped_by_the_cpu_limit(endless_image: Path) -> None:
    """Also checks that qemu-img runs with the given user and limits."""
    limits = Limits(cpu_seconds=1, memory_bytes=LIMITS.memory_bytes, file_bytes=0)
    checker = Qcow2Checker(Sandbox(IDENTITY), limits=limits)
    endless_image.chmod(0o444)
    fd = os.open(endless_image, os.O_RDONLY)
    try:
        async with asyncio.TaskGroup() as group:
            work = group.create_task(_error_message(checker(fd)))
            process = await _find_qemu_img(fd_path(fd), work)
            status = (process / "status").read_text()
            limits_set = (process / "limits").read_text()
            environment = (process / "environ").read_bytes()
    finally:
        os.close(fd)
    assert "1 s of CPU time" in work.result()
    uid = os.geteuid() if IDENTITY is None else IDENTITY.uid
    assert f"Uid:\t{uid}\t{uid}\t{uid}\t{uid}" in status
    assert "NoNewPrivs:\t1" in status
    assert environment == b"MALLOC_ARENA_MAX=1\0", "the daemon's environment is not inherited"
    rows = {line[:26].strip(): line[26:].split()[:2] for line in limits_set.splitlines()}
    assert rows["Max cpu time"] == ["1", "1"]
    assert rows["Max file size"] == ["0", "0"]


async def test_endless_check_is_stopped_by_the_wall_clock_limit(endless_image: Path) -> None:
    checker = Qcow2Checker(Sandbox(IDENTITY), limits=Limits(wall_seconds=0.3))
    assert "could not be checked within 0.3 s" in await refusal(endless_image, checker)


async def test_backing_file_is_not_opened(
    tmp_path: Path, qemu_img: QemuImg, checker: Qcow2Checker
) -> None:
    """An earlier check refuses such a header. This test covers the case that it does not."""
    trap = tmp_path / "trap"
    path = tmp_path / "disk.qcow2"
    qemu_img("create", "-f", "qcow2", "-u", "-F", "raw", "-b", trap, path, "1M")
    os.mkfifo(trap)
    await check_image(path, checker)


async def test_garbage_is_refused(tmp_path: Path, checker: Qcow2Checker) -> None:
    path = tmp_path / "disk.qcow2"
    path.write_bytes(b"QFI\xfb" + os.urandom(10_000))
    assert "exited with status 1" in await refusal(path, checker)


async def test_a_missing_program_is_named(tmp_path: Path) -> None:
    path = tmp_path / "disk.qcow2"
    path.write_bytes(b"")
    with pytest.raises(BlixardError, match="blx-none is not installed"):
        await check_image(path, Qcow2Checker(Sandbox(IDENTITY), program="blx-none"))


async def _error_message(work) -> str:
    try:
        await work
    except BlixardError as error:
        return error.message
    return ""


async def _find_qemu_img(argument: str, work: asyncio.Task[str]) -> Path:
    """Wait for the sandboxed qemu-img that has `argument`, and return its /proc directory."""
    while True:
        assert not work.done(), "qemu-img exited before it was found"
        for directory in Path("/proc").glob("[0-9]*"):
            try:
                words = (directory / "cmdline").read_text().split("\0")
                if words[0].endswith("qemu-img") and argument in "".join(words):
                    return directory
            except (FileNotFoundError, ProcessLookupError):
                continue
        await asyncio.sleep(0.005)
