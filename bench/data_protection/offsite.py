"""First copy, increment of 1% and restore of an encrypted disk in S3, compared with restic.

The disk is the volume of a stopped VM, and is full of programs and libraries. Both tools use
the same SeaweedFS on loopback, and each run starts with empty buckets. The increment overwrites 1%
with random bytes, 1 MiB at a time, at random 4 KiB-aligned offsets.

- Blixard: a run of the off-site copy after a local backup, and RestoreVm from the bucket.
- restic: the faster of ``restic copy`` from a local repository after a local backup, and ``restic
  backup`` of the disk straight to S3; and ``restic restore`` with ``sync``.

The results also have the time of Blixard's local backup, and each job's CPU time, including that of
the S3 server. Memory is the peak of the daemon's IO processes plus the growth of the daemon since
it was idle.

That is the case ``fresh``. `bench.data_protection.offsite_aged` describes the case ``aged``.
"""

from __future__ import annotations

import os
import random
import shutil
import statistics
import subprocess
from collections import defaultdict
from collections.abc import Sequence

from bench.common.tools import restic_versions
from bench.data_protection import offsite_aged
from bench.data_protection.offsite_comparison import MIB, PEER_COPIES, open_comparison
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.model.errors import BlixardError
from tests.support.programs.daemon import DaemonFailed

CASES = ("fresh", "aged")
RUNS = 3
MEMORY_MIB_MAX = 300
PEERS = {"first": PEER_COPIES, "increment": PEER_COPIES, "restore": ("restic",)}


def run(*, quick: bool, progress: Progress, cases: Sequence[str] = CASES) -> Report:
    """Run the benchmark."""
    if shutil.which("micromamba") is None:
        raise CannotMeasure("installing SeaweedFS needs micromamba")
    results: dict[str, object] = {}
    targets: list[Target] = []
    try:
        versions = restic_versions()
        if "fresh" in cases:
            results, targets = _run_fresh(477 if quick else 4768, progress)
        if "aged" in cases:
            mebibytes = 256 if quick else 2048
            figures = offsite_aged.measure(mebibytes, progress)
            results |= {"aged_disk_mib": mebibytes, **figures}
            targets += offsite_aged.targets(figures)
    except OSError as error:
        raise CannotMeasure(f"{error.filename}: {error.strerror}") from error
    except (BlixardError, DaemonFailed, subprocess.CalledProcessError) as error:
        raise CannotMeasure(f"{error} {getattr(error, 'stderr', '')}") from error
    runs = RUNS if "fresh" in cases else 1
    return Report(
        name="offsite", runs=runs, versions=versions, results=results, targets=tuple(targets)
    )


def _run_fresh(mebibytes: int, progress: Progress) -> tuple[dict[str, object], list[Target]]:
    figures: dict[str, list[float]] = defaultdict(list)
    for number in range(RUNS):
        measured = _run_once(mebibytes, number)
        progress(", ".join(f"{name}: {value:.1f}" for name, value in measured.items()))
        for name, value in measured.items():
            figures[name].append(value)
    median = {name: statistics.median(values) for name, values in figures.items()}
    targets = [
        Target(
            what=f"seconds, {job}, Blixard relative to restic",
            value=median[f"{job}_ours_seconds"] / min(median[f"{job}_{p}_seconds"] for p in peers),
            op="<=",
            target=1.0,
        )
        for job, peers in PEERS.items()
    ]
    for job, peers in PEERS.items():
        fastest = min(median[f"{job}_{peer}_seconds"] for peer in peers)
        median[f"{job}_added_seconds"] = median[f"{job}_ours_seconds"] - fastest
    memory = max(max(figures[f"{job}_memory_mib"]) for job in PEERS)
    targets.append(Target(what="MiB of memory", value=memory, op="<=", target=MEMORY_MIB_MAX))
    return {"disk_mib": mebibytes, **median, **{f"{k}_all": v for k, v in figures.items()}}, targets


def _run_once(mebibytes: int, number: int) -> dict[str, float]:
    draw = random.Random(number)
    with open_comparison(mebibytes, number) as comparison:
        comparison.copy("first")
        comparison.write(
            (draw.randrange((mebibytes - 1) * 256) * 4096, os.urandom(MIB))
            for _ in range(round(mebibytes / 100))
        )
        comparison.copy("increment")
        comparison.restore("restore")
        return comparison.figures
