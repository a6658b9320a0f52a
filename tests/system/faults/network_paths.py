"""Networks that lose, delay and swallow what members say over QUIC, members that restart, and
certificates that are renewed or expire, all while clients write and read."""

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
from tests.system.faults.dual_transport import ASKED, GRPC, IROH, TARGET, Dual, dual
from tests.system.faults.environment import require

ROUNDS = 20
TTL_SECONDS = 10


@dual
async def black_hole(here: Dual) -> str:
    """every datagram lost from one moment to the next, with calls under way"""
    async with loaded(here, IROH) as load:
        here.doors.udp[TARGET].drop_all = True
        await load.wait_for_rounds(ROUNDS)
        links = (await here.asked(IROH).transport_status()).links
    failed = [one.transport for one in links if one.node == TARGET and one.error]
    require(failed == [IROH], f"the transports that fail: {failed}")
    return f"{CLIENTS * ROUNDS} changes and reads went on over gRPC"


@dual
async def loss(here: Dual) -> str:
    """5% of all datagrams lost"""
    return await _over(here, LinkConditions(loss=0.05))


@dual
async def reordering(here: Dual) -> str:
    """every fifth datagram late, behind those that follow it"""
    return await _over(here, LinkConditions(reordered=0.2, delay_seconds=0.002))


async def _over(here: Dual, path: LinkConditions) -> str:
    async with loaded(here, IROH) as load:
        relay = here.doors.udp[TARGET]
        relay.path, before = path, relay.passed
        await load.wait_for_rounds(ROUNDS)
        passed = relay.passed - before
    require(passed > CLIENTS * ROUNDS, f"only {passed} datagrams went over QUIC")
    return f"{CLIENTS * ROUNDS} changes and reads in {passed} datagrams"


@dual
async def restarted_leader(here: Dual) -> str:
    """the leader killed and started again, with calls to it under way"""
    async with loaded(here, *ASKED) as load:
        await here.cluster.kill(TARGET)
        await load.wait_for_rounds()
        await here.cluster.start_member(TARGET)
        await load.wait_for_rounds()
    return "what was acknowledged is there, once"


@dual
async def renewed_certificates(here: Dual) -> str:
    """the certificate of every member renewed, with calls under way"""
    async with loaded(here, *ASKED) as load:
        for name, client in here.clients.items():
            before = (await client.member_certificate()).certificate
            after = (await client.renew_certificate()).certificate
            require(before != after, f"{name} shows the same certificate")
            await load.wait_for_rounds()
        # Connections that were open go on with the old ones: have a new one made.
        here.doors.block(TARGET, GRPC)
        await load.wait_for_rounds()
    return "calls went on, on old connections and on new ones"


@dual
async def expired_certificate(here: Dual) -> str:
    """a caller's certificate that expires with calls under way, over HTTPS and QUIC"""
    daemon, admin, said = here.cluster.daemons["n1"], here.clients["n1"], []
    async with loaded(here, *ASKED) as load:
        for endpoint in (daemon.https_endpoint, f"quic://{daemon.ready['quic']}"):
            file = here.root / f"{here.new_name()}.pem"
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
            said.append(f"{answered} calls over {endpoint.partition(':')[0]}")
        await load.wait_for_rounds()
    return f"after {' and '.join(said)}: unauthenticated; others' calls went on"


async def _until_refused(client: AsyncClient) -> int:
    """Call for as long as the certificate is good: how often that went well."""
    answered, broken = 0, 0
    while True:
        try:
            await client.list_vms()
        except BlixardError as error:
            if error.code is Code.UNAUTHENTICATED:
                return answered
            # Its connection ends with it, perhaps with a call under way.
            broken += 1
            require(error.code is Code.UNAVAILABLE and broken == 1, f"{error.code}: {error}")
        else:
            answered += 1


@asynccontextmanager
async def loaded(here: Dual, *kinds: TransportKind) -> AsyncIterator[Load]:
    """Clients of the members that prefer these transports; the target leads, and decides."""
    await here.lead()
    for kind in kinds:
        await here.works(kind)
    endpoints = here.cluster.endpoints
    ways = {
        name: open_wire(parse(endpoints[name]), Credentials())
        for name in (ASKED[kind] for kind in kinds)
    }
    async with Load(ways) as load:
        await load.wait_for_rounds()
        yield load
        await load.wait_for_rounds()
    await load.check(here.clients[TARGET])


FAULTS = (black_hole, loss, reordering, restarted_leader, renewed_certificates, expired_certificate)
