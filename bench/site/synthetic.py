"""Measures calls on a synthetic state, through the request pipeline of a node without loops.

Each measurement has its own process.
"""

from __future__ import annotations

import asyncio
import gc
import os
import statistics
import subprocess
import sys
import time
from pathlib import Path

import msgspec

from bench.report import CannotMeasure
from bench.site.loop_probe import Figures, probe_loop
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError
from blixard.scheduler.ha import forecast
from blixard.schema.methods import Kind
from blixard.services.base.call import Call
from blixard.transport.calls import run_stream, run_unary
from tests.support.clusters.in_process_node import ROLES, InProcessNode
from tests.support.clusters.large_site import site_state
from tests.support.clusters.site_requests import REFUSED, SCRAPE, site_requests
from tests.support.programs.daemon import ROOT, scratch_directory

_REQUESTS = {method.name: (method, request) for method, request in site_requests()}


class Job(msgspec.Struct, frozen=True, kw_only=True):
    """A site and its calls. With a `switch_interval`, the job measures stalls instead of costs."""

    nodes: int
    vms: int
    empty_nodes: int = 0
    calls: tuple[str, ...] = (*_REQUESTS, SCRAPE)
    runs: int = 1
    switch_interval: float = 0.0


def measure(job: Job) -> dict[str, Figures]:
    """Return the figures of each call: those of `probe_loop`, or median CPU seconds.

    Each call computes the failover forecast, as the first call after a change of a VM does.
    """
    result = subprocess.run(
        [sys.executable, "-m", __name__, msgspec.json.encode(job).decode()],
        cwd=ROOT,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )
    if result.returncode:
        raise CannotMeasure(f"the calls failed: {result.stderr}")
    return msgspec.json.decode(result.stdout.splitlines()[-1], type=dict[str, Figures])


async def _run(job: Job, root: Path) -> dict[str, Figures]:
    node = InProcessNode(root)
    await node.start(serve=False)
    try:
        node.node.not_ready_reason = ""
        state = site_state(job.nodes, job.vms, empty_nodes=job.empty_nodes)
        node.node.machine.restore(state, node.node.machine.applied_index)
        figures = _stalls if job.switch_interval else _costs
        return {name: await figures(node, name, job) for name in job.calls}
    finally:
        await node.stop()


async def _stalls(node: InProcessNode, name: str, job: Job) -> Figures:
    forecast.clear()
    async with probe_loop(job.switch_interval) as longest:
        await _call(node, name)
    return longest


async def _costs(node: InProcessNode, name: str, job: Job) -> Figures:
    seconds = []
    for _ in range(job.runs):
        forecast.clear()
        before = time.process_time()
        await _call(node, name)
        seconds.append(time.process_time() - before)
    return {"cpu_seconds": statistics.median(seconds)}


async def _call(node: InProcessNode, name: str) -> None:
    # Nothing renews the leases and replicas, so every call begins at the time of the state.
    node.clock_offset_ms = node.state.clock_ms - time.time_ns() // 1_000_000
    if name == SCRAPE:
        await node.pipeline.metrics_text(ROLES[Role.ADMIN])
        return
    method, request = _REQUESTS[name]
    call = Call(method=method, request=request, principal=ROLES[Role.ADMIN], transport="bench")
    try:
        if method.kind is Kind.UNARY:
            msgspec.json.encode(await run_unary(node.pipeline, call))
            return
        replies = run_stream(node.pipeline, call)
        async for reply in replies:
            msgspec.json.encode(reply)
            if isinstance(reply, r.WatchReply) and reply.synced:
                break
        await replies.aclose()
    except BlixardError:
        if name not in REFUSED:
            raise


if __name__ == "__main__":
    gc.freeze()  # as the daemon does after its imports
    with scratch_directory() as directory:
        measured = asyncio.run(_run(msgspec.json.decode(sys.argv[1], type=Job), directory))
    print(msgspec.json.encode(measured).decode())
