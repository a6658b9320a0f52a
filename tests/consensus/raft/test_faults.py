"""The engine with a failing or full disk, or a faulty state machine."""

from __future__ import annotations

import asyncio
import errno
import subprocess
from pathlib import Path

import pytest

from blixard.model.errors import BlixardError, Code
from tests.consensus.raft.harness import plant, running
from tests.consensus.raft.state_machines import Recorder


@pytest.mark.parametrize("step", ["write", "fdatasync"])
async def test_disk_error_halts_without_acknowledging_or_retrying(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    machine, fatal = Recorder(), list[str]()
    async with running(tmp_path, machine, fatal=fatal) as engine:
        await engine.propose(b"kept")
        with monkeypatch.context() as planted:
            calls = plant(planted, step, errno.EIO)
            results = await asyncio.gather(
                *(engine.propose(b"%d" % n) for n in range(5)), return_exceptions=True
            )
            with pytest.raises(BlixardError, match="halted"):
                await engine.propose(b"later")
            assert len(calls) == 1
        assert [type(result) for result in results] == [BlixardError] * 5
        assert machine.entries == [b"kept"]
        assert len(fatal) == 1
        assert "Input/output error" in fatal[0]
        assert str(tmp_path) in fatal[0]


async def test_an_apply_that_raises_halts(tmp_path: Path) -> None:
    class Faulty(Recorder):
        def apply(self, index: int, payload: bytes) -> object:
            if payload == b"bad":
                raise KeyError("defect")
            return super().apply(index, payload)

    machine, fatal = Faulty(), list[str]()
    async with running(tmp_path, machine, fatal=fatal) as engine:
        results = await asyncio.gather(
            *(engine.propose(payload) for payload in (b"good", b"bad", b"after")),
            return_exceptions=True,
        )
        assert results[0] == (1, b"good")
        assert all(isinstance(result, BlixardError) for result in results[1:])
        assert machine.entries == [b"good"]
        assert len(fatal) == 1
        assert "failed to apply entry 4" in fatal[0]
        assert "KeyError" in fatal[0]
        with pytest.raises(BlixardError, match="halted"):
            await engine.wait_applied(9)


async def test_a_snapshot_that_raises_halts(tmp_path: Path) -> None:
    class Faulty(Recorder):
        def snapshot(self) -> list[bytes]:
            raise KeyError("defect")

    fatal = list[str]()
    async with running(tmp_path, Faulty(), fatal=fatal) as engine:
        await engine.propose(b"one")
        with pytest.raises(BlixardError, match="halted"):
            await engine.snapshot()
        assert "KeyError" in fatal[0]


async def test_proposals_are_rejected_until_disk_space_is_freed(
    tmp_path: Path,
) -> None:
    mount = tmp_path / "small"
    mount.mkdir()
    if subprocess.run(
        ["mount", "-t", "tmpfs", "-o", "size=256k", "tmpfs", str(mount)], check=False
    ).returncode:
        pytest.skip("mounting a tmpfs is not permitted")
    try:
        machine = Recorder()
        async with running(mount / "data", machine) as engine:
            await engine.propose(b"kept")
            ballast = mount / "ballast"
            ballast.write_bytes(bytes(180 * 1024))
            with pytest.raises(BlixardError) as caught:
                for _ in range(40):
                    await engine.propose(b"x" * 4000)
            assert caught.value.code is Code.UNAVAILABLE
            assert str(mount / "data") in str(caught.value)
            kept = list(machine.entries)
            with pytest.raises(BlixardError, match="no space"):
                await engine.propose(b"y" * 100_000)
            ballast.unlink()
            assert await engine.propose(b"after") == (len(kept) + 1, b"after")
        again = Recorder()
        async with running(mount / "data", again):
            assert again.entries == [*kept, b"after"]
    finally:
        subprocess.run(["umount", str(mount)], check=True)
