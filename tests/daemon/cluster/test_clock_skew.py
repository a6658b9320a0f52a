"""Real daemons with clock skew: the cluster keeps working and identifies the wrong clock."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.client.retry import NEVER
from blixard.model.cluster import Member, Role
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.members import MemberRole
from tests.conftest import Daemons
from tests.daemon.cluster.test_cluster import free_address, join
from tests.daemon.cluster.test_members import leader
from tests.support.clocks.wall_clock import WallClock
from tests.support.programs.daemon import DaemonProcess
from tests.support.waiting import is_unavailable, until

pytestmark = pytest.mark.slow

SIX_HOURS = 6 * 3600


class Host:
    """A daemon and the wall clock of its host."""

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
        """Return a member as this node sees it."""
        async with self.client() as client:
            (found,) = [
                member for member in (await client.members()).members if member.name == name
            ]
        return found


async def cluster(daemons: Daemons, size: int) -> dict[str, Host]:
    hosts = [Host(daemons, f"n{number}") for number in range(1, size + 1)]
    await asyncio.gather(*(asyncio.to_thread(host.daemon.start) for host in hosts))
    for host in hosts[1:]:
        await join(hosts[0].daemon, host.daemon, MemberRole.VOTER)

    async def all_vote() -> bool:
        async with hosts[0].client() as client:
            return [member.votes for member in (await client.members()).members] == [True] * size

    await until(all_vote, ignore=is_unavailable)
    return {host.name: host for host in hosts}


async def test_leader_with_a_wrong_clock_steps_down_and_reports_why(daemons: Daemons) -> None:
    hosts = await cluster(daemons, 3)
    skewed = hosts.pop(await leader(hosts["n1"].daemon))
    skewed.clock.set(SIX_HOURS)

    # Changes sent to other nodes wait for the next leader and are not refused.
    async with next(iter(hosts.values())).client() as client:
        for number in range(20):
            await client.create_token(f"meanwhile-{number}", Role.VIEWER)

    async def has_stepped_down() -> bool:
        seen = await next(iter(hosts.values())).member(skewed.name)
        return not seen.leads and seen.clock is not None and seen.clock.wrong

    await until(has_stepped_down, ignore=is_unavailable)
    async with skewed.client() as client:
        with pytest.raises(BlixardError, match=f"clock of {skewed.name} is 6 h ahead") as caught:
            await client.create_token("refused", Role.VIEWER)
        assert caught.value.code is Code.UNAVAILABLE
        health = await client.health()
        assert (health.healthy, "correct the clock on that host" in health.message) == (False, True)
        assert len(await client.tokens()) == 20, "the node still serves reads"

    skewed.clock.set(0)

    async def is_healthy_again() -> bool:
        async with skewed.client() as client:
            return (await client.health()).healthy

    await until(is_healthy_again, ignore=is_unavailable)
    async with skewed.client() as client:
        await client.create_token("taken", Role.VIEWER)


@pytest.mark.long
async def test_two_nodes_with_clock_skew_accept_changes_and_report_the_offset(
    daemons: Daemons,
) -> None:
    hosts = await cluster(daemons, 2)
    for skewed in hosts.values():  # the leader and the follower
        skewed.clock.set(SIX_HOURS)

        async def sees_skew(host: Host) -> bool:
            clocks = [(await host.member(name)).clock for name in hosts]
            known = [clock.ahead_ms for clock in clocks if clock is not None]
            return len(known) == 2 and abs(known[0] - known[1]) > 0.9 * SIX_HOURS * 1000

        # Wait for both nodes. A node that last saw its peer's wrong time, and now has the same
        # time, would conclude that the clocks agree.
        for host in hosts.values():
            await until(partial(sees_skew, host), ignore=is_unavailable)
        for name, host in hosts.items():
            async with host.client() as client:
                await client.create_token(f"{skewed.name}-wrong-at-{name}", Role.VIEWER)
        skewed.clock.set(0)
        for name, host in hosts.items():
            async with host.client() as client:
                await client.create_token(f"{skewed.name}-right-at-{name}", Role.VIEWER)
