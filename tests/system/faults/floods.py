"""Strangers and clients that ask for far more than their share."""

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
from tests.system.faults.dual_transport import ASKED, TARGET, Dual, dual
from tests.system.faults.environment import require
from tests.system.faults.network_paths import loaded
from tests.transport.quic.engine.test_flood import Stranger

HANDSHAKES = 10_000
AT_ONCE = 50
CLIENTS = 5
CALLS = 10
SHARE_MAX = 0.25
"""How long a single call may take, of the time that one of the flood's does."""


@dual
async def half_open_handshakes(here: Dual) -> str:
    """10,000 QUIC handshakes that nobody finishes, to the leader, with calls under way"""
    host, _, port = here.cluster.daemons[TARGET].ready["quic"].rpartition(":")
    stranger = Stranger()
    async with loaded(here, *ASKED) as load:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as flood:
            flood.connect((host, int(port)))
            for _ in range(HANDSHAKES // AT_ONCE):
                for _ in range(AT_ONCE):
                    flood.send(stranger.first_packet(os.urandom(8)))
                await asyncio.sleep(0)
            await load.wait_for_rounds()
    return f"{HANDSHAKES} were begun; calls over QUIC and gRPC went on"


@dual
async def flooding_client(here: Dual) -> str:
    """one client's 200 calls under way all the time, and another's single calls, over each wire"""
    daemon, admin = here.cluster.daemons["n1"], here.clients["n1"]
    certificate = here.root / f"{here.new_name()}.pem"
    certificate.write_bytes(await admin.create_certificate(certificate.stem, Role.VIEWER))
    greedy, modest = [await admin.create_token(here.new_name(), Role.VIEWER) for _ in range(2)]
    known = {"ca_file": str(daemon.ca_file), "cert_file": str(certificate)}
    shares = {}
    for wire, endpoint in {
        "HTTPS": daemon.https_endpoint,
        "gRPC": daemon.grpc_tls_endpoint,
        "QUIC": f"quic://{daemon.ready['quic']}",
    }.items():
        async with _flood({"endpoint": endpoint, "token": greedy} | known) as flood:
            singles = []
            for _ in range(CLIENTS):
                async with AsyncClient(endpoint, token=modest, **known) as client:
                    singles += [await _timed(client) for _ in range(CALLS)]
        shares[wire] = statistics.median(singles) / flood[0]
    said = ", ".join(f"{share:.2f} over {wire}" for wire, share in shares.items())
    require(max(shares.values()) < SHARE_MAX, f"a single call takes of the flood's time {said}")
    return f"a single call takes of the time of one of the flood {said}"


@asynccontextmanager
async def _flood(settings: Mapping[str, str]) -> AsyncIterator[list[float]]:
    """Flood a node from another process; once it is over, how long one of its calls took."""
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
        said, _ = await flood.communicate(b"")
        median.append(float(said))
    finally:
        if flood.returncode is None:
            flood.kill()
            await flood.wait()


async def _timed(client: AsyncClient) -> float:
    begun = time.perf_counter()
    await client.list_vms()
    return time.perf_counter() - begun


FAULTS = (half_open_handshakes, flooding_client)
