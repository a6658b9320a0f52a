"""Leader failure: time from kill -9 to the next acknowledged write, compared with Debian's etcd.

Each cluster has three members on loopback, with an election timeout of 1 s. A client keeps writing
to both survivors, and the first acknowledged write stops the timer. Before the next kill, the
killed member restarts and must acknowledge a write.
"""

from __future__ import annotations

import asyncio
import statistics
import time
from collections import defaultdict
from collections.abc import Iterable, Mapping
from contextlib import AsyncExitStack, suppress

import grpc

from bench.consensus.clusters import BenchCluster, Put, both_clusters
from bench.report import Progress, Report, Target

SECONDS_MAX = 2.0
INTERVAL_SECONDS = 0.1
"""The interval between the client's attempts."""

VALUE = b"value"
OPTIONS = (
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 100),
)
"""Channel options that make the client reconnect quickly to a restarted member."""


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    rounds = 5 if quick else 15
    with both_clusters() as (sides, etcd_version):
        seconds = asyncio.run(_measure(sides, rounds, progress))
    results: dict[str, object] = {}
    for name, timings in seconds.items():
        results[f"{name}_seconds_median"] = statistics.median(timings)
        results[f"{name}_seconds_max"] = max(timings)
    return Report(
        name="raft_failover",
        runs=rounds,
        versions={"etcd": etcd_version},
        results=results,
        targets=(
            Target(
                what="seconds from the leader's kill -9 to the next acknowledged write, median",
                value=statistics.median(seconds["raft"]),
                op="<=",
                target=SECONDS_MAX,
            ),
        ),
    )


async def _measure(
    sides: Mapping[str, BenchCluster], rounds: int, progress: Progress
) -> dict[str, list[float]]:
    seconds: dict[str, list[float]] = defaultdict(list)
    for side in sides.values():
        await _write_until_acknowledged(side, [await side.leader()])
    for number in range(1, rounds + 1):
        for name, side in sides.items():
            leader = await side.leader()
            side.kill(leader)
            killed = time.perf_counter()
            await _write_until_acknowledged(
                side, [other for other in side.numbers if other != leader]
            )
            seconds[name].append(time.perf_counter() - killed)
            side.start(leader)
            await _write_until_acknowledged(side, [leader])
        progress(f"round {number} of {rounds}: " + _format_latest(seconds))
    return seconds


def _format_latest(seconds: Mapping[str, list[float]]) -> str:
    return ", ".join(f"{name} {timings[-1]:.2f} s" for name, timings in seconds.items())


async def _write_until_acknowledged(side: BenchCluster, numbers: Iterable[int]) -> None:
    """Write through these members until one of them acknowledges.

    Attempts overlap, because an attempt that was forwarded to a dead leader may hang for seconds.
    """
    acknowledged = asyncio.Event()
    async with AsyncExitStack() as stack:
        puts = []
        for number in numbers:
            channel = grpc.aio.insecure_channel(side.address(number), options=OPTIONS)
            puts.append(side.put(await stack.enter_async_context(channel)))
        tasks = await stack.enter_async_context(asyncio.TaskGroup())
        attempts = []
        while not acknowledged.is_set():
            attempts += [tasks.create_task(_attempt(put, acknowledged)) for put in puts]
            with suppress(TimeoutError):
                async with asyncio.timeout(INTERVAL_SECONDS):
                    await acknowledged.wait()
        for attempt in attempts:
            attempt.cancel()


async def _attempt(put: Put, acknowledged: asyncio.Event) -> None:
    with suppress(grpc.aio.AioRpcError):
        await put([VALUE])
        acknowledged.set()
