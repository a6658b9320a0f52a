"""Leader failure: time from kill -9 to the next acknowledged write, compared with Debian's etcd.

Each cluster has three members on loopback, with an election timeout of 1 s. A client keeps writing
to both survivors, and the first acknowledged write stops the timer. Before the next kill, the
killed member restarts and must acknowledge a write.

Further rounds delay each flush of both survivors. A round without a write in `PATIENCE_SECONDS`
counts as that time.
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
from bench.consensus.slow_flushes import slow_flushes
from bench.report import Progress, Report, Target

SECONDS_MAX = 2.0
FLUSH_SECONDS = (0.5, 1.2, 2.5)
SLOW_SECONDS_MAX = 15.0
PATIENCE_SECONDS = 30.0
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
    rounds, slow_rounds = (5, 3) if quick else (15, 5)
    with both_clusters() as (sides, etcd_version):
        seconds = asyncio.run(_measure(sides, rounds, slow_rounds, progress))
    results: dict[str, object] = {}
    for name, timings in seconds.items():
        results[f"{name}_seconds_median"] = statistics.median(timings)
        results[f"{name}_seconds_max"] = max(timings)
        results[f"{name}_rounds_without_write"] = timings.count(PATIENCE_SECONDS)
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
            *(
                Target(
                    what=f"the same with flushes of {flush} s, maximum",
                    value=max(seconds[_series("raft", flush)]),
                    op="<=",
                    target=SLOW_SECONDS_MAX,
                )
                for flush in FLUSH_SECONDS
            ),
        ),
    )


async def _measure(
    sides: Mapping[str, BenchCluster], rounds: int, slow_rounds: int, progress: Progress
) -> dict[str, list[float]]:
    seconds: dict[str, list[float]] = defaultdict(list)
    for side in sides.values():
        await _write_until_acknowledged(side, [await side.leader()])
    for flush in (0.0, *FLUSH_SECONDS):
        count = slow_rounds if flush else rounds
        for number in range(1, count + 1):
            latest = {
                _series(name, flush): await _fail_over(side, flush) for name, side in sides.items()
            }
            for series, timing in latest.items():
                seconds[series].append(timing)
            timings = ", ".join(f"{series} {timing:.2f} s" for series, timing in latest.items())
            progress(f"round {number} of {count}: {timings}")
    return seconds


def _series(name: str, flush_seconds: float) -> str:
    return f"{name}_flush_{round(flush_seconds * 1000)}_ms" if flush_seconds else name


async def _fail_over(side: BenchCluster, flush_seconds: float) -> float:
    """Kill and restart the leader. Return the seconds from the kill to the next write."""
    leader = await side.leader()
    survivors = [other for other in side.numbers if other != leader]
    async with AsyncExitStack() as stack:
        if flush_seconds:
            pids = [side.pid(number) for number in survivors]
            await stack.enter_async_context(slow_flushes(pids, flush_seconds))
        side.kill(leader)
        killed, seconds = time.perf_counter(), PATIENCE_SECONDS
        with suppress(TimeoutError):
            async with asyncio.timeout(PATIENCE_SECONDS):
                await _write_until_acknowledged(side, survivors)
            seconds = time.perf_counter() - killed
    side.start(leader)
    await _write_until_acknowledged(side, [leader])
    return seconds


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
