"""Stress: 1,000 concurrent VM operations over gRPC and QUIC, on three nodes.

An operation is one complete client call. Each VM is created, changed, started, stopped and deleted,
with one VM per concurrent operation. Half of the calls go to a member that prefers gRPC between
nodes, and half to a member that prefers QUIC. The third member is the leader. The fake backend
keeps the hypervisor out of the measurement. Clients do not retry, so every error counts.
"""

from __future__ import annotations

import asyncio
import statistics
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path

from bench.common.load import P99
from bench.report import Progress, Report, Target
from blixard.client.aio import AsyncClient
from blixard.client.retry import NEVER
from blixard.model.errors import BlixardError
from blixard.model.placement import PlacementRules
from blixard.model.transport import ServiceGroup
from blixard.model.vm import Power, VmSpec
from tests.support.clusters.daemons import Cluster
from tests.support.programs.daemon import scratch_directory

OUTSTANDING = 1000
TIMEOUT_SECONDS = 600.0
LEADER = "n2"
CALLED_NODES = ("n1", "n3")
SETTINGS = {"transport.mode": "dual", "cluster.advertise_address": None}
ALL_GROUPS = ",".join(ServiceGroup)
MIB = 2**20


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    rounds = 1 if quick else 3
    seconds: list[float] = []
    errors: Counter[str] = Counter()
    carried: Counter[str] = Counter()
    elapsed = asyncio.run(_measure(rounds, seconds, errors, carried, progress))
    failed = errors.total()
    return Report(
        name="stress",
        runs=rounds,
        results={
            "outstanding": OUTSTANDING,
            "operations": len(seconds) + failed,
            "per_second": len(seconds) / elapsed,
            "p50_ms": statistics.median(seconds) * 1000,
            "p99_ms": statistics.quantiles(seconds, n=100)[P99] * 1000,
            "errors": dict(errors),
            **carried,
        },
        targets=(Target(what="failed operations", value=failed, op="<=", target=0),),
    )


async def _measure(
    rounds: int,
    seconds: list[float],
    errors: Counter[str],
    calls_by_transport: Counter[str],
    progress: Progress,
) -> float:
    """Record call durations and errors in the arguments, and return the total elapsed seconds."""
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        root = stack.enter_context(scratch_directory())
        per_member = {"n3": {"transport.strategy.prefer_iroh_for": ALL_GROUPS}}
        cluster = await enter(Cluster(root, settings=SETTINGS, member_settings=per_member))
        clients = {
            name: await enter(AsyncClient(at, retry=NEVER, timeout=TIMEOUT_SECONDS))
            for name, at in cluster.endpoints.items()
        }
        await clients[LEADER].upload_image(_disk(root), "disk", "1")
        # The running guests exceed the nodes' memory, which is harmless with the fake backend.
        await clients[LEADER].set_placement_rules(PlacementRules(enforced=False), ["enforced"])
        if await cluster.leader() != LEADER:
            await clients[LEADER].transfer_leadership(LEADER)

        async def timed(call: Callable[[], Awaitable[object]]) -> None:
            begun = time.perf_counter()
            try:
                await call()
            except BlixardError as error:
                errors[f"{error.code}: {error}"[:200]] += 1
            else:
                seconds.append(time.perf_counter() - begun)

        async def run_vm_lifecycle(number: int) -> None:
            client, name = clients[CALLED_NODES[number % len(CALLED_NODES)]], f"vm{number}"
            spec = VmSpec(name=name, image="disk:1", memory_mib=32)
            await timed(lambda: client.create_vm(spec, power=Power.STOPPED))
            await timed(lambda: client.update_vm(VmSpec(name=name, description="changed")))
            await timed(lambda: client.start_vm(name))
            await timed(lambda: client.stop_vm(name, force=True))
            await timed(lambda: client.delete_vm(name, force=True))

        elapsed = 0.0
        for number in range(1, rounds + 1):
            begun = time.perf_counter()
            ids = range((number - 1) * OUTSTANDING, number * OUTSTANDING)
            await asyncio.gather(*map(run_vm_lifecycle, ids))
            elapsed += time.perf_counter() - begun
            progress(f"round {number} of {rounds}: {len(seconds)} done, {errors.total()} failed")
        for name in CALLED_NODES:
            for use in (await clients[name].transport_status()).uses:
                kind = use.transport.value
                calls_by_transport[f"{kind}_calls"] += use.calls
                calls_by_transport[f"{kind}_as_fallback"] += use.fallbacks
                calls_by_transport[f"{kind}_lost"] += use.errors
    return elapsed


def _disk(root: Path) -> Path:
    path = root / "disk.raw"
    path.write_bytes(bytes(MIB))
    return path
