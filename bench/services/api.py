"""API: calls per second and p99 latency over HTTP and gRPC, and the cost of each pipeline stage.

The daemon runs with the fake backend and 100 VMs. One client process calls it over its Unix
sockets, with 1 and with 64 calls outstanding. The calls are GetVmStatus, an ApplyVm that changes
nothing, and an ApplyVm that changes a label and therefore waits for the disk. The baseline is no-op
servers on the same transports with replies of the same size (bench.services.baseline_servers). All
variants alternate.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Mapping
from contextlib import AsyncExitStack
from importlib.metadata import version
from pathlib import Path

import aiohttp
import grpc
import msgspec

from bench.common.load import Load, median_load, run_load
from bench.common.processes import usage
from bench.report import CannotMeasure, Progress, Report
from bench.services import baseline_servers
from bench.services import pipeline_stages as stages
from bench.services.baseline_servers import Calls
from blixard.client.aio import AsyncClient
from blixard.model.errors import BlixardError
from blixard.model.vm import DesiredState, VmSpec
from tests.support.programs.daemon import DaemonFailed, DaemonProcess, scratch_directory

OUTSTANDING = (1, 64)
VMS = 100
STAGES = ("policy", "validation", "decide_unchanged", "apply")


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    rounds, calls = (3, 200) if quick else (7, 1000)
    progress("stages")
    timed = stages.measure(batches=rounds * 3, calls=200)
    try:
        with scratch_directory() as root:
            loads, cpu = _loads(root, rounds, calls, progress)
    except (BlixardError, DaemonFailed) as error:
        raise CannotMeasure(str(error)) from error
    results: dict[str, object] = dict(timed)
    results["stages_microseconds"] = sum(timed[f"{stage}_microseconds"] for stage in STAGES)
    for key, load in loads.items():
        results |= {f"{key}_{figure}": value for figure, value in load._asdict().items()}
    results |= {f"{key}_daemon_cpu_ms_a_call": value for key, value in cpu.items()}
    return Report(
        name="api",
        runs=rounds,
        versions={name: version(name) for name in ("aiohttp", "grpcio")},
        results={"vms": VMS, "calls_a_run": calls, **results},
    )


def _loads(
    root: Path, rounds: int, calls: int, progress: Progress
) -> tuple[Mapping[str, Load], Mapping[str, float]]:
    daemon = DaemonProcess(root, name="bench")
    try:
        daemon.start()
        return asyncio.run(_measure(daemon, rounds, calls, progress))
    finally:
        daemon.close()


async def _measure(
    daemon: DaemonProcess, rounds: int, calls: int, progress: Progress
) -> tuple[Mapping[str, Load], Mapping[str, float]]:
    """Return the loads by ``WIRE_CALL_OUTSTANDING``, and the daemon's CPU ms per call."""
    loads: dict[str, list[Load]] = defaultdict(list)
    cpu: dict[str, float] = defaultdict(float)
    async with AsyncExitStack() as stack:
        work = await _prepare_calls(stack, daemon)
        reply = msgspec.json.encode(await work["http_status"](0))
        work |= await _baseline_calls(stack, daemon.root, reply)
        for name, call in work.items():
            await run_load(call, calls=VMS, outstanding=1)  # warm up the connections
            progress(f"warm: {name}")
        for number in range(rounds):
            for outstanding in OUTSTANDING:
                for name, call in work.items():
                    key = f"{name}_{outstanding}"
                    before = usage(daemon.pid).cpu_seconds
                    loads[key].append(await run_load(call, calls=calls, outstanding=outstanding))
                    spent = usage(daemon.pid).cpu_seconds - before
                    cpu[key] += spent * 1000 / (rounds * calls)
            progress(f"round {number}")
    daemon_cpu = {key: value for key, value in cpu.items() if not key.startswith("bare")}
    return {key: median_load(runs) for key, runs in loads.items()}, daemon_cpu


async def _prepare_calls(stack: AsyncExitStack, daemon: DaemonProcess) -> dict[str, Calls]:
    """Create the VMs on a new daemon. Return the calls to measure, by ``WIRE_CALL``."""
    http = await stack.enter_async_context(AsyncClient(daemon.endpoint))
    over_grpc = await stack.enter_async_context(AsyncClient(daemon.grpc_endpoint))
    disk = daemon.root / "disk.raw"
    disk.write_bytes(bytes(2**20))
    await http.upload_image(disk, "disk", "1")
    for number in range(VMS):
        await http.apply_vm(_spec(number), state=DesiredState.STOPPED)
    return _blixard_calls("http", http) | _blixard_calls("grpc", over_grpc)


def _spec(number: int, *, label: str = "a") -> VmSpec:
    return VmSpec(name=f"vm-{number % VMS}", image="disk:1", labels={"tier": label})


def _blixard_calls(transport: str, client: AsyncClient) -> dict[str, Calls]:
    changes = 0

    async def status(number: int) -> object:
        return await client.vm(f"vm-{number % VMS}")

    async def unchanged(number: int) -> object:
        # Omit the labels, because the `changing` call modifies them.
        spec = VmSpec(name=f"vm-{number % VMS}", image="disk:1")
        reply = await client.apply_vm(spec, state=DesiredState.STOPPED)
        assert not reply.changed
        return reply

    async def changing(number: int) -> object:
        nonlocal changes
        changes += 1
        reply = await client.apply_vm(_spec(number, label=f"{transport}{changes}"))
        assert reply.changed
        return reply

    return {
        f"{transport}_status": status,
        f"{transport}_apply_unchanged": unchanged,
        f"{transport}_apply_changing": changing,
    }


async def _baseline_calls(stack: AsyncExitStack, root: Path, reply: bytes) -> dict[str, Calls]:
    http_path, grpc_path = stack.enter_context(baseline_servers.run_servers(root, reply))
    connector = aiohttp.UnixConnector(http_path)
    session = await stack.enter_async_context(aiohttp.ClientSession(connector=connector))
    channel = await stack.enter_async_context(grpc.aio.insecure_channel(f"unix:{grpc_path}"))
    body = msgspec.json.encode({"name": "vm-0"})
    return {
        "bare_http": baseline_servers.http_calls(session, body),
        "bare_grpc": baseline_servers.grpc_calls(channel, body),
    }
