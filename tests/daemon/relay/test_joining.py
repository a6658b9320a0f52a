"""Hosts join through a relay, and keep or change their peer ID."""

from __future__ import annotations

import asyncio
import subprocess

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.errors import BlixardError
from blixard.model.replicated.members import MemberRole
from blixard.model.transport import PathKind
from tests.support.network.nat import Nat, missing_prerequisite
from tests.support.programs.daemon import DaemonProcess
from tests.support.relay.nat_cluster import nat_cluster

pytestmark = [
    pytest.mark.programs,
    pytest.mark.long,
    pytest.mark.skipif(bool(missing_prerequisite()), reason=missing_prerequisite()),
]


def print_peer_id(daemon: DaemonProcess) -> str:
    command = [*daemon.command(), "--peer-id"]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


async def test_running_host_with_the_same_private_address_joins_by_its_listed_peer_id() -> None:
    async with nat_cluster() as cluster:
        relay = await cluster.add_relay()
        settings = {
            "cluster.advertise_address": "10.0.0.2:7002",
            "transport.iroh.relay_token_file": "",
        }
        peer_ids = {}
        for name in ("n1", "n2"):
            daemon = cluster.create(name, Nat.SYMMETRIC, relay, settings)
            add_address = ("ip", "address", "add", "10.0.0.2/32", "dev", "eth0")
            await asyncio.to_thread(
                subprocess.check_call, cluster.hosts[name].command(*add_address)
            )
            peer_ids[name] = await asyncio.to_thread(print_peer_id, daemon)
        await asyncio.to_thread(relay.stop)
        (relay.directory / "peers").write_text("\n".join(peer_ids.values()))
        relay.config_file.write_text(f'peers_file = "peers"\n{relay.config_file.read_text()}')
        await asyncio.to_thread(relay.start)
        for daemon in cluster.daemons.values():
            await asyncio.to_thread(daemon.start)

        async with cluster.client("n2") as client:
            # On n2, the address of n1 leads to n2 itself.
            await client.enter_cluster(["10.0.0.2:7001"], await cluster.token("n1"))
        await cluster.wait_voters("n1", 2)
        async with cluster.client("n1") as client:
            members = (await client.members()).members
            assert {member.name: member.peer_id for member in members} == peer_ids
            assert (await client.transport_status("n2")).name == "n2"
            assert "refused a peer" not in cluster.daemons["n1"].log, "n1 has dialled itself"
            await client.remove_member("n2")
        async with cluster.client("n2") as client:
            await client.leave_cluster(removed=True)

        async def own_peer_id(client: AsyncClient) -> str:
            members = (await client.members()).members
            return members[0].peer_id if len(members) == 1 else ""

        assert await cluster.until("n2", own_peer_id) == peer_ids["n2"]


async def test_host_without_a_home_relay_does_not_use_the_relay_in_a_token() -> None:
    async with nat_cluster() as cluster:
        relay = await cluster.add_relay()
        await cluster.add("n1", Nat.SYMMETRIC, relay)
        await asyncio.to_thread(cluster.create("n2", Nat.NONE, None).start)
        async with cluster.client("n2") as client:
            with pytest.raises(BlixardError, match=r"unless transport\.iroh\.home_relay is set"):
                await client.enter_cluster([], await cluster.token("n1"))
        assert "connecting to a relay" not in cluster.daemons["n2"].log


@pytest.mark.parametrize("role", [MemberRole.VOTER, MemberRole.LEARNER])
async def test_member_behind_nat_is_found_again_after_its_peer_key_is_replaced(
    role: MemberRole,
) -> None:
    async with nat_cluster() as cluster:
        relay = await cluster.add_relay()
        await cluster.add("n1", Nat.SYMMETRIC, relay)
        await cluster.add("n2", Nat.SYMMETRIC, relay, role=role)
        old_id = (await cluster.wait_path("n1", "n2", PathKind.RELAY)).peer_id
        daemon = cluster.daemons["n2"]
        await asyncio.to_thread(daemon.stop)
        (daemon.data_dir / "pki" / "peer.key").unlink()
        await asyncio.to_thread(daemon.start)

        async def is_recorded(client: AsyncClient) -> bool:
            return (await client.members()).members[1].peer_id != old_id

        await cluster.until("n1", is_recorded)
        await cluster.commit("n2")


async def test_member_behind_nat_renews_its_certificate_with_a_token() -> None:
    async with nat_cluster() as cluster:
        relay = await cluster.add_relay()
        await cluster.add("n1", Nat.SYMMETRIC, relay)
        await cluster.add("n2", Nat.SYMMETRIC, relay, role=MemberRole.AGENT)
        daemon, token = cluster.daemons["n2"], await cluster.token("n1")
        await asyncio.to_thread(daemon.stop)
        (daemon.data_dir / "pki" / "node.pem").unlink()
        command = [*daemon.command(), "--renew-certificate", "--token-file", "-"]
        await asyncio.to_thread(subprocess.run, command, input=token.encode(), check=True)
        await asyncio.to_thread(daemon.start)
        await cluster.commit("n2")
