"""Calls over QUIC compared with gRPC: 300 bytes each way, with 1 and with 64 outstanding.

A server in a separate process replies immediately. One client process calls it over both transports
in turn, with TLS and a token. Both processes use uvloop. gRPC is measured twice: with the server
that nodes use (`grpc`), which is the baseline for QUIC, and with the grpcio library's server.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from functools import partial
from importlib.metadata import PackageNotFoundError, version

from bench.common.load import Load, median_load, run_load
from bench.common.processes import usage
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.transport.endpoint import Endpoint

OUTSTANDING = (1, 64)
RATE_MIN = 1.7


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    try:
        versions = {name: version(name) for name in ("aioquic", "grpcio", "uvloop")}
    except PackageNotFoundError as missing:
        raise CannotMeasure("uvloop is missing: pip install uvloop") from missing
    import uvloop  # noqa: PLC0415 - an extra

    rounds, calls = (5, 2000) if quick else (9, 3000)
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        loads, cpu = runner.run(_measure(rounds, calls, progress))
    results: dict[str, object] = {"calls_a_run": calls}
    for key, load in loads.items():
        results |= {f"{key}_{figure}": value for figure, value in load._asdict().items()}
    results |= {f"{key}_server_cpu_us_a_call": value for key, value in cpu.items()}
    return Report(
        name="rpc",
        runs=rounds,
        versions=versions,
        results=results,
        targets=(
            Target(
                what="p50 of one call over QUIC, relative to gRPC",
                value=loads["quic_1"].p50_ms / loads["grpc_1"].p50_ms,
                op="<=",
                target=1.0,
            ),
            Target(
                what="calls per second over QUIC with 64 outstanding, relative to gRPC",
                value=loads["quic_64"].per_second / loads["grpc_64"].per_second,
                op=">=",
                target=RATE_MIN,
            ),
        ),
    )


async def _measure(
    rounds: int, calls: int, progress: Progress
) -> tuple[dict[str, Load], dict[str, float]]:
    """Return the loads by ``WIRE_OUTSTANDING``, and the server's CPU time per call."""
    from bench.transport import rpc_server as sides  # noqa: PLC0415 - it needs uvloop

    async def call(client: Endpoint, _: int) -> object:
        return await client.unary(sides.CALL, sides.REQUEST)

    loads: dict[str, list[Load]] = defaultdict(list)
    cpu: dict[str, float] = defaultdict(float)
    with sides.run_server() as server:
        async with sides.clients(server) as clients:
            for client in clients.values():
                await run_load(partial(call, client), calls=500, outstanding=64)
            for number in range(rounds):
                for outstanding in OUTSTANDING:
                    for wire, client in clients.items():
                        key = f"{wire}_{outstanding}"
                        before = usage(server.pid).cpu_seconds
                        load = await run_load(
                            partial(call, client), calls=calls, outstanding=outstanding
                        )
                        loads[key].append(load)
                        cpu[key] += (usage(server.pid).cpu_seconds - before) * 1e6
                progress(f"round {number}")
    return (
        {key: median_load(runs) for key, runs in loads.items()},
        {key: spent / (rounds * calls) for key, spent in cpu.items()},
    )
