"""A store whose images are read again while nobody asks."""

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
from tests.images.blobs.test_verify import rot

MIB = 1 << 20
OLD = 1_000_000_000
DAY = 86_400.0


async def put(store: ImageStore, content: bytes) -> str:
    async with await store.begin(size=len(content)) as upload:
        await upload.write(content)
        return (await upload.commit()).sha256


def age(store: ImageStore, sha256: str, at: float = OLD) -> None:
    """Let an image be stored, or verified, at a time long ago."""
    for path in (store.path(sha256), store.root / "verified" / sha256):
        if path.exists():
            os.utime(path, (at, at))


class Told:
    """Counts the reports, and lets a test wait for the next ones."""

    def __init__(self) -> None:
        self.count = 0
        self._news = asyncio.Event()
        self.fail = 0

    async def __call__(self) -> None:
        self.count += 1
        self._news.set()
        if self.count <= self.fail:
            raise BlixardError(Code.UNAVAILABLE, "not now")

    async def times(self, count: int) -> None:
        async with asyncio.timeout(60):
            while self.count < count:
                self._news.clear()
                await self._news.wait()


@asynccontextmanager
async def scrubbing(store: ImageStore, told: Told, **options) -> AsyncIterator[None]:
    given = {"interval_seconds": DAY, "bytes_per_second": 1 << 30, "report": told} | options
    work = asyncio.get_running_loop().create_task(ImageScrubber(store, **given).run())
    try:
        yield
        assert not work.done()
    finally:
        work.cancel()
        await asyncio.wait({work})
        assert work.cancelled()


async def test_what_is_due_is_read_and_damage_is_marked(store: ImageStore) -> None:
    good, bad, young = [await put(store, bytes([n]) * 6 * MIB) for n in (1, 2, 3)]
    rot(store.path(bad))
    for sha256 in (good, bad):
        age(store, sha256)
    read: list[int] = []
    told = Told()
    async with scrubbing(store, told, observe=read.append):
        await told.times(3)
    assert sum(read) == 12 * MIB, "the young one is not read"
    assert await store.is_intact(good) and await store.is_intact(young)
    assert not await store.is_intact(bad)
    times = await store.last_verified()
    assert all(at > time.time() - 600 for at in times.values())


async def test_a_daemon_that_starts_anew_goes_on_where_it_was(store: ImageStore) -> None:
    first, second = [await put(store, bytes([n]) * MIB) for n in (1, 2)]
    age(store, first, OLD)
    age(store, second, OLD + 1)
    read: list[int] = []
    told = Told()
    # A rate at which the second takes for ever: the first is done when it is being read.
    async with scrubbing(store, told, observe=read.append, bytes_per_second=2 * MIB):
        await told.times(2)
    times = await store.last_verified()
    assert times[first] > OLD + DAY and times[second] == OLD + 1
    read.clear()
    told = Told()
    async with scrubbing(store, told, observe=read.append):
        await told.times(2)
    assert sum(read) == MIB, "only the second"


async def test_the_rate_holds(store: ImageStore, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "SLICE_BYTES", MIB)
    sha256 = await put(store, os.urandom(4 * MIB))
    age(store, sha256)
    told = Told()
    started = time.monotonic()
    async with scrubbing(store, told, bytes_per_second=4 * MIB):
        await told.times(2)
    assert time.monotonic() - started >= 0.99


async def test_an_image_repaired_by_the_disk_is_whole_again(store: ImageStore) -> None:
    sha256 = await put(store, b"x" * MIB)
    rot(store.path(sha256), 5)
    assert await store.verify(sha256)
    rot(store.path(sha256), 5)  # the same bit once more
    age(store, sha256)
    told = Told()
    async with scrubbing(store, told):
        await told.times(2)
    assert await store.is_intact(sha256)


async def test_one_that_cannot_be_read_is_left_for_later(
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
    told = Told()
    async with scrubbing(store, told):
        await told.times(3)
    assert tried == [broken, good]


async def test_a_report_that_fails_is_made_again(store: ImageStore) -> None:
    age(store, await put(store, b"x" * MIB))
    told = Told()
    told.fail = 1
    async with scrubbing(store, told):
        await told.times(2)
    assert told.count == 2


async def test_an_interval_of_none_reads_nothing(store: ImageStore) -> None:
    age(store, await put(store, b"x" * MIB))
    read: list[int] = []
    told = Told()
    async with scrubbing(store, told, interval_seconds=0, observe=read.append):
        await told.times(1)
        for _ in range(20):
            await asyncio.to_thread(lambda: None)
    assert read == [] and told.count == 1


async def test_an_image_deleted_while_it_is_read(store: ImageStore, tmp_path: Path) -> None:
    sha256 = await put(store, b"x" * 4 * MIB)
    age(store, sha256)

    def delete(count: int) -> None:
        if store.path(sha256).exists():
            store.path(sha256).unlink()

    told = Told()
    async with scrubbing(store, told, observe=delete):
        await told.times(2)
    assert await store.last_verified() == {}
    assert list((store.root / "damaged").iterdir()) == []


async def test_deleting_an_image_takes_its_stamp(store: ImageStore) -> None:
    sha256 = await put(store, b"x" * MIB)
    assert await store.verify(sha256) == ""
    assert [path.name for path in (store.root / "verified").iterdir()] == [sha256]
    await store.delete(sha256)
    assert list((store.root / "verified").iterdir()) == []


async def test_its_reads_wait_for_everybody_elses() -> None:
    """The idle class of ioprio_get(2), where this machine's number is known."""
    import ctypes
    import platform

    from blixard.aiokit.dedicated_thread import DedicatedThread

    numbers = {"x86_64": 252, "aarch64": 31}
    if platform.machine() not in numbers:
        pytest.skip("no number of ioprio_get here")
    libc = ctypes.CDLL(None)

    def ask() -> int:
        return int(libc.syscall(ctypes.c_long(numbers[platform.machine()]), 1, 0))

    thread = DedicatedThread("scrub", lambda: None)
    await thread.run(module._set_idle_io_priority)
    assert await thread.run(ask) >> 13 == 3
    thread.close()
    assert ask() >> 13 != 3
