"""When a member takes snapshots, and how they affect the log and proposals."""

from __future__ import annotations

import errno
import os
import threading
from pathlib import Path

import pytest

from blixard.model.errors import BlixardError, Code
from tests.consensus.raft.harness import open_store, plant, running
from tests.consensus.raft.state_machines import Recorder
from tests.support.tasks import start_task
from tests.support.waiting import until


def snapshots(directory: Path) -> list[int]:
    """Return the snapshot indexes. Entry 1 is the bootstrap, entry 2 the leader's empty entry."""
    return sorted(int(path.stem) for path in (directory / "states").glob("*.snapshot"))


async def test_a_snapshot_trims_the_log_and_restores_the_state(tmp_path: Path) -> None:
    machine = Recorder()
    async with running(tmp_path, machine, segment_bytes=200) as engine:
        for number in range(30):
            await engine.propose(b"%d" % number)
            if number in (9, 19):
                await engine.snapshot()
        assert snapshots(tmp_path) == [12, 22]
    store = open_store(tmp_path)
    # The log reaches back to the older of the two snapshots, and no further.
    assert store.first_index() == 13
    store.close()
    again = Recorder()
    async with running(tmp_path, again) as engine:
        assert again.entries == machine.entries
        assert await engine.propose(b"next") == (31, b"next")


async def test_snapshots_are_triggered_by_entry_count_and_by_size(tmp_path: Path) -> None:
    a, b = tmp_path / "a", tmp_path / "b"
    async with running(a, snapshot_entries=5) as engine:
        for _ in range(3):
            await engine.propose(b"x")
        assert snapshots(a) == [1]
        await engine.propose(b"x")
        await until(lambda: snapshots(a) == [1, 6])
        for _ in range(3):
            await engine.propose(b"x")
    assert snapshots(a) == [1, 6]
    async with running(a, snapshot_entries=5) as engine:
        await engine.propose(b"x")  # entries replayed from the log count too
        await until(lambda: snapshots(a) == [6, 11])
    async with running(b, snapshot_bytes=100) as engine:
        await engine.propose(b"x" * 99)
        assert snapshots(b) == [1]
        await engine.propose(b"x")
        await until(lambda: snapshots(b) == [1, 4])


async def test_failed_snapshot_is_reported_and_loses_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    machine = Recorder()
    async with running(tmp_path, machine) as engine:
        await engine.propose(b"one")
        for step, number in (("fsync", errno.ENOSPC), ("replace", errno.EIO)):
            with monkeypatch.context() as planted:
                plant(planted, step, number)
                with pytest.raises(BlixardError) as caught:
                    await engine.snapshot()
            assert caught.value.code is Code.UNAVAILABLE
        assert snapshots(tmp_path) == [1]
        assert await engine.propose(b"two") == (2, b"two")
        await engine.snapshot()
    again = Recorder()
    async with running(tmp_path, again):
        assert again.entries == [b"one", b"two"]


async def test_a_snapshot_whose_sync_fails_halts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    machine, fatal = Recorder(), list[str]()
    async with running(tmp_path, machine, fatal=fatal) as engine:
        await engine.propose(b"one")
        with monkeypatch.context() as planted:
            calls = plant(planted, "fsync", errno.EIO)
            with pytest.raises(BlixardError, match="halted"):
                await engine.snapshot()
            assert len(calls) == 1
        assert len(fatal) == 1
        assert "failed to sync" in fatal[0]
    again = Recorder()
    async with running(tmp_path, again):
        assert again.entries == [b"one"]


async def test_proposals_continue_while_a_snapshot_is_saved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    machine = Recorder()
    async with running(tmp_path, machine) as engine:
        await engine.propose(b"one")
        release, begun = threading.Event(), list[int]()
        real = os.fsync

        def fsync(fd: int) -> None:
            begun.append(fd)
            release.wait()
            real(fd)

        with monkeypatch.context() as planted:
            planted.setattr(os, "fsync", fsync)
            snapshot = start_task(engine.snapshot())
            await until(lambda: len(begun) == 1)
            assert await engine.propose(b"two") == (2, b"two")
            second = start_task(engine.snapshot())  # queued behind the first snapshot
            assert await engine.propose(b"three") == (3, b"three")
            assert not snapshot.done()
            assert len(begun) == 1
            release.set()
            await snapshot
            await second
        assert snapshots(tmp_path) == [3, 5]


async def test_damaged_newest_snapshot_loses_no_entry(tmp_path: Path) -> None:
    machine = Recorder()
    async with running(tmp_path, machine, segment_bytes=200) as engine:
        for number in range(30):
            await engine.propose(b"%d" % number)
            if number in (9, 19):
                await engine.snapshot()
    newest = max((tmp_path / "states").glob("*.snapshot"))
    newest.write_bytes(newest.read_bytes()[:-1])
    again = Recorder()
    async with running(tmp_path, again):
        assert again.entries == machine.entries
