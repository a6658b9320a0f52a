"""What a client of the relay can do at a node without a certificate from the cluster's CA."""

from __future__ import annotations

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
async def founder() -> AsyncIterator[tuple[Path, s.Iroh, str]]:
    """Yield the scratch directory, the relay settings and an enrolment token of a running node."""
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
            yield root, iroh, token
            await node.daemon.stop()


async def test_only_joining_with_a_valid_token_is_possible(
    founder: tuple[Path, s.Iroh, str],
) -> None:
    root, iroh, token = founder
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
