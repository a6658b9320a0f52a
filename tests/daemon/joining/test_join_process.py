"""A real daemon leaves its own cluster and joins another cluster within the same process."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from blixard.client import Client
from blixard.client.aio import AsyncClient
from blixard.client.retry import NEVER
from blixard.consensus.storage.raft.identity import read_identity
from blixard.daemon.joining import staging
from blixard.daemon.joining.joiner import Joiner
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.members import MemberRole
from tests.conftest import Daemons
from tests.support.clusters.seed_node import SeedNode, free_address, node_settings, seed_node
from tests.support.programs.daemon import AFTER_IMPORTS, scratch_directory

HOST = "127.0.0.1:7102"
UNREACHABLE = "127.0.0.1:1"


@pytest.fixture
async def first() -> AsyncIterator[SeedNode]:
    with scratch_directory() as root:
        async with seed_node(root) as created:
            yield created


async def test_daemon_joins_only_when_it_has_no_resources(
    first: SeedNode, daemons: Daemons, tmp_path: Path
) -> None:
    host = daemons(name="second", settings={"cluster.advertise_address": HOST})
    await asyncio.to_thread(host.start)
    token = await first.token()
    disk = tmp_path / "disk.raw"
    disk.write_bytes(b"\1" * 4096)
    async with AsyncClient(host.endpoint) as client:
        own = (await client.status()).cluster_id
        await client.upload_image(disk, "mine", "1")
        with pytest.raises(BlixardError, match="second has the images mine:1: delete") as caught:
            await client.enter_cluster([first.address()], token)
        assert caught.value.code is Code.FAILED_PRECONDITION
        assert list(first.state.members) == ["founder"]
        await client.delete_image("mine", "1")

        with pytest.raises(BlixardError, match="no node admitted this host"):
            await client.enter_cluster(["127.0.0.1:1"], token)
        assert (await client.health()).healthy, "the daemon keeps serving its own cluster"

        created = await client.enter_cluster([first.address("https")], token)
    assert created.cluster_id == first.state.cluster_id
    assert first.state.members["second"].id == created.id
    await asyncio.to_thread(host.wait_event, "installed the staged files for the new cluster")
    identity = read_identity(host.data_dir / "raft")
    assert identity is not None
    assert (identity[0].cluster_id, identity[0].node_id) == (created.cluster_id, created.id)
    assert (host.data_dir / "left" / own / "audit").is_dir()


async def test_a_host_joins_at_its_first_start(first: SeedNode, daemons: Daemons) -> None:
    """The host skips an unreachable address and tries the next address."""
    host = daemons(name="third")
    secret = host.root / "token"
    secret.write_text(f"{await first.token()}\n")
    host.settings |= {
        "cluster.advertise_address": HOST,
        "cluster.join": f"127.0.0.1:1,{first.address()}",
        "cluster.join_token_file": str(secret),
    }
    await asyncio.to_thread(host.launch)
    await asyncio.to_thread(host.wait_event, "admitted to the cluster")
    member = first.state.members["third"]
    assert member.address == HOST


@pytest.mark.parametrize("leaves", [True, False])
@pytest.mark.slow
async def test_host_that_never_received_the_state_can_leave_or_rejoin(
    first: SeedNode, daemons: Daemons, leaves: bool
) -> None:
    """The host advertises an address at which the members cannot reach it."""
    host = daemons(name="second", settings={"cluster.advertise_address": UNREACHABLE})
    host.data_dir.mkdir()
    settings = node_settings(host.root, "second", advertise_address=UNREACHABLE)
    identity = await Joiner(settings, old_cluster_id="").stage(
        [first.address()], await first.token()
    )
    staging.commit(host.data_dir)
    own_file = host.data_dir / "vms" / "mine" / "disk.qcow2"
    own_file.parent.mkdir(parents=True)
    own_file.write_bytes(b"precious")

    await asyncio.to_thread(host.launch)
    await asyncio.to_thread(host.wait_event, "waiting for the cluster state")
    async with AsyncClient(host.endpoint, retry=NEVER) as client:
        health = await client.health()
        assert (health.healthy, "waiting for the cluster" in health.message) == (False, True)
        with pytest.raises(BlixardError, match="not ready: waiting for the cluster"):
            await client.list_vms()
        if leaves:
            await client.leave_cluster()
        else:
            await first.commit(c.ChangeMember(name="second", role=MemberRole.LEARNER))
            await first.commit(c.RemoveMember(name="second", id=identity.number))
            with pytest.raises(BlixardError, match="no node admitted this host"):
                await client.enter_cluster([UNREACHABLE], await first.token())
            assert "waiting for the cluster" in (await client.health()).message
            created = await client.enter_cluster([first.address()], await first.token())
            assert first.state.members["second"].id == created.id != identity.number
            return
    await asyncio.to_thread(host.wait_ready)
    async with AsyncClient(host.endpoint) as client:
        assert (await client.status()).cluster_id != first.state.cluster_id
    assert own_file.read_bytes() == b"precious"


@pytest.mark.slow
def test_the_port_tests_of_a_join_cause_no_warning(daemons: Daemons) -> None:
    prelude = AFTER_IMPORTS + (
        "from blixard.transport.grpc.peer import handshakes\nhandshakes.FIRST_CALL_SECONDS = 5.0\n"
    )
    api = free_address()
    member, host = (
        daemons(name=name, prelude=prelude, settings={"cluster.bind_address": free_address()})
        for name in ("member", "host")
    )
    member.settings["transport.grpc.bind_address"] = api
    member.start()
    host.start()
    with Client(member.endpoint) as inside, Client(host.endpoint) as outside:
        outside.enter_cluster([api], inside.create_enrolment()[0])
    member.wait_event("connected to a member")
    # Like a member's idle channel, which reconnects after the host's restart and makes no call.
    address, port = host.settings["cluster.bind_address"].split(":")
    socket.create_connection((address, int(port))).close()
    for daemon in (member, host):
        daemon.wait_event("a connection had no certificate, which is expected during a join")
    assert "refused a peer" not in member.log + host.log
    assert "failed to send Raft messages" not in member.log
