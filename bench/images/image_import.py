"""Image import through the daemon, by path and by upload, compared with coreutils and openssl.

- Blixard: ShareVmImage and UploadVmImage over the HTTP Unix socket. The image is copied sparsely,
  hashed, synced, published and recorded.
- Baseline: ``cp --sparse=always; sync -f; openssl dgst -sha256``.

All variants alternate on the same file. The daemon's peak memory is the kernel's RSS high-water
mark, reset before each import (proc(5), clear_refs).
"""

from __future__ import annotations

import asyncio
import os
import statistics
import subprocess
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import NamedTuple

from bench.common.processes import peak_rss_mib, reset_peak_rss
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.client.aio import AsyncClient
from blixard.model.errors import BlixardError
from tests.support.programs.daemon import DaemonFailed, DaemonProcess, scratch_directory

MIB = 2**20
RATIO_MAX = 0.75
PEAK_MIB_MAX = 150.0
NAME, VERSION = "half-sparse", "1"


class ImportCost(NamedTuple):
    """The duration of one import, and the daemon's peak RSS during it."""

    seconds: float
    peak_mib: float


class Rounds(NamedTuple):
    """The measurements of each round."""

    path: list[ImportCost]
    upload: list[ImportCost]
    coreutils: list[float]


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark on a half-sparse file in the temporary directory."""
    runs, mebibytes = (3, 64) if quick else (5, 2048)
    try:
        versions = {"coreutils": _version("cp"), "openssl": _version("openssl")}
        with scratch_directory() as root:
            rounds = _rounds(root, mebibytes, runs, progress)
    except OSError as error:
        raise CannotMeasure(f"{error.filename}: {error.strerror}") from error
    except (BlixardError, DaemonFailed) as error:
        raise CannotMeasure(str(error)) from error
    path, upload = _seconds(rounds.path), _seconds(rounds.upload)
    peaks = {
        way: max(result.peak_mib for result in imports)
        for way, imports in (("path", rounds.path), ("upload", rounds.upload))
    }
    baseline = statistics.median(rounds.coreutils)
    return Report(
        name="image_import",
        runs=runs,
        versions=versions,
        results={
            "file_mib": mebibytes,
            "path_seconds_median": statistics.median(path),
            "path_seconds_all": path,
            "upload_seconds_median": statistics.median(upload),
            "upload_seconds_all": upload,
            "coreutils_seconds_median": baseline,
            "coreutils_seconds_all": rounds.coreutils,
            "upload_ratio": statistics.median(upload) / baseline,
            **{f"{way}_peak_rss_mib": peak for way, peak in peaks.items()},
        },
        targets=(
            Target(
                what="import by path: duration relative to cp, sync and openssl",
                value=statistics.median(path) / baseline,
                op="<=",
                target=RATIO_MAX,
            ),
            *(
                Target(
                    what=f"the daemon's peak memory during import by {way}, RSS in MiB",
                    value=peak,
                    op="<=",
                    target=PEAK_MIB_MAX,
                )
                for way, peak in peaks.items()
            ),
        ),
    )


def _seconds(imports: list[ImportCost]) -> list[float]:
    return [result.seconds for result in imports]


def _version(program: str) -> str:
    option = "version" if program == "openssl" else "--version"
    done = subprocess.run([program, option], check=True, capture_output=True, text=True)
    return done.stdout.splitlines()[0]


def _rounds(root: Path, mebibytes: int, runs: int, progress: Progress) -> Rounds:
    source = root / "source.raw"
    make_half_sparse(source, mebibytes)
    daemon = DaemonProcess(root, name="bench", settings={"images.import_dirs": str(root)})
    try:
        daemon.start()
        return asyncio.run(_measure(daemon, source, runs, progress))
    finally:
        daemon.close()


def make_half_sparse(path: Path, mebibytes: int) -> None:
    """Write a file of which every other MiB is a hole."""
    with path.open("wb") as file:
        for number in range(0, mebibytes, 2):
            file.seek(number * MIB)
            file.write(os.urandom(MIB))
        file.truncate(mebibytes * MIB)
    os.sync()


async def _measure(daemon: DaemonProcess, source: Path, runs: int, progress: Progress) -> Rounds:
    rounds = Rounds([], [], [])
    target = source.with_name("copy.raw")
    async with AsyncClient(daemon.endpoint) as client:

        async def share() -> None:
            async for _ in client.share_image(str(source), NAME, VERSION):
                pass

        async def upload() -> None:
            await client.upload_image(source, NAME, VERSION)

        for number in range(runs):
            rounds.path.append(await _import(daemon, client, share))
            digest = (await client.image(NAME)).sha256
            await _delete_image(client)
            begun = time.perf_counter()
            assert await asyncio.to_thread(_coreutils, source, target) == digest
            rounds.coreutils.append(time.perf_counter() - begun)
            target.unlink()
            await asyncio.to_thread(os.sync)
            rounds.upload.append(await _import(daemon, client, upload))
            await _delete_image(client)
            path, sent = rounds.path[-1], rounds.upload[-1]
            progress(
                f"round {number}: by path {path.seconds:.2f} s, by upload {sent.seconds:.2f} s, "
                f"baseline {rounds.coreutils[-1]:.2f} s"
            )
    return rounds


async def _import(
    daemon: DaemonProcess, client: AsyncClient, work: Callable[[], Awaitable[None]]
) -> ImportCost:
    reset_peak_rss(daemon.pid)
    begun = time.perf_counter()
    await work()
    return ImportCost(time.perf_counter() - begun, peak_rss_mib(daemon.pid))


async def _delete_image(client: AsyncClient) -> None:
    await client.delete_image(NAME, VERSION)
    await asyncio.to_thread(os.sync)


def _coreutils(source: Path, target: Path) -> str:
    subprocess.run(["cp", "--sparse=always", source, target], check=True)
    subprocess.run(["sync", "-f", target], check=True)
    digest = ["openssl", "dgst", "-sha256", "-r", str(target)]
    return subprocess.run(digest, check=True, capture_output=True, text=True).stdout[:64]
