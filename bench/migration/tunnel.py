"""Migration tunnel throughput over loopback, compared with an image transfer on a data channel.

- tunnel: one stream between the tunnel processes of two nodes, from one Unix socket to another.
- lane: the image movers of two daemons, which also verify and store the data.

The two alternate. CPU time is the sum of both processes.
"""

from __future__ import annotations

import asyncio
import os
import socket
import statistics
import time
from pathlib import Path

from bench.common.copy_baselines import CopyCost
from bench.common.processes import usage
from bench.images.transfer import GB, MIB, time_fetch, two_nodes
from bench.report import CannotMeasure, Progress, Report, Target
from blixard.model.errors import BlixardError
from blixard.model.replicated.members import MemberRecord
from tests.support.migration.tunnels import TunnelHost
from tests.support.programs.daemon import DaemonFailed, scratch_directory

TUNNEL, DATA_CHANNEL = "tunnel", "lane"


def run(*, quick: bool, progress: Progress) -> Report:
    """Run the benchmark."""
    runs, mebibytes = (3, 512) if quick else (5, 2048)
    try:
        with scratch_directory() as root:
            measured = asyncio.run(_measure(root, mebibytes, runs, progress))
    except (BlixardError, DaemonFailed) as error:
        raise CannotMeasure(str(error)) from error
    gigabytes = mebibytes * MIB / GB
    seconds = {
        way: statistics.median(copy.seconds for copy in all_) for way, all_ in measured.items()
    }
    results: dict[str, object] = {"mib": mebibytes}
    for way, copies in measured.items():
        results |= {
            f"{way}_seconds_all": [copy.seconds for copy in copies],
            f"{way}_mb_per_second": gigabytes * 1000 / seconds[way],
            f"{way}_cpu_seconds_per_gb": statistics.median(copy.cpu_seconds for copy in copies)
            / gigabytes,
        }
    return Report(
        name="tunnel",
        runs=runs,
        results=results,
        targets=(
            Target(
                what="tunnel throughput relative to an image transfer over a data channel",
                value=seconds[DATA_CHANNEL] / seconds[TUNNEL],
                op=">=",
                target=1.0,
            ),
        ),
    )


async def _measure(
    root: Path, mebibytes: int, runs: int, progress: Progress
) -> dict[str, list[CopyCost]]:
    measured: dict[str, list[CopyCost]] = {TUNNEL: [], DATA_CHANNEL: []}
    members: dict[str, MemberRecord] = {}
    (root / "tunnel").mkdir(mode=0o711)
    source, target = (TunnelHost(root / "tunnel", number, members) for number in (1, 2))
    async with two_nodes(root, root / "source.raw", mebibytes) as (cluster, order):
        try:
            for number in range(runs):
                measured[TUNNEL].append(await _time_tunnel(source, target, mebibytes))
                measured[DATA_CHANNEL].append(await time_fetch(cluster, order))
                progress(
                    f"round {number}: "
                    + ", ".join(
                        f"{way} {all_[-1].seconds:.2f} s ({all_[-1].cpu_seconds:.2f} s of CPU)"
                        for way, all_ in measured.items()
                    )
                )
        finally:
            await asyncio.gather(source.tunnels.close(), target.tunnels.close())
    return measured


async def _time_tunnel(source: TunnelHost, target: TunnelHost, mebibytes: int) -> CopyCost:
    """Time sending `mebibytes` through one stream of a new tunnel."""
    target.vm.mkdir(exist_ok=True)
    Path(target.sockets.memory).unlink(missing_ok=True)
    with socket.socket(socket.AF_UNIX) as listening:
        listening.bind(target.sockets.memory)
        listening.listen()
        offer = await target.tunnels.admit(source.name, "bench", target.sockets)
        tunnel = await source.tunnels.open(offer, source.sockets)
        before = sum(usage(host.pid).cpu_seconds for host in (source, target))
        begun = time.perf_counter()
        _, count = await asyncio.gather(
            asyncio.to_thread(_send, source.sockets.memory, mebibytes),
            asyncio.to_thread(_receive, listening),
        )
        seconds = time.perf_counter() - begun
        cpu_seconds = sum(usage(host.pid).cpu_seconds for host in (source, target)) - before
        assert count == mebibytes * MIB
        await tunnel.close()
    return CopyCost(seconds, cpu_seconds)


def _send(path: str, mebibytes: int) -> None:
    piece = os.urandom(MIB)
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(path)
        for _ in range(mebibytes):
            connection.sendall(piece)


def _receive(listening: socket.socket) -> int:
    buffer, count = bytearray(MIB), 0
    connection, _ = listening.accept()
    with connection:
        while got := connection.recv_into(buffer):
            count += got
    return count
