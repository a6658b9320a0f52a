"""Measures the three real daemons of a site, while they serve calls."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from http import HTTPStatus

import aiohttp

from bench.common.processes import peak_rss_mib, usage
from bench.report import CannotMeasure, Progress
from bench.site.loop_probe import PRELUDE, Figures, probe_daemon
from tests.support.clusters.running_site import running_site
from tests.support.clusters.site_callers import CALLS, connect, repeating_calls, send
from tests.support.clusters.site_requests import REFUSED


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
