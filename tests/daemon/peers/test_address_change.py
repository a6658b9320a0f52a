"""Real daemons whose addresses change: the others find them, and no change is lost."""

from __future__ import annotations

import asyncio

import pytest

from blixard.client.aio import AsyncClient
from blixard.model.cluster import Role
from blixard.model.member import MemberRole
from tests.conftest import Daemons
from tests.daemon.cluster.test_cluster import blixard, free_address, host, join, until
from tests.support.programs.daemon import DaemonProcess

pytestmark = pytest.mark.slow  # whole clusters


async def cluster(daemons: Daemons, size: int) -> list[DaemonProcess]:
    hosts = [await asyncio.to_thread(host, daemons, f"n{number}") for number in range(1, size + 1)]
    for joining in hosts[1:]:
        await join(hosts[0], joining, MemberRole.VOTER)

    async def all_vote() -> bool:
        async with AsyncClient(hosts[0].endpoint) as client:
            return [one.votes for one in (await client.members()).members] == [True] * size

    await until(all_vote)
    return hosts


def renumber(daemon: DaemonProcess, host: str) -> str:
    """The host has another address when its daemon starts next."""
    port = free_address().rpartition(":")[2]
    daemon.settings["cluster.bind_address"] = f"{host}:{port}"
    return f"{host}:{port}"


async def listed(hosts: list[DaemonProcess], name: str, address: str) -> None:
    """Wait until every node's table has a member there."""
    for daemon in hosts:

        async def there(endpoint: str = daemon.endpoint) -> bool:
            async with AsyncClient(endpoint) as client:
                members = {one.name: one for one in (await client.members()).members}
                return members[name].address == address

        await until(there)


async def test_each_of_two_voters_is_found_at_its_new_address(daemons: Daemons) -> None:
    """One after the other, to IPv6 and back: half of the votes is always at a strange place."""
    hosts = await cluster(daemons, 2)
    for turn, new in enumerate(("127.0.0.2", "[::1]")):
        for moving in hosts:
            assert await asyncio.to_thread(moving.stop) == 0
            address = renumber(moving, new)
            await asyncio.to_thread(moving.start)
            await listed(hosts, moving.name, address)
            for daemon in hosts:
                async with AsyncClient(daemon.endpoint) as client:
                    name = f"{moving.name}-{turn}-at-{daemon.name}"
                    await client.create_token(name, Role.VIEWER)
    async with AsyncClient(hosts[0].endpoint) as client:
        assert len(await client.tokens()) == 8


async def test_hosts_that_all_have_other_addresses_are_told_once(daemons: Daemons) -> None:
    """While they were off: nobody finds anybody, until one node is told of the others."""
    hosts = await cluster(daemons, 3)
    async with AsyncClient(hosts[0].endpoint) as client:
        await client.create_token("before", Role.VIEWER)
    for daemon in hosts:
        assert await asyncio.to_thread(daemon.stop) == 0
    new = {daemon.name: renumber(daemon, f"127.0.0.{at}") for at, daemon in enumerate(hosts, 2)}
    await asyncio.gather(*(asyncio.to_thread(daemon.start) for daemon in hosts))
    first, *others = hosts
    async with AsyncClient(first.endpoint) as client:
        assert (await client.members()).leader == ""

    told = await asyncio.to_thread(
        blixard, first, "cluster", "locate", *(f"{one.name}={new[one.name]}" for one in others)
    )
    assert [one["error"] for one in told] == ["", ""]
    for daemon in hosts:
        await listed(hosts, daemon.name, new[daemon.name])
    async with AsyncClient(others[0].endpoint) as client:
        await client.create_token("after", Role.VIEWER)
        assert {token.name for token in await client.tokens()} == {"before", "after"}


async def test_a_daemon_that_runs_on_tells_of_its_hosts_new_address(daemons: Daemons) -> None:
    """Its own address is the one from which it reaches another member: that one moves to IPv6."""
    port = free_address().rpartition(":")[2]
    staying = daemons(name="n1", settings={"cluster.bind_address": f"[::]:{port}"})
    await asyncio.to_thread(staying.start)
    moving = await asyncio.to_thread(host, daemons, "n2")
    await join(staying, moving, MemberRole.LEARNER)
    await listed([moving], "n1", f"127.0.0.1:{port}")

    assert await asyncio.to_thread(moving.stop) == 0
    address = renumber(moving, "[::1]")
    await asyncio.to_thread(moving.start)
    await listed([staying, moving], "n2", address)
    await listed([staying, moving], "n1", f"[::1]:{port}")
