"""Real daemons, one of which has another time of day: the others go on, and all say whose it is."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.client.retry import NEVER
from blixard.model.cluster import Member, Role
from blixard.model.errors import BlixardError, Code
from blixard.model.member import MemberRole
from tests.conftest import Daemons
from tests.daemon.cluster.test_cluster import free_address, join, until
from tests.daemon.cluster.test_members import leader
from tests.support.clocks.wall_clock import WallClock
from tests.support.programs.daemon import DaemonProcess

pytestmark = pytest.mark.slow  # whole clusters

SIX_HOURS = 6 * 3600


class Host:
    """A daemon, and the clock of its host."""

    def __init__(self, daemons: Daemons, name: str) -> None:
        self.name = name
        self.clock = WallClock(Path(daemons.root, f"{name}.clock"))
        self.daemon: DaemonProcess = daemons(
            name=name,
            settings={"cluster.bind_address": free_address()},
            prelude=self.clock.prelude,
        )

    def client(self) -> AsyncClient:
        return AsyncClient(self.daemon.endpoint, retry=NEVER)

    async def member(self, name: str) -> Member:
        """A member, as this host's node says."""
        async with self.client() as client:
            (found,) = [one for one in (await client.members()).members if one.name == name]
        return found


async def cluster(daemons: Daemons, size: int) -> dict[str, Host]:
    hosts = [Host(daemons, f"n{number}") for number in range(1, size + 1)]
    await asyncio.gather(*(asyncio.to_thread(host.daemon.start) for host in hosts))
    for host in hosts[1:]:
        await join(hosts[0].daemon, host.daemon, MemberRole.VOTER)

    async def all_vote() -> bool:
        async with hosts[0].client() as client:
            return [one.votes for one in (await client.members()).members] == [True] * size

    await until(all_vote)
    return {host.name: host for host in hosts}


async def test_a_leader_with_a_wrong_clock_gives_way_and_says_why(daemons: Daemons) -> None:
    hosts = await cluster(daemons, 3)
    wrong = hosts.pop(await leader(hosts["n1"].daemon))
    wrong.clock.set(SIX_HOURS)

    # Others' changes wait for the next leader, and none is refused.
    async with next(iter(hosts.values())).client() as client:
        for number in range(20):
            await client.create_token(f"meanwhile-{number}", Role.VIEWER)

    async def gave_way() -> bool:
        seen = await next(iter(hosts.values())).member(wrong.name)
        return not seen.leads and seen.clock is not None and seen.clock.wrong

    await until(gave_way)
    async with wrong.client() as client:
        with pytest.raises(BlixardError, match=f"clock of {wrong.name} is 6 h ahead") as caught:
            await client.create_token("refused", Role.VIEWER)
        assert caught.value.code is Code.UNAVAILABLE
        health = await client.health()
        assert (health.healthy, "set it right there" in health.message) == (False, True)
        assert len(await client.tokens()) == 20, "it still answers what it is asked"

    wrong.clock.set(0)

    async def right_again() -> bool:
        async with wrong.client() as client:
            return (await client.health()).healthy

    await until(right_again)
    async with wrong.client() as client:
        await client.create_token("taken", Role.VIEWER)


async def test_of_two_both_take_changes_and_show_the_difference(daemons: Daemons) -> None:
    hosts = await cluster(daemons, 2)
    for wrong in hosts.values():  # the one that leads, and the other one
        wrong.clock.set(SIX_HOURS)

        async def is_seen_by(host: Host) -> bool:
            clocks = [(await host.member(name)).clock for name in hosts]
            known = [clock.ahead_ms for clock in clocks if clock is not None]
            return len(known) == 2 and abs(known[0] - known[1]) > 0.9 * SIX_HOURS * 1000

        # By both: who last heard the other's wrong time, and now has it too, takes it for agreed.
        for host in hosts.values():
            await until(partial(is_seen_by, host))
        for name, host in hosts.items():
            async with host.client() as client:
                await client.create_token(f"{wrong.name}-wrong-at-{name}", Role.VIEWER)
        wrong.clock.set(0)
        for name, host in hosts.items():
            async with host.client() as client:
                await client.create_token(f"{wrong.name}-right-at-{name}", Role.VIEWER)
