"""Daemon: seconds from start to ready, and resource usage when idle.

A first start has an empty data directory and, if the host has /dev/kvm, probes it with a guest. The
next start within the same host boot reuses the probe's result. Restarts with existing VMs use the
fake backend, to avoid defining a thousand domains.
"""

from __future__ import annotations

import asyncio
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from importlib.metadata import version
from pathlib import Path

from bench.common.processes import Usage, usage
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.client.aio import AsyncClient
from blixard.model.vm import VmSpec
from tests.support.programs.daemon import DaemonFailed, DaemonProcess, scratch_directory

START_SECONDS_MAX = 1.5
MEMORY_MIB_MAX = 120.0
IDLE_SECONDS = 5.0
PARALLEL = 16


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    runs, vms = (3, 100) if quick else (9, 1000)
    backend, library = _backend()
    progress(f"backend: {backend} ({library})")
    try:
        floor = _median(runs, _bare_interpreter)
        progress("first and second starts")
        first, second = zip(*(_time_two_starts(backend) for _ in range(runs)), strict=True)
        progress(f"idle for {IDLE_SECONDS:g} s")
        idle, cpu_seconds = _measure_idle(backend)
        progress(f"restarts with {vms} VMs")
        again, loaded = _time_restarts(runs, vms, progress)
    except DaemonFailed as error:
        raise CannotMeasure(str(error)) from error
    return Report(
        name="daemon",
        runs=runs,
        versions={"backend": backend, "library": library, "grpcio": version("grpcio")},
        results={
            "bare_python_seconds_median": floor,
            "first_start_seconds_median": statistics.median(first),
            "first_start_seconds_all": first,
            "second_start_seconds_median": statistics.median(second),
            "second_start_seconds_all": second,
            "restart_vms": vms,
            "restart_backend": "fake",
            "restart_seconds_median": statistics.median(again),
            "restart_seconds_all": again,
            "idle_processes": idle.processes,
            "idle_rss_mib": idle.rss_mib,
            "idle_pss_mib": idle.pss_mib,
            "idle_cpu_percent": 100 * cpu_seconds / IDLE_SECONDS,
            "restart_idle_rss_mib": loaded.rss_mib,
            "restart_idle_pss_mib": loaded.pss_mib,
        },
        targets=(
            _at_most("first start to ready, seconds", statistics.median(first), START_SECONDS_MAX),
            _at_most(
                "second start to ready, seconds", statistics.median(second), START_SECONDS_MAX
            ),
            _at_most(
                f"restart with {vms} VMs to ready, seconds",
                statistics.median(again),
                START_SECONDS_MAX,
            ),
            _at_most("idle memory, RSS in MiB", idle.rss_mib, MEMORY_MIB_MAX),
            _at_most("idle memory, PSS in MiB", idle.pss_mib, MEMORY_MIB_MAX),
        ),
    )


def _at_most(what: str, value: float, target: float) -> Target:
    return Target(what=what, value=value, op="<=", target=target)


def _backend() -> tuple[str, str]:
    """Return the backend (libvirt if available), and libvirt's version or the reason it is
    unusable.
    """
    try:
        import libvirt  # noqa: PLC0415 - may be missing

        connection = libvirt.open("qemu:///system")
    except ImportError as error:
        return "fake", f"libvirt missing: {error}"
    except libvirt.libvirtError as error:
        return "fake", f"libvirt is unreachable: {error}"
    number = connection.getLibVersion()
    connection.close()
    return "libvirt", f"libvirt {number // 10**6}.{number // 1000 % 1000}.{number % 1000}"


def _time_call(work: Callable[[], object]) -> float:
    started = time.perf_counter()
    work()
    return time.perf_counter() - started


def _median(runs: int, measure: Callable[[], float]) -> float:
    return statistics.median(measure() for _ in range(runs))


def _bare_interpreter() -> float:
    """Time the baseline: an interpreter that starts and does nothing."""
    return _time_call(lambda: subprocess.run([sys.executable, "-c", "pass"], check=True))


def _daemon(root: Path, backend: str) -> DaemonProcess:
    return DaemonProcess(root, name="bench", settings={"vm.backend": backend})


def _time_two_starts(backend: str) -> tuple[float, float]:
    with scratch_directory() as root:
        daemon = _daemon(root, backend)
        try:
            first = _time_call(daemon.start)
            daemon.stop()
            return first, _time_call(daemon.start)
        finally:
            daemon.close()


def _measure_idle(backend: str) -> tuple[Usage, float]:
    """Return the usage after an idle period, and the CPU seconds used in that period."""
    with scratch_directory() as root:
        daemon = _daemon(root, backend)
        try:
            daemon.start()
            before = usage(daemon.pid)
            time.sleep(IDLE_SECONDS)  # idling is what is measured
            after = usage(daemon.pid)
            return after, after.cpu_seconds - before.cpu_seconds
        finally:
            daemon.close()


def _time_restarts(runs: int, vms: int, progress: Progress) -> tuple[list[float], Usage]:
    """Return the seconds of each restart, and the usage after the last."""
    with scratch_directory() as root:
        daemon = _daemon(root, "fake")
        try:
            daemon.start()
            disk = root / "disk.raw"
            disk.write_bytes(bytes(2**20))
            asyncio.run(_create_vms(daemon.endpoint, disk, vms))
            progress("filled")
            seconds = []
            for _ in range(runs):
                daemon.stop()
                seconds.append(_time_call(daemon.start))
            time.sleep(1)  # let background startup work finish before measuring
            return seconds, usage(daemon.pid)
        finally:
            daemon.close()


async def _create_vms(endpoint: str, disk: Path, vms: int) -> None:
    """Create the VMs, PARALLEL at a time."""
    names = iter([f"vm-{number}" for number in range(vms)])
    async with AsyncClient(endpoint) as client:
        await client.upload_image(disk, "disk", "1")

        async def worker() -> None:
            for name in names:
                await client.create_vm(VmSpec(name=name, image="disk:1"))

        await asyncio.gather(*(worker() for _ in range(PARALLEL)))
