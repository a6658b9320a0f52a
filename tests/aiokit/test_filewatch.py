"""Watching a directory for changes with inotify."""

from __future__ import annotations

import asyncio
import os
import shutil
from pathlib import Path

import pytest

from blixard.aiokit.filewatch import FileWatch, watch_files


def open_files() -> int:
    return len(os.listdir("/proc/self/fd"))


async def next_change(watch: FileWatch) -> bool:
    async with asyncio.timeout(60):
        return await watch.changed()


async def is_quiet(watch: FileWatch) -> bool:
    try:
        async with asyncio.timeout(0.1):
            await watch.changed()
    except TimeoutError:
        return True
    return False


async def test_each_kind_of_change_is_seen(tmp_path: Path) -> None:
    (tmp_path / "old").write_bytes(b"")
    outside = tmp_path.parent / f"{tmp_path.name}-outside"
    outside.write_bytes(b"x")
    async with watch_files(tmp_path) as watch:
        (tmp_path / "new").touch()
        assert await next_change(watch)
        with (tmp_path / "old").open("ab") as file:
            file.write(b"grows")
        assert await next_change(watch)
        outside.rename(tmp_path / "moved in")
        assert await next_change(watch)
        assert await is_quiet(watch)


async def test_many_changes_are_coalesced(tmp_path: Path) -> None:
    async with watch_files(tmp_path) as watch:
        for number in range(5_000):
            (tmp_path / f"file {number} with a longer name {'x' * 100}").touch()
        assert await next_change(watch)
        while not await is_quiet(watch):
            pass


async def test_change_before_the_wait_is_not_lost(tmp_path: Path) -> None:
    async with watch_files(tmp_path) as watch:
        (tmp_path / "a").touch()
        await asyncio.sleep(0.01)
        assert await next_change(watch)


@pytest.mark.parametrize(
    "remove", [shutil.rmtree, lambda path: path.rename(path.with_name("away"))]
)
async def test_watch_ends_permanently_when_the_directory_is_removed(
    tmp_path: Path, remove: object
) -> None:
    directory = tmp_path / "watched"
    directory.mkdir()
    (directory / "file").touch()
    async with watch_files(directory) as watch:
        remove(directory)  # type: ignore[operator]
        async with asyncio.timeout(60):
            while await watch.changed():
                pass
        assert await watch.changed() is False


async def test_a_missing_directory_is_an_error_and_leaves_no_descriptor(tmp_path: Path) -> None:
    before = open_files()
    with pytest.raises(FileNotFoundError) as caught:
        async with watch_files(tmp_path / "none"):
            raise AssertionError("entered")
    assert caught.value.filename == tmp_path / "none"
    assert open_files() == before


async def test_closing_a_watch_releases_its_descriptor_and_reader(tmp_path: Path) -> None:
    before = open_files()
    for _ in range(20):
        async with watch_files(tmp_path):
            pass
    with pytest.raises(TimeoutError):
        async with watch_files(tmp_path) as watch, asyncio.timeout(0.01):
            await watch.changed()
    assert open_files() == before
    (tmp_path / "later").touch()
    await asyncio.sleep(0.01)


async def test_two_watches_of_one_directory_are_both_notified(tmp_path: Path) -> None:
    async with watch_files(tmp_path) as first, watch_files(tmp_path) as second:
        (tmp_path / "a").touch()
        assert await asyncio.gather(next_change(first), next_change(second)) == [True, True]
