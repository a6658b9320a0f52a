"""The ``tabs`` case of the ``ui`` benchmark: the CPU cost of ten open tabs to a node.

Each tab does what the VM list of the web UI does: it opens Watch as a WebSocket over TLS, and polls
the usage of its visible rows. Meanwhile, a client changes a VM five times per second, so that every
update of the stream has rows. The cost is the daemon's CPU time with the tabs open, minus its CPU
time under the same changes without tabs. The first listing is timed separately.
"""

from __future__ import annotations

import asyncio
import itertools
import ssl
import statistics
import time
from collections.abc import Iterator
from typing import NamedTuple

import aiohttp
import msgspec

from bench.common.processes import thread_seconds
from bench.report import CannotMeasure, Progress, Report, Target
from bench.ui.fleet import Fleet, fleet
from blixard.client.aio import AsyncClient
from blixard.model import requests as r
from blixard.model.errors import BlixardError
from blixard.model.vm import VmSpec
from tests.support.programs.daemon import DaemonFailed

TABS = 10
CORE_PERCENT_MAX = 2.0
CHANGES_PER_SECOND = 5
USAGE_POLL_SECONDS = 10
_WATCH = "WatchService/Watch"


class Round(NamedTuple):
    """The figures of one round. The listing's times are for a first tab, with no rows cached."""

    without_tabs_core_percent: float
    with_tabs_core_percent: float
    first_rows_seconds: float
    all_rows_seconds: float


def run(*, quick: bool, progress: Progress) -> Report:
    """Measure the case. The names of the results begin with ``tabs_``."""
    vms, rounds, seconds = (500, 1, 3) if quick else (10_000, 3, 2 * USAGE_POLL_SECONDS)
    measured, versions = [], itertools.count()
    try:
        with fleet(vms) as running:
            for number in range(rounds):
                measured.append(asyncio.run(_measure_round(running, vms, seconds, versions)))
                progress(f"tabs, round {number}: {measured[-1]}")
    except (BlixardError, DaemonFailed) as error:
        raise CannotMeasure(str(error)) from error
    mean = Round(*map(statistics.fmean, zip(*measured, strict=True)))
    return Report(
        name="ui",
        runs=rounds,
        results={
            "tabs_vms": vms,
            **{f"tabs_{key}": value for key, value in mean._asdict().items()},
        },
        targets=(
            Target(
                what=f"{TABS} open tabs with {vms} VMs: percent of a core",
                value=mean.with_tabs_core_percent - mean.without_tabs_core_percent,
                op="<=",
                target=CORE_PERCENT_MAX,
            ),
        ),
    )


async def _measure_round(running: Fleet, vms: int, seconds: int, versions: Iterator[int]) -> Round:
    without_tabs = await _core_percent_under_changes(running, seconds, versions)
    tabs = [_Tab(running) for _ in range(TABS)]
    async with asyncio.TaskGroup() as group:
        tasks = []
        for tab in tabs:
            tasks.append(group.create_task(tab.run()))
            await tab.synced.wait()
        with_tabs = await _core_percent_under_changes(running, seconds, versions)
        for task in tasks:
            task.cancel()
    if any(len(tab.vms) != vms or tab.updates < seconds for tab in tabs):
        raise CannotMeasure("a tab did not receive all VMs and their changes")
    return Round(without_tabs, with_tabs, tabs[0].first_rows_seconds, tabs[0].all_rows_seconds)


async def _core_percent_under_changes(
    running: Fleet, seconds: int, versions: Iterator[int]
) -> float:
    names = itertools.cycle(running.local_vms)
    async with AsyncClient(running.daemon.endpoint) as client:
        began, used = time.monotonic(), thread_seconds(running.daemon.pid)
        for step in range(1, seconds * CHANGES_PER_SECOND + 1):
            spec = VmSpec(name=next(names), description=f"version {next(versions)}")
            await client.apply_vm(spec)
            await asyncio.sleep(began + step / CHANGES_PER_SECOND - time.monotonic())
        return 100 * (thread_seconds(running.daemon.pid) - used) / (time.monotonic() - began)


class _Tab:
    """Makes the requests of one tab, on connections of its own."""

    def __init__(self, running: Fleet) -> None:
        self._fleet = running
        self.synced = asyncio.Event()
        self.vms: set[str] = set()
        self.updates = 0
        self.first_rows_seconds = self.all_rows_seconds = 0.0

    async def run(self) -> None:
        daemon = self._fleet.daemon
        connector = aiohttp.TCPConnector(ssl=ssl.create_default_context(cafile=daemon.ca_file))
        async with (
            aiohttp.ClientSession(
                daemon.https_endpoint, connector=connector, raise_for_status=True
            ) as session,
            asyncio.TaskGroup() as group,
        ):
            group.create_task(self._poll_usage(session))
            await self._watch(session)

    async def _post(self, session: aiohttp.ClientSession, path: str, body: object) -> bytes:
        headers = {"Authorization": f"Bearer {self._fleet.token}"}
        async with session.post(path, json=body, headers=headers) as reply:
            return await reply.read()

    async def _watch(self, session: aiohttp.ClientSession) -> None:
        began = time.monotonic()
        issued = msgspec.json.decode(await self._post(session, "/ticket", {"method": _WATCH}))
        protocols = ("blixard", issued["ticket"])
        async with session.ws_connect(f"/v1/{_WATCH}", protocols=protocols) as socket:
            async for message in socket:
                reply = msgspec.json.decode(message.data, type=r.WatchReply)
                self.vms.update(vm.uuid for vm in reply.vms)
                if reply.vms and not self.first_rows_seconds:
                    self.first_rows_seconds = time.monotonic() - began
                if self.synced.is_set():
                    self.updates += bool(reply.vms)
                elif reply.synced:
                    self.all_rows_seconds = time.monotonic() - began
                    self.synced.set()
        raise CannotMeasure("the daemon ended a Watch stream")

    async def _poll_usage(self, session: aiohttp.ClientSession) -> None:
        await self.synced.wait()
        request = {"vm_names": self._fleet.local_vms}
        while True:
            await self._post(session, "/v1/UsageService/ListUsage", request)
            await asyncio.sleep(USAGE_POLL_SECONDS)
