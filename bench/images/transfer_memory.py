"""Peak memory while transferring a sparse 20 GB image from one node to another.

Two image movers run as they do under a daemon. The peaks are the kernel's RSS high-water marks.
"""

from __future__ import annotations

import asyncio
import os
import time
from pathlib import Path

from bench.common.processes import peak_rss_mib
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.images.blobs.stored import StoredImage
from blixard.images.ports import FetchOrder
from blixard.model.errors import BlixardError
from tests.support.images.movers import MoverHost
from tests.support.programs.daemon import scratch_directory

PEAK_MIB_MAX = 150.0
GB = 10**9


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark. One twentieth of the image is data, evenly distributed."""
    size_bytes = GB if quick else 20 * GB
    with scratch_directory() as root:
        source = root / "sparse.raw"
        progress(f"creating an image of {size_bytes / GB:.0f} GB")
        make_sparse(source, size_bytes)
        try:
            figures = asyncio.run(_measure(root, source, progress))
        except BlixardError as error:
            raise CannotMeasure(str(error)) from error
    return Report(
        name="memory",
        runs=1,
        results={"image_gb": size_bytes / GB, **figures},
        targets=tuple(
            Target(
                what=f"peak memory of the {who} transfer process, RSS in MiB",
                value=figures[f"{who}_peak_rss_mib"],
                op="<=",
                target=PEAK_MIB_MAX,
            )
            for who in ("giving", "fetching")
        ),
    )


def make_sparse(path: Path, size_bytes: int) -> None:
    """Write a sparse file in which every twentieth MB is data."""
    with path.open("wb") as file:
        for at in range(0, size_bytes, 20 * 10**6):
            file.seek(at)
            file.write(os.urandom(10**6))
        file.truncate(size_bytes)


async def _measure(root: Path, source: Path, progress: Progress) -> dict[str, float]:
    known: dict[str, MoverHost] = {}
    giving, fetching = (MoverHost(root, number, known) for number in (1, 2))
    try:
        for host in (giving, fetching):
            await host.store.open()
        progress("importing the image")
        with source.open("rb") as file:
            image = await giving.store.import_fd(file.fileno())
        source.unlink()
        progress("fetching the image")
        begun = time.perf_counter()
        await _fetch(fetching, image, giving.peer.name)
        return {
            "seconds": time.perf_counter() - begun,
            "giving_peak_rss_mib": peak_rss_mib(giving.started[0].pid),
            "fetching_peak_rss_mib": peak_rss_mib(fetching.started[0].pid),
        }
    finally:
        await asyncio.gather(giving.mover.close(), fetching.mover.close())


async def _fetch(host: MoverHost, image: StoredImage, holder: str) -> None:
    order = FetchOrder(
        sha256=image.sha256,
        size_bytes=image.size_bytes,
        manifest_digest=image.manifest_digest,
        holders=(holder,),
    )
    async for _ in host.mover.fetch(order):
        pass
