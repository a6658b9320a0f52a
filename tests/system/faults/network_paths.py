"""Packet loss and reordering on QUIC, node restarts, and certificate renewal and expiry.

Clients read and write during each fault.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from blixard.client.address import Credentials, parse
from blixard.client.aio import AsyncClient
from blixard.client.connect import open_wire
from blixard.client.retry import NEVER
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.transport import TransportKind
from tests.support.clusters.load import CLIENTS, Load
from tests.support.network.udp_relay import LinkConditions
from tests.system.faults.dual_transport import ENTRY_NODES, GRPC, IROH, TARGET, DualCluster, dual
from tests.system.faults.environment import require

ROUNDS = 20
TTL_SECONDS = 10


@dual
async def black_hole(env: DualCluster) -> str:
    """sudden loss of all datagrams, while calls are in flight"""
    async with under_load(env, IROH) as load:
        env.partitions.udp[TARGET].drop_all = True
        await load.wait_for_rounds(ROUNDS)
        links = (await env.client_using(IROH).transport_status()).links
    failed = [link.transport for link in links if link.node == TARGET and link.error]
    require(failed == [IROH], f"the transports that fail: {failed}")
    return f"{CLIENTS * ROUNDS} changes and reads continued over gRPC"


@dual
async def loss(env: DualCluster) -> str:
    """5% of all datagrams lost"""
    return await _run_with_conditions(env, LinkConditions(loss=0.05))


@dual
async def reordering(env: DualCluster) -> str:
    """every fifth datagram delayed behind later datagrams"""
    return await _run_with_conditions(env, LinkConditions(reordered=0.2, delay_seconds=0.002))


async def _run_with_conditions(env: DualCluster, path: LinkConditions) -> str:
    async with under_load(env, IROH) as load:
        relay = env.partitions.udp[TARGET]
        relay.path, before = path, relay.passed
        await load.wait_for_rounds(ROUNDS)
        passed = relay.passed - before
    require(passed > CLIENTS * ROUNDS, f"only {passed} datagrams went over QUIC")
    return f"{CLIENTS * ROUNDS} changes and reads in {passed} datagrams"


@dual
async def restarted_leader(env: DualCluster) -> str:
    """the leader killed and restarted while calls to it are in flight"""
    async with under_load(env, *ENTRY_NODES) as load:
        await env.cluster.kill(TARGET)
        await load.wait_for_rounds()
        await env.cluster.start_member(TARGET)
        await load.wait_for_rounds()
    return "each acknowledged change was applied exactly once"


@dual
async def renewed_certificates(env: DualCluster) -> str:
    """the certificate of every node renewed while calls are in flight"""
    async with under_load(env, *ENTRY_NODES) as load:
        for name, client in env.clients.items():
            before = (await client.member_certificate()).certificate
            after = (await client.renew_certificate()).certificate
            require(before != after, f"{name} still has the same certificate")
            await load.wait_for_rounds()
        # Open connections keep the old certificates, so force a new connection.
        env.partitions.block(TARGET, GRPC)
        await load.wait_for_rounds()
    return "calls continued on old and on new connections"


@dual
async def expired_certificate(env: DualCluster) -> str:
    """a client certificate that expires while calls are in flight, over HTTPS and QUIC"""
    daemon, admin, reports = env.cluster.daemons["n1"], env.clients["n1"], []
    async with under_load(env, *ENTRY_NODES) as load:
        for endpoint in (daemon.https_endpoint, f"quic://{daemon.ready['quic']}"):
            file = env.root / f"{env.new_name()}.pem"
            file.write_bytes(
                await admin.create_certificate(file.stem, Role.VIEWER, ttl_seconds=TTL_SECONDS)
            )
            async with AsyncClient(
                endpoint,
                cert_file=str(file),
                ca_file=str(daemon.ca_file),
                retry=NEVER,
                members=False,
            ) as client:
                answered = await _until_refused(client)
            require(answered > 0, f"no call to {endpoint} was answered")
            reports.append(f"{answered} calls over {endpoint.partition(':')[0]}")
        await load.wait_for_rounds()
    return f"after {' and '.join(reports)}: unauthenticated; other clients continued"


async def _until_refused(client: AsyncClient) -> int:
    """Call until the certificate expires, and return the number of successful calls."""
    answered, broken = 0, 0
    while True:
        try:
            await client.list_vms()
        except BlixardError as error:
            if error.code is Code.UNAUTHENTICATED:
                return answered
            # Expiry closes the connection, which may interrupt one call.
            broken += 1
            require(error.code is Code.UNAVAILABLE and broken == 1, f"{error.code}: {error}")
        else:
            answered += 1


@asynccontextmanager
async def under_load(env: DualCluster, *kinds: TransportKind) -> AsyncIterator[Load]:
    """Run clients on the nodes that prefer these transports, with TARGET as the leader."""
    await env.make_leader()
    for kind in kinds:
        await env.wait_for_transport(kind)
    endpoints = env.cluster.endpoints
    transports = {
        name: open_wire(parse(endpoints[name]), Credentials())
        for name in (ENTRY_NODES[kind] for kind in kinds)
    }
    async with Load(transports) as load:
        await load.wait_for_rounds()
        yield load
        await load.wait_for_rounds()
    await load.check(env.clients[TARGET])


FAULTS = (black_hole, loss, reordering, restarted_leader, renewed_certificates, expired_certificate)
