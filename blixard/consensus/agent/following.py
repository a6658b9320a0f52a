"""Keeps an agent connected to one Raft member, and switches to another member on failure."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import aclosing

import structlog

from blixard.consensus.agent.news import Joiner, News
from blixard.consensus.core.messages import NOBODY, ConfState
from blixard.consensus.raft.ports import Network
from blixard.model.errors import BlixardError, Code

SILENCE_SECONDS = 5.0
"""An agent leaves a member that is silent or leaderless for this long (several heartbeats)."""
PAUSE_MIN_SECONDS = 0.1
PAUSE_MAX_SECONDS = 2.0

_log = structlog.get_logger(__name__)


def order(
    configuration: ConfState, leader: int, left: int, random: Callable[[int], int]
) -> list[int]:
    """Return the members in the order in which to try them.

    Followers come first. The leader is already busy, a learner may be partitioned without noticing,
    and the member that just failed (``left``) has probably not recovered yet.
    """
    members = (*configuration.voters, *configuration.learners)
    place = {
        member: (member == left, member in configuration.learners, member == leader, random(2**32))
        for member in members
    }
    return sorted(members, key=place.__getitem__)


class Following:
    """An agent's connection to the members. `member` is the followed member's ID, or 0.

    :param after: returns the agent's applied index.
    :param choose: given the member that failed last, returns the members to try, best first.
    :param take: called with each update, in order.
    :param moved: called when `member` changes.
    """

    def __init__(
        self,
        network: Network,
        *,
        after: Callable[[], int],
        choose: Callable[[int], list[int]],
        take: Callable[[News], Awaitable[None]],
        moved: Callable[[], None],
    ) -> None:
        self._network = network
        self._after = after
        self._choose = choose
        self._take = take
        self._moved = moved
        self._left = NOBODY
        self.member = NOBODY
        self.trouble = "this agent has not reached a member of the cluster yet"
        """The reason why no member is being followed; '' while a member is followed."""

    async def run(self) -> None:
        """Follow members until cancelled."""
        pause = PAUSE_MIN_SECONDS
        while True:
            if await self._round():
                pause = PAUSE_MIN_SECONDS
            await asyncio.sleep(pause)
            pause = min(2 * pause, PAUSE_MAX_SECONDS)

    async def _round(self) -> bool:
        """Try each member. Return True once an established stream ends, False if all tries fail."""
        why = "no members are known, so this host must join again"
        for member in self._choose(self._left):
            try:
                await self._follow(member)
            except BlixardError as error:
                self._left, why = member, error.message
            if self.member != NOBODY:
                _log.warning("lost_member", member=member, reason=why)
                self.member = NOBODY
                self._moved()
                return True
        if why not in self.trouble:
            _log.warning("no_member_reached", reason=why)
        self.trouble = f"this node is not receiving updates from the cluster: {why}"
        return False

    async def _follow(self, member: int) -> None:
        """Process a member's updates until the stream fails.

        :raises BlixardError: with the reason for the failure.
        """
        joiner, now = Joiner(), asyncio.get_running_loop().time
        led = now()
        async with aclosing(self._network.follow(member, self._after())) as frames:
            while True:
                try:
                    async with asyncio.timeout(SILENCE_SECONDS):
                        news = joiner.add(await anext(frames))
                except (TimeoutError, StopAsyncIteration):
                    raise _gone(f"member {member} stopped responding") from None
                if news is None:
                    continue
                if self.member != member:
                    self.member, self.trouble = member, ""
                    _log.info("follows_member", member=member, after=self._after())
                    self._moved()
                await self._take(news)
                if news.leader != NOBODY:
                    led = now()
                elif now() - led > SILENCE_SECONDS:
                    raise _gone(f"member {member} has no leader")


def _gone(why: str) -> BlixardError:
    return BlixardError(Code.UNAVAILABLE, why, retry_after=PAUSE_MIN_SECONDS)
