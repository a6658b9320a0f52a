"""How a host with a relay joins, and what it can do without a certificate from the cluster's CA."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from blixard.client.aio import AsyncClient
from blixard.config import settings as s
from blixard.daemon.joining.joiner import Joiner
from blixard.daemon.joining.relay import JoinRelays
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import method
from blixard.security import enrolment
from blixard.security.peer_id import host_peer_key, id_of, new_peer_key
from blixard.transport.paths.relays import read_access
from tests.support.clusters.seed_node import SeedNode, free_address, node_settings
from tests.support.programs.daemon import scratch_directory
from tests.support.relay.loopback import loopback_relay


def with_relay(root: Path, name: str, iroh: s.Iroh) -> s.Settings:
    (root / name / "data").mkdir(parents=True)
    base = node_settings(root / name, name, bind_address=free_address())
    return replace(base, transport=replace(base.transport, iroh=iroh))


@pytest.fixture
async def founder() -> AsyncIterator[tuple[Path, s.Iroh, str, str]]:
    """Yield the scratch directory, and a node's relay settings, enrolment token and API address."""
    async with loopback_relay() as relay:
        with scratch_directory() as root:
            (root / "ca.pem").write_bytes(relay.ca_pem)
            (root / "token").write_text(relay.token)
            iroh = s.Iroh(
                home_relay=relay.url,
                relay_ca_file=str(root / "ca.pem"),
                relay_token_file=str(root / "token"),
                relay_discovery_port=relay.discovery_port,
            )
            node = SeedNode(root, settings=with_relay(root, "n1", iroh))
            await node.start()
            async with AsyncClient(f"unix://{root}/n1/api.sock") as client:
                token, _ = await client.create_enrolment()
            yield root, iroh, token, node.address()
            await node.daemon.stop()


async def test_only_joining_with_a_valid_token_is_possible(
    founder: tuple[Path, s.Iroh, str, str],
) -> None:
    root, iroh, token, _ = founder
    presented = enrolment.parse(token)
    join = method("ClusterService", "JoinCluster"), r.JoinClusterRequest()
    status = method("ClusterService", "GetClusterStatus"), r.GetClusterStatusRequest()
    wrong_secret = token.replace(presented.secret, "A" * 43)
    other_ca = replace(presented, pin="0" * 32)
    for parsed, bearer, call, message in (
        (presented, token, status, "can only join"),
        (presented, "", join, "can only join"),
        (presented, wrong_secret, join, "token"),
        (other_ca, token, join, "the token was not sent"),
    ):
        relays = JoinRelays(read_access(iroh), new_peer_key(), parsed)
        with pytest.raises(BlixardError, match=message) as caught:
            async with relays.member_endpoint(bearer) as endpoint:
                await endpoint.unary(*call)
        await relays.close()
        assert caught.value.code is Code.UNAUTHENTICATED

    settings = with_relay(root, "n2", iroh)
    peer_id = id_of(host_peer_key(Path(settings.node.data_dir)))
    await Joiner(settings, old_cluster_id="").stage((), token)
    async with AsyncClient(f"unix://{root}/n1/api.sock") as client:
        member = (await client.members()).members[1]
    assert (member.name, member.peer_id, member.relays) == ("n2", peer_id, iroh.relays)


async def test_unreachable_host_joins_when_its_relay_connects_after_the_refusal(
    founder: tuple[Path, s.Iroh, str, str],
) -> None:
    root, iroh, token, api_address = founder
    probed = asyncio.Event()

    def drop(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.transport.abort()
        probed.set()

    async with await asyncio.start_server(drop, "127.0.0.1") as nat, loopback_relay() as relay:
        await relay.stop()
        settings = with_relay(root, "n2", replace(iroh, home_relay=relay.url))
        address = f"127.0.0.1:{nat.sockets[0].getsockname()[1]}"
        settings = replace(settings, cluster=replace(settings.cluster, advertise_address=address))
        joiner = Joiner(settings, old_cluster_id="")
        async with asyncio.TaskGroup() as tasks:
            joining = tasks.create_task(joiner.stage([api_address], token))
            await probed.wait()
            await relay.start()
        assert joining.result().name == "n2"
