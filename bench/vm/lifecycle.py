"""VM lifecycle through the daemon, compared with libvirt-python and qemu-img on the same XML.

- Blixard: CreateVm (started), WaitVm running, DeleteVm (forced) and WaitVm absent, through the
  client library over the daemon's HTTP Unix socket.
- Baseline: ``qemu-img create``, copy the seed, defineXML, create, state, destroy, undefine and
  remove the files, over one connection. Nothing is recorded or synced.

VMs are measured one at a time, and then many at once, where all run before the first is destroyed.
The guest's boot sector halts, so that no operating system is measured. The two sides alternate.
"""

from __future__ import annotations

import asyncio
import os
import statistics
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from bench.common.plain_libvirt import PlainLibvirt
from bench.common.processes import usage
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.client.aio import AsyncClient
from blixard.hypervisor.libvirt.host.accelerator import BOOT_DISK
from blixard.model.errors import BlixardError
from blixard.model.placement import PlacementRules
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.programs.daemon import DaemonFailed, DaemonProcess, scratch_directory

SINGLE_RATIO_MAX = 1.15
MANY_RATIO_MAX = 1.1
MEMORY_MIB = 64
WAIT_SECONDS = 300.0


class LifecycleTimes(NamedTuple):
    """The seconds from the first call until all VMs run, and from then until all are removed."""

    up: float
    down: float

    @property
    def total(self) -> float:
        return self.up + self.down


class Timings(NamedTuple):
    """The timings of each round, for Blixard and for the baseline."""

    blixard: list[LifecycleTimes]
    baseline: list[LifecycleTimes]

    def ratio(self) -> float:
        """Return Blixard's median total divided by the baseline's."""
        return _median_total(self.blixard) / _median_total(self.baseline)


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    runs, rounds, many = (3, 3, 4) if quick else (11, 3, 50)
    prefix = f"bench-{os.getpid()}-"
    with scratch_directory() as root, _baseline(root, prefix) as peer, _daemon(root) as daemon:
        try:
            single, cpu_seconds = asyncio.run(_compare(daemon, peer, prefix, 1, runs, progress))
            crowd, _ = asyncio.run(_compare(daemon, peer, prefix, many, rounds, progress))
        except BlixardError as error:
            raise CannotMeasure(str(error)) from error
        versions = peer.versions
    return Report(
        name="vm_lifecycle",
        runs=runs,
        versions=versions,
        results={
            **_figures("one", single),
            "one_daemon_cpu_seconds_mean": cpu_seconds / runs,
            "many_vms": many,
            "many_rounds": rounds,
            **_figures("many", crowd),
        },
        targets=(
            Target(
                what="one VM: duration relative to libvirt-python and qemu-img",
                value=single.ratio(),
                op="<=",
                target=SINGLE_RATIO_MAX,
            ),
            Target(
                what=f"{many} VMs at once: duration relative to the baseline",
                value=crowd.ratio(),
                op="<=",
                target=MANY_RATIO_MAX,
            ),
        ),
    )


def _figures(title: str, timings: Timings) -> dict[str, object]:
    figures: dict[str, object] = {}
    for side, lives in (("ours", timings.blixard), ("libvirt", timings.baseline)):
        figures[f"{title}_{side}_seconds_median"] = _median_total(lives)
        figures[f"{title}_{side}_up_seconds_median"] = statistics.median(life.up for life in lives)
        figures[f"{title}_{side}_down_seconds_median"] = statistics.median(
            life.down for life in lives
        )
        figures[f"{title}_{side}_seconds_all"] = [life.total for life in lives]
    return figures


def _median_total(times: list[LifecycleTimes]) -> float:
    return statistics.median(life.total for life in times)


@contextmanager
def _baseline(root: Path, prefix: str) -> Iterator[PlainLibvirt]:
    """Yield the baseline, and always remove the domains with the prefix afterwards."""
    base = root / "base.raw"
    base.write_bytes(BOOT_DISK)
    base.chmod(0o644)
    peer = PlainLibvirt(root / "plain", base, prefix, memory_mib=MEMORY_MIB)
    try:
        yield peer
    finally:
        peer.close()


@contextmanager
def _daemon(root: Path) -> Iterator[DaemonProcess]:
    settings = {"vm.backend": "libvirt", "vm.accelerator": "tcg"}
    daemon = DaemonProcess(root, name="bench", settings=settings)
    try:
        daemon.start()
        yield daemon
    except DaemonFailed as error:
        raise CannotMeasure(str(error)) from error
    finally:
        daemon.close()


async def _compare(
    daemon: DaemonProcess,
    plain_libvirt: PlainLibvirt,
    prefix: str,
    count: int,
    rounds: int,
    progress: Progress,
) -> tuple[Timings, float]:
    """Time both sides in turn with `count` VMs at once. Also return the daemon's CPU seconds."""
    pairs, cpu_seconds = Timings([], []), 0.0
    async with AsyncClient(daemon.endpoint) as client:
        if not await client.images():
            # Disable capacity limits: the guests halt, and the baseline enforces none.
            await client.set_placement_rules(PlacementRules(enforced=False), ["enforced"])
            await client.upload_image(plain_libvirt.base, "halt", "1")
            await _time_blixard(client, (f"{prefix}warm",))
            await asyncio.to_thread(_time_baseline, plain_libvirt, (f"{prefix}warm",))
        for number in range(rounds):
            names = tuple(f"{prefix}{number}-{index}" for index in range(count))
            before = usage(daemon.pid).cpu_seconds
            pairs.blixard.append(await _time_blixard(client, names))
            cpu_seconds += usage(daemon.pid).cpu_seconds - before
            pairs.baseline.append(await asyncio.to_thread(_time_baseline, plain_libvirt, names))
            blixard, baseline = pairs.blixard[-1].total, pairs.baseline[-1].total
            progress(
                f"{count} at once, round {number}: "
                f"Blixard {blixard:.3f} s, baseline {baseline:.3f} s"
            )
    return pairs, cpu_seconds


async def _time_blixard(client: AsyncClient, names: tuple[str, ...]) -> LifecycleTimes:
    async def up(name: str) -> None:
        spec = VmSpec(name=name, image="halt:1", memory_mib=MEMORY_MIB)
        await client.create_vm(spec, power=Power.RUNNING)
        await client.wait_vm(name, [WaitCondition.RUNNING], timeout_seconds=WAIT_SECONDS)

    async def down(name: str) -> None:
        await client.delete_vm(name, force=True)
        await client.wait_vm(name, [WaitCondition.ABSENT], timeout_seconds=WAIT_SECONDS)

    begun = time.perf_counter()
    await asyncio.gather(*(up(name) for name in names))
    running = time.perf_counter()
    await asyncio.gather(*(down(name) for name in names))
    return LifecycleTimes(running - begun, time.perf_counter() - running)


def _time_baseline(baseline: PlainLibvirt, names: tuple[str, ...]) -> LifecycleTimes:
    begun = time.perf_counter()
    baseline.run_concurrently(baseline.create_and_start, names)
    running = time.perf_counter()
    baseline.run_concurrently(baseline.destroy_and_remove, names)
    return LifecycleTimes(running - begun, time.perf_counter() - running)
