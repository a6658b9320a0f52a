"""Scale: 100,000 VMs on three daemons, with 100 clients waiting for a change.

The VMs belong to hosts that do not run here. The benchmark measures:

- the time to snapshot that state, and to start a daemon with it;
- the time for two more daemons to start, join and become voters;
- each daemon's memory;
- the time from an accepted request until 100 clients, a third on each member, see its effect
  (WaitVm).
"""

from __future__ import annotations

import asyncio
import statistics
import time
from contextlib import AsyncExitStack
from itertools import cycle
from pathlib import Path

from bench.common.load import P99
from bench.common.many_vms import add_vms
from bench.common.processes import peak_rss_mib, usage
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.client.aio import AsyncClient
from blixard.model.errors import BlixardError
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import DaemonFailed, DaemonProcess, scratch_directory

VMS = 100_000
WAITING_CLIENTS = 100
MEMORY_MIB_MAX = 400.0
PROPAGATION_SECONDS_MAX = 1.0


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    vms, changes = (10_000, 4) if quick else (VMS, 20)
    try:
        with scratch_directory() as root:
            results = asyncio.run(_measure(root, vms, changes, progress))
    except (BlixardError, DaemonFailed) as error:
        raise CannotMeasure(str(error)) from error
    return Report(
        name="raft_scale",
        runs=changes,
        results={"vms": vms, "followers": WAITING_CLIENTS, **results},
        targets=(
            Target(
                what=f"highest memory use of any daemon, with {vms} VMs, MiB",
                value=results["memory_mib_max"],
                op="<=",
                target=MEMORY_MIB_MAX,
            ),
            Target(
                what=f"seconds until {WAITING_CLIENTS} clients have seen a change, p99",
                value=results["seen_seconds_p99"],
                op="<=",
                target=PROPAGATION_SECONDS_MAX,
            ),
        ),
    )


async def _measure(root: Path, vms: int, changes: int, progress: Progress) -> dict[str, float]:
    results: dict[str, float] = {}
    started = 0.0

    def fill(first_member: DaemonProcess) -> None:
        nonlocal started
        first_member.stop()
        seconds, size = add_vms(first_member.data_dir / "raft", vms)
        results["snapshot_seconds"], results["snapshot_mib"] = seconds, size / 2**20
        progress(f"a snapshot of {vms} VMs: {seconds:.2f} s")
        begun = time.perf_counter()
        first_member.start()
        started = time.perf_counter()
        results["start_seconds"] = started - begun
        results["start_cpu_seconds"] = usage(first_member.pid).cpu_seconds
        progress(f"start from the snapshot: {results['start_seconds']:.2f} s")

    async with Cluster(root, on_bootstrapped=fill) as cluster:
        results["two_joins_seconds"] = time.perf_counter() - started
        seen = await _time_changes(cluster, root, changes, progress)
        results["seen_seconds_median"] = statistics.median(seen)
        results["seen_seconds_p99"] = statistics.quantiles(seen, n=100)[P99]
        pids = cluster.pids().values()
        results["memory_mib_max"] = max(usage(pid).rss_mib for pid in pids)
        results["memory_peak_mib_max"] = max(map(peak_rss_mib, pids))
    return results


async def _time_changes(
    cluster: Cluster, root: Path, changes: int, progress: Progress
) -> list[float]:
    """Return the time that each client took to see each change."""
    disk = root / "disk.raw"
    disk.write_bytes(bytes(2**20))
    seen: list[float] = []
    async with AsyncExitStack() as stack:
        followers = [
            await stack.enter_async_context(AsyncClient(endpoint))
            for _, endpoint in zip(range(WAITING_CLIENTS), cycle(cluster.endpoints.values()))
        ]
        first = followers[0]
        await first.upload_image(disk, "disk", "1")
        await first.create_vm(VmSpec(name="watched", image="disk:1"), power=Power.STOPPED)
        await first.wait_vm("watched", [WaitCondition.STOPPED])
        for number in range(changes):
            on = number % 2 == 0
            condition = WaitCondition.RUNNING if on else WaitCondition.STOPPED
            async with asyncio.TaskGroup() as tasks:
                waiting = [
                    tasks.create_task(_wait_for_condition(client, condition))
                    for client in followers
                ]
                await asyncio.sleep(1)  # there is no signal that all clients are waiting
                order = first.start_vm("watched") if on else first.stop_vm("watched", force=True)
                await order
                accepted = time.perf_counter()
            seen += [max(0.0, task.result() - accepted) for task in waiting]
            progress(
                f"change {number + 1}: the last client saw it after "
                f"{max(seen[-WAITING_CLIENTS:]):.3f} s"
            )
    return seen


async def _wait_for_condition(client: AsyncClient, condition: WaitCondition) -> float:
    """Wait until the watched VM meets a condition, and return the time."""
    await client.wait_vm("watched", [condition])
    return time.perf_counter()
