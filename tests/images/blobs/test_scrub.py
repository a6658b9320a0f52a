"""The scrubber, which periodically verifies the stored images."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from blixard.images import scrub as module
from blixard.images.blobs.verify import FileHasher
from blixard.images.scrub import ImageScrubber
from blixard.images.store import ImageStore
from blixard.model.errors import BlixardError, Code
from tests.images.blobs.test_verify import flip_bit

MIB = 1 << 20
OLD = 1_000_000_000
DAY = 86_400.0


async def put(store: ImageStore, content: bytes) -> str:
    async with await store.begin(size=len(content)) as upload:
        await upload.write(content)
        return (await upload.commit()).sha256


def age(store: ImageStore, sha256: str, at: float = OLD) -> None:
    """Set the time at which an image was stored and last verified."""
    for path in (store.path(sha256), store.root / "verified" / sha256):
        if path.exists():
            os.utime(path, (at, at))


class Reports:
    """Counts the reports, and lets a test wait for the next ones."""

    def __init__(self) -> None:
        self.count = 0
        self._changed = asyncio.Event()
        self.fail = 0

    async def __call__(self) -> None:
        self.count += 1
        self._changed.set()
        if self.count <= self.fail:
            raise BlixardError(Code.UNAVAILABLE, "not now")

    async def times(self, count: int) -> None:
        async with asyncio.timeout(60):
            while self.count < count:
                self._changed.clear()
                await self._changed.wait()


@asynccontextmanager
async def scrubbing(store: ImageStore, reports: Reports, **options) -> AsyncIterator[None]:
    arguments = {"interval_seconds": DAY, "bytes_per_second": 1 << 30, "report": reports} | options
    work = asyncio.get_running_loop().create_task(ImageScrubber(store, **arguments).run())
    try:
        yield
        assert not work.done()
    finally:
        work.cancel()
        await asyncio.wait({work})
        assert work.cancelled()


async def test_due_images_are_verified_and_damage_is_marked(store: ImageStore) -> None:
    good, bad, recent = [await put(store, bytes([n]) * 6 * MIB) for n in (1, 2, 3)]
    flip_bit(store.path(bad))
    for sha256 in (good, bad):
        age(store, sha256)
    read: list[int] = []
    reports = Reports()
    async with scrubbing(store, reports, observe=read.append):
        await reports.times(3)
    assert sum(read) == 12 * MIB, "the recent image is not read"
    assert await store.is_intact(good) and await store.is_intact(recent)
    assert not await store.is_intact(bad)
    times = await store.last_verified()
    assert all(at > time.time() - 600 for at in times.values())


async def test_scrubbing_resumes_after_a_restart(store: ImageStore) -> None:
    first, second = [await put(store, bytes([n]) * MIB) for n in (1, 2)]
    age(store, first, OLD)
    age(store, second, OLD + 1)
    read: list[int] = []
    reports = Reports()
    # The rate is low, so the test can stop after the first image and before the second ends.
    async with scrubbing(store, reports, observe=read.append, bytes_per_second=2 * MIB):
        await reports.times(2)
    times = await store.last_verified()
    assert times[first] > OLD + DAY and times[second] == OLD + 1
    read.clear()
    reports = Reports()
    async with scrubbing(store, reports, observe=read.append):
        await reports.times(2)
    assert sum(read) == MIB, "only the second image is read"


async def test_scrubbing_respects_the_rate_limit(
    store: ImageStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "SLICE_BYTES", MIB)
    sha256 = await put(store, os.urandom(4 * MIB))
    age(store, sha256)
    reports = Reports()
    started = time.monotonic()
    async with scrubbing(store, reports, bytes_per_second=4 * MIB):
        await reports.times(2)
    assert time.monotonic() - started >= 0.99


async def test_damage_marker_is_cleared_if_the_content_is_correct_again(store: ImageStore) -> None:
    sha256 = await put(store, b"x" * MIB)
    flip_bit(store.path(sha256), 5)
    assert await store.verify(sha256)
    flip_bit(store.path(sha256), 5)  # the same bit once more
    age(store, sha256)
    reports = Reports()
    async with scrubbing(store, reports):
        await reports.times(2)
    assert await store.is_intact(sha256)


async def test_unreadable_image_is_postponed(
    store: ImageStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    broken, good = [await put(store, bytes([n]) * MIB) for n in (1, 2)]
    age(store, broken, OLD)
    age(store, good, OLD + 1)
    verify = store.verify
    tried: list[str] = []

    async def failing(sha256: str, **options: Callable[[FileHasher], Awaitable[bool]]) -> str:
        tried.append(sha256)
        if sha256 == broken:
            raise BlixardError(Code.INTERNAL, "cannot make the mark")
        return await verify(sha256, **options)  # type: ignore[arg-type]

    monkeypatch.setattr(store, "verify", failing)
    reports = Reports()
    async with scrubbing(store, reports):
        await reports.times(3)
    assert tried == [broken, good]


async def test_failed_report_is_retried(store: ImageStore) -> None:
    age(store, await put(store, b"x" * MIB))
    reports = Reports()
    reports.fail = 1
    async with scrubbing(store, reports):
        await reports.times(2)
    assert reports.count == 2


async def test_interval_of_zero_disables_scrubbing(store: ImageStore) -> None:
    age(store, await put(store, b"x" * MIB))
    read: list[int] = []
    reports = Reports()
    async with scrubbing(store, reports, interval_seconds=0, observe=read.append):
        await reports.times(1)
        for _ in range(20):
            await asyncio.to_thread(lambda: None)
    assert read == [] and reports.count == 1


async def test_image_deleted_during_scrubbing_is_not_marked_as_damaged(
    store: ImageStore, tmp_path: Path
) -> None:
    sha256 = await put(store, b"x" * 4 * MIB)
    age(store, sha256)

    def delete(count: int) -> None:
        if store.path(sha256).exists():
            store.path(sha256).unlink()

    reports = Reports()
    async with scrubbing(store, reports, observe=delete):
        await reports.times(2)
    assert await store.last_verified() == {}
    assert list((store.root / "damaged").iterdir()) == []


async def test_deleting_an_image_removes_its_verification_time(store: ImageStore) -> None:
    sha256 = await put(store, b"x" * MIB)
    assert await store.verify(sha256) == ""
    assert [path.name for path in (store.root / "verified").iterdir()] == [sha256]
    await store.delete(sha256)
    assert list((store.root / "verified").iterdir()) == []


async def test_scrubber_uses_the_idle_io_class() -> None:
    """Reads the class with ioprio_get(2), on architectures whose syscall number is known."""
    import ctypes
    import platform

    from blixard.aiokit.dedicated_thread import DedicatedThread

    numbers = {"x86_64": 252, "aarch64": 31}
    if platform.machine() not in numbers:
        pytest.skip("the ioprio_get syscall number is unknown")
    libc = ctypes.CDLL(None)

    def get_priority() -> int:
        return int(libc.syscall(ctypes.c_long(numbers[platform.machine()]), 1, 0))

    thread = DedicatedThread("scrub", lambda: None)
    await thread.run(module._set_idle_io_priority)
    assert await thread.run(get_priority) >> 13 == 3
    thread.close()
    assert get_priority() >> 13 != 3
