"""The case ``aged`` of the benchmark ``offsite``: a bucket after 30 nights, at a latency of 40 ms.

Each night writes 4 KiB into 1% of the disk's 64 KiB blocks, takes a backup and copies it. The last
three nights are measured. To save time, restic skips the nights before the last four. That favours
restic, whose data is then in fewer packs. restic gets as many connections as Blixard uses.
"""

from __future__ import annotations

import os
import random
import statistics
from collections.abc import Mapping

from bench.data_protection.offsite_comparison import PEER_COPIES, open_comparison
from bench.report import Progress, Target

NIGHTS, MEASURED_NIGHTS = 30, 3
LATENCY_SECONDS = 0.04
_BLOCK_BYTES, _WRITE_BYTES = 64 << 10, 4096


def measure(mebibytes: int, progress: Progress) -> dict[str, float]:
    """Age a bucket, and return the figures of all jobs."""
    with open_comparison(mebibytes, 0, LATENCY_SECONDS) as comparison:
        comparison.copy("night_0")
        comparison.restore("fresh_restore")
        for night in range(1, NIGHTS + 1):
            progress(f"night {night}")
            comparison.write(_scattered_writes(mebibytes, night))
            if night < NIGHTS - MEASURED_NIGHTS:
                comparison.copy_without_restic()
            else:
                comparison.copy(f"night_{night}")
        comparison.restore("aged_restore")
        comparison.run_idle("idle")
        figures = comparison.figures
    added = figures["aged_restore_ours_seconds"] - figures["aged_restore_restic_seconds"]
    return figures | {"aged_restore_added_seconds": added}


def targets(figures: Mapping[str, float]) -> list[Target]:
    """Compare the figures with their targets."""

    def night_seconds(side: str) -> float:
        nights = range(NIGHTS, NIGHTS - MEASURED_NIGHTS, -1)
        return statistics.median(figures[f"night_{night}_{side}_seconds"] for night in nights)

    aged = figures["aged_restore_ours_seconds"]
    to_restic = aged / figures["aged_restore_restic_seconds"]
    to_fresh = aged / figures["fresh_restore_ours_seconds"]
    night = night_seconds("ours") / min(map(night_seconds, PEER_COPIES))
    rows = (
        ("seconds, aged restore, Blixard relative to restic", to_restic, 0.8),
        ("seconds, aged restore, relative to the fresh restore", to_fresh, 1.3),
        ("seconds, a night's copy, Blixard relative to restic", night, 0.5),
        ("MiB of memory, aged restore", figures["aged_restore_memory_mib"], 300),
        ("MiB of packs that an idle run downloads", figures["idle_pack_mib"], 0),
    )
    return [Target(what=what, value=value, op="<=", target=limit) for what, value, limit in rows]


def _scattered_writes(mebibytes: int, night: int) -> list[tuple[int, bytes]]:
    draw, blocks = random.Random(night), range(0, mebibytes << 20, _BLOCK_BYTES)
    return [
        (start + draw.randrange(0, _BLOCK_BYTES, _WRITE_BYTES), os.urandom(_WRITE_BYTES))
        for start in draw.sample(blocks, round(len(blocks) / 100))
    ]
