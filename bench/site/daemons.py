"""Measures the three real daemons of a site, while they are idle and while they serve calls."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Mapping
from http import HTTPStatus
from pathlib import Path

import aiohttp

from bench.common.processes import peak_rss_mib, usage
from bench.report import CannotMeasure, Progress
from bench.site.loop_probe import PRELUDE, Figures, probe_daemon
from tests.support.clusters.daemons import Cluster
from tests.support.clusters.running_site import running_site
from tests.support.clusters.site_callers import CALLS, connect, repeating_calls, send
from tests.support.clusters.site_requests import REFUSED, SCRAPE

SCRAPE_SECONDS = 15


async def measure_idle(vms: int, scrapes: int, program: Path) -> Figures:
    """Return a node's average use per second, while each node is only scraped."""
    async with running_site(vms, program=program) as cluster:
        await _scrape(cluster, scrapes // 2)  # lets the work for the new VMs end
        started, before = time.monotonic(), _counters(cluster)
        await _scrape(cluster, scrapes)
        node_seconds = (time.monotonic() - started) * len(cluster.names)
        return {key: (now - before[key]) / node_seconds for key, now in _counters(cluster).items()}


async def measure_busy(
    vms: int, callers: int, seconds: float, intervals: Mapping[str, float], progress: Progress
) -> tuple[dict[str, dict[str, Figures]], Figures]:
    """Make each call on the leader, and then flood the leader with all calls.

    :returns: the leader's stalls by switch interval and call, and the largest node's memory in MiB.
    """
    stalls: dict[str, dict[str, Figures]] = {label: {} for label in intervals}
    async with running_site(vms, prelude=PRELUDE) as cluster:
        progress(f"{vms} VMs are protected")
        leader, pids = cluster.daemons[await cluster.leader()], cluster.pids().values()
        async with connect(leader) as session:
            for name in CALLS:
                for label, interval in intervals.items():
                    async with probe_daemon(leader.run_dir, interval) as stalls[label][name]:
                        await _call(session, name)
        memory = {"after_calls": max(usage(pid).rss_mib for pid in pids)}
        for label, interval in intervals.items():
            async with (
                probe_daemon(leader.run_dir, interval) as stalls[label]["flood"],
                repeating_calls([leader], callers) as replies,
            ):
                await asyncio.sleep(seconds)
            progress(f"flood with a switch interval of {label}: {replies.total()} replies")
        return stalls, memory | {"peak": max(map(peak_rss_mib, pids))}


async def _call(session: aiohttp.ClientSession, name: str) -> None:
    if (status := await send(session, name)) != HTTPStatus.OK and name not in REFUSED:
        raise CannotMeasure(f"{name} failed with the HTTP status {status}")


async def _scrape(cluster: Cluster, times: int) -> None:
    for _ in range(times):
        next_scrape_at = time.monotonic() + SCRAPE_SECONDS
        for daemon in cluster.daemons.values():
            async with connect(daemon) as session:
                await _call(session, SCRAPE)
        await asyncio.sleep(next_scrape_at - time.monotonic())


def _counters(cluster: Cluster) -> Figures:
    pids = cluster.pids().values()
    return {
        "cpu_seconds": sum(usage(pid).cpu_seconds for pid in pids),
        "written_bytes": _written_bytes(cluster.daemons["n1"].data_dir),
    }


def _written_bytes(directory: Path) -> int:
    """Return the writes of the directory's block device, or 0 if it has none.

    The counter of a process is unusable: it adds a whole folio, up to megabytes, for a small write.
    """
    device = directory.stat().st_dev
    counters = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    return int(counters.read_text().split()[6]) * 512 if counters.exists() else 0
