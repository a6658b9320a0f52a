"""Real daemons find each other after their addresses change, and no write is lost."""

from __future__ import annotations

import asyncio

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.cluster import Role
from blixard.model.replicated.members import MemberRole
from tests.conftest import Daemons
from tests.daemon.cluster.test_cluster import blixard, free_address, host, join, voters
from tests.support.programs.daemon import DaemonProcess
from tests.support.waiting import is_unavailable, until

pytestmark = pytest.mark.slow


def change_address(daemon: DaemonProcess, host: str) -> str:
    """Give the daemon a new address for its next start."""
    port = free_address().rpartition(":")[2]
    daemon.settings["cluster.bind_address"] = f"{host}:{port}"
    return f"{host}:{port}"


async def wait_for_address(hosts: list[DaemonProcess], name: str, address: str) -> None:
    """Wait until every node lists the member at the address."""
    for daemon in hosts:

        async def has_address(endpoint: str = daemon.endpoint) -> bool:
            async with AsyncClient(endpoint) as client:
                members = {member.name: member for member in (await client.members()).members}
                return members[name].address == address

        await until(has_address, ignore=is_unavailable)


async def test_each_of_two_voters_is_found_at_its_new_address(daemons: Daemons) -> None:
    """The voters change address in turn, so every quorum needs a voter at a new address."""
    hosts = await asyncio.to_thread(voters, daemons, 2)
    for round_number, new in enumerate(("127.0.0.2", "[::1]")):
        for moving in hosts:
            assert await asyncio.to_thread(moving.stop) == 0
            address = change_address(moving, new)
            await asyncio.to_thread(moving.start)
            await wait_for_address(hosts, moving.name, address)
            for daemon in hosts:
                async with AsyncClient(daemon.endpoint) as client:
                    name = f"{moving.name}-{round_number}-at-{daemon.name}"
                    await client.create_token(name, Role.VIEWER)
    async with AsyncClient(hosts[0].endpoint) as client:
        assert len(await client.tokens()) == 8


@pytest.mark.long
async def test_cluster_locate_reconnects_nodes_that_all_changed_address(daemons: Daemons) -> None:
    """All addresses change while the nodes are off, so one node must be given the new ones."""
    hosts = await asyncio.to_thread(voters, daemons, 3)
    async with AsyncClient(hosts[0].endpoint) as client:
        await client.create_token("before", Role.VIEWER)
    for daemon in hosts:
        assert await asyncio.to_thread(daemon.stop) == 0
    new = {
        daemon.name: change_address(daemon, f"127.0.0.{at}") for at, daemon in enumerate(hosts, 2)
    }
    await asyncio.gather(*(asyncio.to_thread(daemon.start) for daemon in hosts))
    first, *others = hosts
    async with AsyncClient(first.endpoint) as client:
        assert (await client.members()).leader == ""

    results = await asyncio.to_thread(
        blixard, first, "cluster", "locate", *(f"{item.name}={new[item.name]}" for item in others)
    )
    assert [item["error"] for item in results] == ["", ""]
    for daemon in hosts:
        await wait_for_address(hosts, daemon.name, new[daemon.name])
    async with AsyncClient(others[0].endpoint) as client:
        await client.create_token("after", Role.VIEWER)
        assert {token.name for token in await client.tokens()} == {"before", "after"}


@pytest.mark.long
async def test_running_daemon_advertises_its_new_address(daemons: Daemons) -> None:
    """A node advertises the local address of its route to a peer, and that peer moves to IPv6."""
    port = free_address().rpartition(":")[2]
    staying = daemons(name="n1", settings={"cluster.bind_address": f"[::]:{port}"})
    await asyncio.to_thread(staying.start)
    moving = await asyncio.to_thread(host, daemons, "n2")
    await join(staying, moving, MemberRole.LEARNER)
    await wait_for_address([moving], "n1", f"127.0.0.1:{port}")

    assert await asyncio.to_thread(moving.stop) == 0
    address = change_address(moving, "[::1]")
    await asyncio.to_thread(moving.start)
    await wait_for_address([staying, moving], "n2", address)
    await wait_for_address([staying, moving], "n1", f"[::1]:{port}")
