"""Floods of handshakes and of calls."""

from __future__ import annotations

import asyncio
import os
import socket
import statistics
import sys
import time
from asyncio.subprocess import PIPE
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager

from blixard.client import AsyncClient
from blixard.model.cluster import Role
from tests.support.programs.daemon import ROOT
from tests.system.faults.dual_transport import ENTRY_NODES, TARGET, DualCluster, dual
from tests.system.faults.environment import require
from tests.system.faults.network_paths import under_load
from tests.transport.quic.engine.test_flood import Stranger

HANDSHAKES = 10_000
BATCH_SIZE = 50
CLIENTS = 5
CALLS = 10
SHARE_MAX = 0.25
"""The maximum duration of a single call, as a fraction of the duration of a flooding call."""


@dual
async def half_open_handshakes(env: DualCluster) -> str:
    """10,000 unfinished QUIC handshakes with the leader, while calls are in flight"""
    host, _, port = env.cluster.daemons[TARGET].ready["quic"].rpartition(":")
    stranger = Stranger()
    async with under_load(env, *ENTRY_NODES) as load:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as flood:
            flood.connect((host, int(port)))
            for _ in range(HANDSHAKES // BATCH_SIZE):
                for _ in range(BATCH_SIZE):
                    flood.send(stranger.first_packet(os.urandom(8)))
                await asyncio.sleep(0)
            await load.wait_for_rounds()
    return f"{HANDSHAKES} were started; calls over QUIC and gRPC continued"


@dual
async def flooding_client(env: DualCluster) -> str:
    """one client keeps 200 calls in flight while another makes single calls, on HTTPS and QUIC"""
    # The gRPC server accepts calls in arrival order, so it has no such guarantee.
    daemon, admin = env.cluster.daemons["n1"], env.clients["n1"]
    certificate = env.root / f"{env.new_name()}.pem"
    certificate.write_bytes(await admin.create_certificate(certificate.stem, Role.VIEWER))
    greedy, modest = [await admin.create_token(env.new_name(), Role.VIEWER) for _ in range(2)]
    credentials = {"ca_file": str(daemon.ca_file), "cert_file": str(certificate)}
    shares = {}
    for transport, endpoint in {
        "HTTPS": daemon.https_endpoint,
        "QUIC": f"quic://{daemon.ready['quic']}",
    }.items():
        async with _flood({"endpoint": endpoint, "token": greedy} | credentials) as flood:
            durations = []
            for _ in range(CLIENTS):
                async with AsyncClient(endpoint, token=modest, **credentials) as client:
                    durations += [await _timed(client) for _ in range(CALLS)]
        shares[transport] = statistics.median(durations) / flood[0]
    message = ", ".join(f"{share:.2f} over {transport}" for transport, share in shares.items())
    require(max(shares.values()) < SHARE_MAX, f"single calls are too slow: {message}")
    return f"duration of a single call relative to a flooding call: {message}"


@asynccontextmanager
async def _flood(settings: Mapping[str, str]) -> AsyncIterator[list[float]]:
    """Flood a node from another process. Afterwards, the list holds the median call duration."""
    flood = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "tests.system.faults.flooder"),
        cwd=ROOT,
        env=os.environ | {f"BLIXARD_{name.upper()}": value for name, value in settings.items()},
        stdin=PIPE,
        stdout=PIPE,
    )
    assert flood.stdout is not None
    median = list[float]()
    try:
        require(await flood.stdout.readline() == b"on\n", "the flood did not begin")
        yield median
        output, _ = await flood.communicate(b"")
        median.append(float(output))
    finally:
        if flood.returncode is None:
            flood.kill()
            await flood.wait()


async def _timed(client: AsyncClient) -> float:
    started = time.perf_counter()
    await client.list_vms()
    return time.perf_counter() - started


FAULTS = (half_open_handshakes, flooding_client)
