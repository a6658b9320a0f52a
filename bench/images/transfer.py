"""Image transfer between two nodes over loopback, compared with rsync and scp.

- ours: two daemons with their movers and mutual TLS. Every chunk and the complete file are verified
  and synced.
- later: the same, for a node that fetches after another has confirmed the manifest. Chunks are
  verified, but the complete file is not hashed again.
- Baselines: ``rsync --whole-file`` from an unencrypted daemon, the same over ssh, and ``scp``, each
  followed by ``sync``. ``rsync_sha256`` also hashes the copy, as the first replica does.

All variants alternate on the same file of random bytes. They all run at the movers' priority,
because other load on the machine would otherwise slow only Blixard. CPU time is the sum of both
sides.

To measure a CPU without SHA instructions, set ``OPENSSL_ia32cap=:~0x20000000``.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import statistics
import subprocess
import time
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from itertools import product
from pathlib import Path

from msgspec.structs import replace

from bench.common.copy_baselines import (
    CopyCost,
    rsync,
    rsync_over_ssh,
    rsync_with_sha256,
    scp,
    time_copy,
    versions,
)
from bench.common.processes import usage
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.client.aio import AsyncClient
from blixard.fileio.priority import BULK_NICENESS
from blixard.images.blobs import manifests
from blixard.images.blobs.layout import Layout
from blixard.images.ports import FetchOrder
from blixard.model.errors import BlixardError
from blixard.model.transfer import Carrier
from tests.support.clusters.daemons import Cluster
from tests.support.images import fetch_orders
from tests.support.programs.daemon import DaemonFailed, scratch_directory

MIB, GB = 2**20, 10**9
BLIXARD, LATER, RSYNC, RSYNC_SSH, SCP = "ours", "later", "rsync", "rsync_ssh", "scp"
BASELINES = {RSYNC: rsync, "rsync_sha256": rsync_with_sha256, RSYNC_SSH: rsync_over_ssh, SCP: scp}


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    runs, mebibytes = (3, 256) if quick else (5, 2048)
    try:
        with scratch_directory() as root:
            measured = asyncio.run(_measure(root, mebibytes, runs, progress))
        tools = versions()
    except (OSError, subprocess.CalledProcessError) as error:
        raise CannotMeasure(f"rsync, ssh and sshd are needed: {error}") from error
    except (BlixardError, DaemonFailed) as error:
        raise CannotMeasure(str(error)) from error
    seconds = {way: _median(copies, "seconds") for way, copies in measured.items()}
    gigabytes = mebibytes * MIB / GB
    results: dict[str, object] = {"file_mib": mebibytes, "sha256_mb_per_second": _hash_rate()}
    for way, copies in measured.items():
        results |= {
            f"{way}_seconds_median": seconds[way],
            f"{way}_seconds_all": [copy.seconds for copy in copies],
            f"{way}_mb_per_second": gigabytes * 1000 / seconds[way],
            f"{way}_cpu_seconds_per_gb": _median(copies, "cpu_seconds") / gigabytes,
        }
    for variant, way in product((BLIXARD, LATER), BASELINES):
        results[f"{variant}_rate_relative_to_{way}"] = seconds[way] / seconds[variant]
        results[f"{variant}_against_{way}_added_seconds"] = seconds[variant] - seconds[way]
    faster = min((SCP, RSYNC_SSH), key=seconds.__getitem__)
    return Report(
        name="lane",
        runs=runs,
        versions=tools,
        results=results,
        targets=tuple(
            Target(
                what=f"one image to {whom}, verified and on disk: throughput relative to {what}",
                value=seconds[way] / seconds[variant],
                op=">=",
                target=target,
            )
            for variant, whom in ((BLIXARD, "one node"), (LATER, "a later node"))
            for way, what, target in (
                (RSYNC, "rsync -W without encryption", 0.75),
                (faster, "the faster of scp and rsync -W over ssh", 1.5),
            )
        ),
    )


def _hash_rate() -> float:
    """Return the MB/s of SHA-256 on one core, which the first replica's rate cannot exceed."""
    data = os.urandom(64 * MIB)
    begun = time.thread_time()
    hashlib.sha256(data)
    return len(data) / 1e6 / (time.thread_time() - begun)


def _median(copies: list[CopyCost], field: str) -> float:
    return statistics.median(getattr(copy, field) for copy in copies)


async def _measure(
    root: Path, mebibytes: int, runs: int, progress: Progress
) -> dict[str, list[CopyCost]]:
    source, target = root / "source.raw", root / "copy.raw"
    measured: dict[str, list[CopyCost]] = {way: [] for way in (BLIXARD, LATER, *BASELINES)}
    async with two_nodes(root, source, mebibytes) as (cluster, order):
        loop = asyncio.get_running_loop()
        # Child processes inherit the thread's priority.
        politely = ThreadPoolExecutor(1, initializer=os.nice, initargs=(BULK_NICENESS,))
        for number in range(runs):
            measured[BLIXARD].append(await time_fetch(cluster, order))
            measured[LATER].append(await time_fetch(cluster, replace(order, is_confirmed=True)))
            for way, server in BASELINES.items():
                copy = loop.run_in_executor(politely, time_copy, server(root), source, target)
                measured[way].append(await copy)
                target.unlink()
                await asyncio.to_thread(os.sync)
            progress(
                f"round {number}: "
                + ", ".join(
                    f"{way} {all_[-1].seconds:.2f} s ({all_[-1].cpu_seconds:.2f} s of CPU)"
                    for way, all_ in measured.items()
                )
            )
    return measured


@asynccontextmanager
async def two_nodes(
    root: Path, source: Path, mebibytes: int
) -> AsyncIterator[tuple[Cluster, FetchOrder]]:
    """Yield a two-node cluster with an image on n1, and the request that fetches it to n2.

    :param source: the file to fill with random bytes, under `root`.
    """
    with source.open("wb") as file:
        for _ in range(mebibytes):
            file.write(os.urandom(MIB))
    os.sync()
    settings = {"images.import_dirs": str(root)}
    async with Cluster(root, size=2, settings=settings, prelude=fetch_orders.PRELUDE) as cluster:
        async with AsyncClient(cluster.endpoint("n1")) as client:
            *_, last = [step async for step in client.share_image(str(source), "bench", "1")]
        assert last.image is not None
        sha256, size = last.image.sha256, mebibytes * MIB
        digest = manifests.manifest_digest(
            Layout(cluster.daemons["n1"].data_dir / "images"), sha256
        )
        order = FetchOrder(
            sha256=sha256, size_bytes=size, manifest_digest=digest, holders=("n1",), others=("n2",)
        )
        yield cluster, order


async def time_fetch(cluster: Cluster, order: FetchOrder) -> CopyCost:
    """Time the transfer of the image to the second node, then remove that replica."""
    pids = [daemon.pid for daemon in cluster.daemons.values()]
    before, begun = sum(usage(pid).cpu_seconds for pid in pids), time.perf_counter()
    *_, last = [step async for step in fetch_orders.fetch(cluster.daemons["n2"], order)]
    seconds = time.perf_counter() - begun
    cpu_seconds = sum(usage(pid).cpu_seconds for pid in pids) - before
    assert [source.carrier for source in last.sources] == [Carrier.LANE]
    store = Layout(cluster.daemons["n2"].data_dir / "images")
    store.image(order.sha256).unlink()
    manifests.remove(store, order.sha256)
    await asyncio.to_thread(os.sync)
    return CopyCost(seconds, cpu_seconds)
