"""After a power loss at any step, every acknowledged entry is present and none is partial."""

from __future__ import annotations

import asyncio
import random
from pathlib import Path

import pytest

from blixard.consensus.raft.engine import RaftEngine
from blixard.model.errors import BlixardError
from tests.consensus.raft.harness import make
from tests.consensus.raft.state_machines import Recorder
from tests.consensus.storage.raft.power_loss import memory_directory, write_disk_image
from tests.support.raft.log_replay import replay_log
from tests.support.storage.power_loss import Disk

OPTIONS = {"segment_bytes": 1500, "snapshot_entries": 9}
ROUNDS = 12


async def run(
    root: Path, *, seed: int, lies: frozenset[str] = frozenset()
) -> tuple[Disk, list[bytes]]:
    """Propose in uneven bursts on a recorded disk. Return the disk and the payloads in order."""
    rng = random.Random(seed)
    proposed: list[bytes] = []
    acknowledged = 0
    disk = Disk(root, lambda: acknowledged, lies)

    async def propose(engine: RaftEngine, payload: bytes) -> None:
        nonlocal acknowledged
        proposed.append(payload)
        await engine.propose(payload)
        acknowledged += 1

    with disk.watch():
        for _ in range(2):  # a clean restart in the middle
            engine = make(root, Recorder(), **OPTIONS)
            await engine.start()
            for _ in range(ROUNDS):
                burst = [
                    f"{len(proposed) + number}:".encode() + b"x" * rng.choice([0, 20, 700])
                    for number in range(rng.randint(1, 5))
                ]
                await asyncio.gather(*(propose(engine, payload) for payload in burst))
            await engine.stop()
    return disk, proposed


async def recover(root: Path) -> list[bytes]:
    """Start the member, append one entry, and return the entries that it had recovered."""
    machine = Recorder()
    engine = make(root, machine)
    await engine.start()
    entries = list(machine.entries)
    await engine.propose(f"after:{len(entries)}".encode())
    await engine.stop()
    return entries


async def violations(disk: Disk, proposed: list[bytes], *, seed: int) -> list[str]:
    """Return the durability violations of the disk images at all crash points."""
    rng = random.Random(seed)
    found: list[str] = []
    with memory_directory() as scratch:
        for crash_point in [*disk.crash_points, *[disk.final()] * 20]:
            write_disk_image(crash_point.image(rng), scratch / "data")
            try:
                entries = await recover(scratch / "data")
                again = replay_log(scratch / "data", Recorder()).entries
            except BlixardError as error:
                found.append(f"{crash_point.step}: does not open: {error}")
                continue
            if entries != proposed[: len(entries)]:
                found.append(f"{crash_point.step}: entries differ from those proposed")
            elif len(entries) < crash_point.acknowledged:
                found.append(
                    f"{crash_point.step}: {len(entries)} of {crash_point.acknowledged} are there"
                )
            elif again != [*entries, f"after:{len(entries)}".encode()]:
                found.append(f"{crash_point.step}: an entry added after the recovery is missing")
    return found


@pytest.mark.parametrize("seed", [1, pytest.param(2, marks=pytest.mark.long)])
@pytest.mark.slow
async def test_every_acknowledged_entry_survives(tmp_path: Path, seed: int) -> None:
    disk, proposed = await run(tmp_path / "data", seed=seed)
    steps = " ".join(crash_point.step for crash_point in disk.crash_points)
    # The run must include segment rotation, compaction and snapshots to be meaningful.
    assert "unlink entries/" in steps
    assert "unlink states/" in steps
    assert steps.count("fdatasync entries/") >= 2 * ROUNDS
    assert await violations(disk, proposed, seed=seed) == []


@pytest.mark.parametrize("lie", ["fdatasync", "fsync"])
@pytest.mark.slow
async def test_the_check_finds_a_disk_that_does_not_sync(tmp_path: Path, lie: str) -> None:
    disk, proposed = await run(tmp_path / "data", seed=3, lies=frozenset({lie}))
    assert await violations(disk, proposed, seed=3)
