"""Consensus: commands per second and their latency, compared with Debian's etcd.

Each cluster has three members on loopback, and each member syncs its log before acknowledging. One
Python client calls the two leaders in turn over gRPC, with 1, 64 and 512 commands of 300 B
outstanding. It sends either one command per call or many: as batches on a stream for Blixard, and
as transactions for etcd, which has no other way to batch. Blixard's members use mutual TLS, and
etcd's use plaintext.

As a baseline, the gRPC server of Blixard's member also answers no-op calls.
"""

from __future__ import annotations

import asyncio
import os
import statistics
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack
from importlib.metadata import version

import grpc

from bench.common.load import Load, median_load, run_load
from bench.consensus.clusters import BATCHES, BenchCluster, Put, both_clusters
from bench.consensus.kv_service import KEY_BYTES, LEADS
from bench.report import Progress, Report, Target

COMMAND_BYTES = 300
COMMANDS_PER_TURN = {1: 150, 64: 3000, 512: 6000}
"""Keyed by the number of outstanding commands."""

VARIANTS = (("one", 1), ("one", 64), ("one", 512), ("many", 64), ("many", 512))
"""The commands per call, and the number of outstanding commands."""

BATCHED_RATIO_MIN = 1.0


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    rounds = 3 if quick else 9
    with both_clusters() as (sides, etcd_version):
        loads = asyncio.run(_measure(sides, rounds, progress))
    results: dict[str, object] = {"command_bytes": COMMAND_BYTES}
    for key, runs in loads.items():
        results |= {
            f"{key}_{figure}": value for figure, value in median_load(runs)._asdict().items()
        }
    targets = []
    for kind, outstanding in VARIANTS:
        ratio = _ratio(loads[f"raft_{kind}_{outstanding}"], loads[f"etcd_{kind}_{outstanding}"])
        results[f"{kind}_{outstanding}_relative_to_etcd"] = ratio
        if kind == "many":
            what = f"batched commands/s, {outstanding} outstanding, relative to etcd"
            targets.append(Target(what=what, value=ratio, op=">=", target=BATCHED_RATIO_MIN))
    return Report(
        name="raft",
        runs=rounds,
        versions={"etcd": etcd_version, "grpcio": version("grpcio")},
        results=results,
        targets=tuple(targets),
    )


def _ratio(blixard_loads: Sequence[Load], etcd_loads: Sequence[Load]) -> float:
    """Return the median of the per-round ratios."""
    pairs = zip(blixard_loads, etcd_loads, strict=True)
    return statistics.median(a.per_second / b.per_second for a, b in pairs)


async def _measure(
    sides: Mapping[str, BenchCluster], rounds: int, progress: Progress
) -> dict[str, list[Load]]:
    """Return the loads by ``SIDE_KIND_OUTSTANDING``."""
    loads: dict[str, list[Load]] = defaultdict(list)
    async with AsyncExitStack() as stack:
        puts: dict[tuple[str, str], Put] = {}
        for name, side in sides.items():
            address = side.address(await side.leader())
            channel = await stack.enter_async_context(grpc.aio.insecure_channel(address))
            puts |= {("one", name): side.put(channel), ("many", name): side.put_many(channel)}
            if name == "raft":
                puts["one", "floor"] = _no_op_call(channel)
        for number in range(rounds + 1):
            for kind, outstanding in VARIANTS:
                for (of_kind, name), put in puts.items():
                    if of_kind == kind:
                        load = await _load(put, kind, outstanding)
                        if number:  # the first round warms up
                            loads[f"{name}_{kind}_{outstanding}"].append(load)
            progress(f"round {number} of {rounds}")
    return loads


def _no_op_call(channel: grpc.aio.Channel) -> Put:
    """Return a call that sends a value which the server discards."""
    method = channel.unary_unary(LEADS)
    return lambda values: method(values[0])


async def _load(put: Put, kind: str, outstanding: int) -> Load:
    """Measure commands per second and the latency per call."""
    at_once = outstanding if kind == "one" else BATCHES
    values = [os.urandom(COMMAND_BYTES - KEY_BYTES)] * (outstanding // at_once)
    calls = COMMANDS_PER_TURN[outstanding] // len(values)
    load = await run_load(lambda _: put(values), calls=calls, outstanding=at_once)
    return load._replace(per_second=load.per_second * len(values))
