"""Random 4 KiB I/O on a root disk, against a raw file and against QEMU's default options.

The benchmark runs on the host, because an emulated guest would be the bottleneck. Each case also
runs without one of the defaults, to show what that default contributes.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import statistics
import subprocess
import tempfile
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from bench.report import CannotMeasure, Progress, Report, Target
from bench.vm.qemu_disk import Choice, QemuDisk, fio, raw_disk, root_disk, serve
from blixard.hypervisor.contract.backend import Overlay
from blixard.hypervisor.disks.overlay import create_overlay
from blixard.hypervisor.host.files import fsync_path
from blixard.model.volume import MIB

OURS, UNTUNED = "blixard", "untuned"
SPARSE_STRIDE_BYTES = 64 * MIB
"""The sparse disk has one 4 KiB block of data at each multiple of this size."""

_TOOLS = ("fio", "qemu-storage-daemon")
Rates = dict[str, list[float]]


def run(*, quick: bool, progress: Progress) -> Report:
    """Measure all cases. The variants of a case alternate."""
    if not all(map(shutil.which, _TOOLS)):
        raise CannotMeasure("install fio and qemu-system-common, or run scripts/setup --dev")
    # /var/tmp, because /tmp may be in memory.
    with tempfile.TemporaryDirectory(prefix="bench-guest-io-", dir="/var/tmp") as directory:
        bench = _Bench(Path(directory), 1 if quick else 5, (64 if quick else 1024) * MIB, progress)
        bench.create_base()
        cases = bench.allocated()
        cases["first_writes"] = bench.first_writes()
        cases["sparse_reads"] = bench.sparse_reads(1 << (39 if quick else 41))
    medians = {
        case: {name: round(statistics.median(values)) for name, values in rates.items()}
        for case, rates in cases.items()
    }

    def target(case: str, peer: str, description: str, least: float) -> Target:
        best = max(rate for name, rate in medians[case].items() if name.startswith(peer))
        return Target(what=description, value=medians[case][OURS] / best, op=">=", target=least)

    return Report(
        name="guest_io",
        runs=bench.runs,
        results={f"{case}_per_s": rates for case, rates in medians.items()},
        targets=(
            target("reads", "raw", "allocated reads, relative to the best raw file", 0.9),
            target("writes", "raw", "allocated writes, relative to the best raw file", 0.9),
            target(
                "first_writes", UNTUNED, f"first writes to an overlay, relative to {UNTUNED}", 2
            ),
            target(
                "sparse_reads", UNTUNED, f"reads across a sparse disk, relative to {UNTUNED}", 2
            ),
        ),
        versions={tool: _version(tool) for tool in _TOOLS},
    )


def _variants(*choices: Choice) -> dict[str, Collection[Choice]]:
    """Return the defaults that each variant lacks."""
    return {
        OURS: (),
        UNTUNED: tuple(Choice),
        **{f"no_{one.name.lower()}": (one,) for one in choices},
    }


@dataclass(frozen=True)
class _Bench:
    directory: Path
    runs: int
    base_bytes: int
    progress: Progress

    @property
    def _socket(self) -> Path:
        return self.directory / "nbd"

    @property
    def _base(self) -> Path:
        return self.directory / "base.qcow2"

    @property
    def _raw(self) -> Path:
        return self.directory / "disk.raw"

    def create_base(self) -> None:
        """Write a raw file that is full of data, and a base image with the same data."""
        with self._raw.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, self.base_bytes)
        self._load(raw_disk(self._raw, "native"), "--rw=write", "--bs=1m", "--end_fsync=1")
        convert = ("qemu-img", "convert", "-t", "none", "-f", "raw", "-O", "qcow2")
        subprocess.run((*convert, self._raw, self._base), check=True)

    def allocated(self) -> dict[str, Rates]:
        """Read and overwrite disks that were written completely."""
        variants = _variants(Choice.NATIVE_AIO)
        disks = self._filled(variants, self.base_bytes, MIB, MIB)
        for aio in ("native", "io_uring", "threads"):
            # A kernel or a container may forbid io_uring.
            with suppress(CannotMeasure), serve(disk := raw_disk(self._raw, aio), self._socket):
                disks[f"raw_{aio}"] = disk
        timed = ("--time_based", "--runtime=1", "--norandommap")
        return {
            case: self._alternate(
                case,
                {name: partial(self._load, disk, mode, *timed) for name, disk in disks.items()},
            )
            for case, mode in (("reads", "--rw=randread"), ("writes", "--rw=randwrite"))
        }

    def first_writes(self) -> Rates:
        """Write to a new overlay, half as many times as it has clusters, and flush."""

        def measure(without: Collection[Choice]) -> float:
            disk = root_disk(self._create(without, self.base_bytes), without)
            count = self.base_bytes // (128 << 10)
            return self._load(disk, "--rw=randwrite", f"--number_ios={count}", "--end_fsync=1")

        variants = _variants(Choice.NATIVE_AIO, Choice.SUBCLUSTERS)
        return self._alternate(
            "first writes", {name: partial(measure, without) for name, without in variants.items()}
        )

    def sparse_reads(self, size_bytes: int) -> Rates:
        """Read blocks of data that are spread over a large disk, after warming QEMU's cache."""
        count = f"--number_ios={size_bytes // SPARSE_STRIDE_BYTES}"
        reads = ("--rw=randread", f"--blockalign={SPARSE_STRIDE_BYTES}", "--norandommap")

        def measure(disk: QemuDisk) -> float:
            with serve(disk, self._socket):
                fio(self._socket, *reads, count)
                return fio(self._socket, *reads, "--time_based", "--runtime=1")

        disks = self._filled(
            _variants(Choice.METADATA_CACHE), size_bytes, 4096, SPARSE_STRIDE_BYTES
        )
        return self._alternate(
            "sparse reads", {name: partial(measure, disk) for name, disk in disks.items()}
        )

    def _create(self, without: Collection[Choice], size_bytes: int) -> Overlay:
        """Create the overlay of a variant. Variants with the same format share one file."""
        has_subclusters = Choice.SUBCLUSTERS not in without
        overlay = Overlay(
            path=str(self.directory / "vm" / f"subclusters-{has_subclusters}.qcow2"),
            base_path=str(self._base),
            base_format="qcow2",
            size_bytes=size_bytes,
            has_subclusters=has_subclusters,
        )
        Path(overlay.path).parent.mkdir(exist_ok=True)
        asyncio.run(create_overlay(overlay, size_bytes))
        return overlay

    def _filled(
        self, variants: Mapping[str, Collection[Choice]], size_bytes: int, length: int, step: int
    ) -> dict[str, QemuDisk]:
        """Return the disks of the variants, with `length` bytes of data at every `step`."""
        overlays = {name: self._create(variants[name], size_bytes) for name in (OURS, UNTUNED)}
        # With flushes, each new L2 table would wait for the disk, which takes minutes in total.
        fill = f"qemu-img bench -w -t unsafe -d 1 --pattern=90 -s {length} -S {step}".split()
        for overlay in overlays.values():
            command = (*fill, "-c", str(size_bytes // step), overlay.path)
            subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
            _evict(Path(overlay.path))
        return {
            name: root_disk(overlays.get(name, overlays[OURS]), without)
            for name, without in variants.items()
        }

    def _load(self, disk: QemuDisk, *job: str) -> float:
        with serve(disk, self._socket):
            return fio(self._socket, *job)

    def _alternate(self, case: str, variants: Mapping[str, Callable[[], float]]) -> Rates:
        rates: Rates = {name: [] for name in variants}
        for number in range(self.runs):
            for name in sorted(variants, reverse=bool(number % 2)):
                rates[name].append(variants[name]())
                self.progress(f"{case}, {name}: {rates[name][-1]:.0f} per second")
        return rates


def _evict(path: Path) -> None:
    """Drop a file from the page cache, which a guest's writes bypass.

    Each direct write would otherwise have to invalidate a cached page first.
    """
    fsync_path(path)
    with path.open("rb") as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def _version(tool: str) -> str:
    done = subprocess.run((tool, "--version"), check=True, capture_output=True, text=True)
    return done.stdout.splitlines()[0]
