"""The store when the disk is full, the process is killed, or the caller is cancelled."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from blixard.images.store import ImageStore
from blixard.model.errors import BlixardError, Code

MIB = 2**20
FilesBelow = Callable[[Path], list[str]]


def open_descriptors() -> int:
    return len(os.listdir("/proc/self/fd"))


async def test_an_upload_too_large_for_the_disk_is_refused_at_once(small_disk: Path) -> None:
    store = ImageStore(small_disk / "store")
    await store.open()
    with pytest.raises(BlixardError, match="is full: 5242880 bytes needed") as caught:
        await store.begin(size=5 * MIB)
    assert caught.value.code is Code.RESOURCE_EXHAUSTED
    assert str(store.root) in caught.value.message


async def test_disk_full_during_an_upload_releases_the_space(
    small_disk: Path, files_below: FilesBelow
) -> None:
    store = ImageStore(small_disk / "store")
    await store.open()
    before = open_descriptors()
    free = os.statvfs(small_disk).f_bavail
    upload = await store.begin(size=3 * MIB)
    (small_disk / "other").write_bytes(bytes(2 * MIB))
    with pytest.raises(BlixardError, match=r"is full: 3145728 bytes needed, \d+ bytes free") as e:
        for _ in range(3):
            await upload.write(os.urandom(MIB))
    assert e.value.code is Code.RESOURCE_EXHAUSTED
    assert isinstance(e.value.__cause__, OSError)
    (small_disk / "other").unlink()
    assert files_below(small_disk) == []
    assert os.statvfs(small_disk).f_bavail == free, "the space was not released"
    assert open_descriptors() == before


async def test_path_import_counts_only_allocated_bytes_against_the_disk(
    small_disk: Path, tmp_path: Path, files_below: FilesBelow
) -> None:
    store = ImageStore(small_disk / "store")
    await store.open()
    source = tmp_path / "disk.raw"
    source.write_bytes(os.urandom(5 * MIB))
    fd = os.open(source, os.O_RDONLY)
    with pytest.raises(BlixardError) as caught:
        await store.import_fd(fd)
    assert caught.value.code is Code.RESOURCE_EXHAUSTED
    os.truncate(source, 0)
    os.truncate(source, 500 * MIB)  # sparse: larger than the disk, but needs no space
    image = await store.import_fd(fd)
    os.close(fd)
    assert (image.size_bytes, image.allocated_bytes) == (500 * MIB, 0)
    assert files_below(small_disk / "store" / "partial") == []


async def test_unusable_store_directory_is_an_error(tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(b"")
    with pytest.raises(BlixardError, match="cannot open the image store") as caught:
        await ImageStore(tmp_path / "file").open()
    assert caught.value.code is Code.INTERNAL
    assert isinstance(caught.value.__cause__, OSError)


KILLED = """
import asyncio, os, sys
from pathlib import Path
from blixard.images.store import ImageStore

async def main():
    store = ImageStore(Path(sys.argv[1]))
    await store.open()
    upload = await store.begin(size=None)
    await upload.write(os.urandom(3 * 2**20))
    print("written", flush=True)
    await asyncio.Event().wait()

asyncio.run(main())
"""


async def test_open_removes_files_of_killed_imports_but_not_of_live_imports(
    store: ImageStore, files_below: FilesBelow
) -> None:
    async with await store.begin(size=None) as live:
        await live.write(b"live")
        with subprocess.Popen(
            [sys.executable, "-c", KILLED, str(store.root)], stdout=subprocess.PIPE
        ) as process:
            assert process.stdout is not None
            assert await asyncio.to_thread(process.stdout.readline) == b"written\n"
            again = ImageStore(store.root)
            await again.open()
            assert len(files_below(store.root / "partial")) == 2, "a live import was removed"
            process.send_signal(signal.SIGKILL)
        assert len(files_below(store.root / "partial")) == 2, "kill -9 cleans nothing up"
        await again.open()
        assert len(files_below(store.root / "partial")) == 1
        image = await live.commit()
    assert files_below(store.root) == [
        f"manifests/{image.sha256}",
        f"sha256/{image.sha256[:2]}/{image.sha256}",
    ]


async def test_a_cancelled_import_leaves_nothing(
    store: ImageStore, tmp_path: Path, files_below: FilesBelow
) -> None:
    source = tmp_path / "disk.raw"
    source.write_bytes(os.urandom(100 * MIB))
    fd = os.open(source, os.O_RDONLY)
    before = open_descriptors()
    started = asyncio.Event()
    async with asyncio.TaskGroup() as group:
        task = group.create_task(store.import_fd(fd, progress=lambda _done, _total: started.set()))
        await started.wait()
        task.cancel()
    assert task.cancelled()
    assert files_below(store.root) == []
    assert open_descriptors() == before
    os.close(fd)


@pytest.mark.parametrize("hops", range(12))
async def test_cancelling_an_upload_at_any_point_leaves_all_or_nothing(
    store: ImageStore, files_below: FilesBelow, hops: int
) -> None:
    """The task is cancelled twice in a row, after a varying number of loop iterations."""

    async def upload() -> None:
        async with await store.begin(size=2 * MIB) as upload:
            await upload.write(bytes([1]) * MIB)
            await upload.write(bytes([2]) * MIB)
            await upload.commit()

    before = open_descriptors()
    async with asyncio.TaskGroup() as group:
        task = group.create_task(upload())
        for _ in range(hops):
            await asyncio.to_thread(lambda: None)
        task.cancel()
        await asyncio.sleep(0)
        task.cancel()
    assert open_descriptors() == before
    assert files_below(store.root / "partial") == []
    images = await store.list()
    assert [image.size_bytes for image in images] in ([], [2 * MIB])
    assert images or task.cancelled()
