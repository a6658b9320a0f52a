"""Keeps an agent node connected to one Raft member, and switches to another member on failure.

An agent node copies the log without being a Raft member.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import aclosing

import structlog

from blixard.aiokit.pacing import current_pacer
from blixard.consensus.agent.updates import Update, UpdateAssembler
from blixard.consensus.core.messages import NO_NODE, ConfState
from blixard.consensus.raft.ports import Network
from blixard.model.errors import BlixardError, Code

LIVENESS_TIMEOUT_SECONDS = 5.0
"""How long an agent keeps following a member that is silent or has no leader.

This time is several times the interval of the member's heartbeats to the agent.
"""
BACKOFF_MIN_SECONDS = 0.1
BACKOFF_MAX_SECONDS = 2.0

_log = structlog.get_logger(__name__)


def candidate_order(
    configuration: ConfState, leader: int, previous: int, random: Callable[[int], int]
) -> list[int]:
    """Return the members in the order in which to try them.

    Voters other than the leader come first. Next is the leader, which is already busy, and then the
    learners, which may be partitioned without noticing. The member that just failed (``previous``)
    comes last, because it has probably not recovered yet.
    """
    members = (*configuration.voters, *configuration.learners)
    sort_keys = {
        member: (
            member == previous,
            member in configuration.learners,
            member == leader,
            random(2**32),
        )
        for member in members
    }
    return sorted(members, key=sort_keys.__getitem__)


class MemberFollower:
    """An agent's connection to the members. `member` is the followed member's ID, or 0.

    :param applied_index: returns the agent's applied index.
    :param candidates: given the member that failed last, returns the members to try, best first.
    :param on_update: called with each update, in order.
    :param on_member_change: called when `member` changes.
    """

    def __init__(
        self,
        network: Network,
        *,
        applied_index: Callable[[], int],
        candidates: Callable[[int], list[int]],
        on_update: Callable[[Update], Awaitable[None]],
        on_member_change: Callable[[], None],
    ) -> None:
        self._network = network
        self._applied_index = applied_index
        self._candidates = candidates
        self._on_update = on_update
        self._on_member_change = on_member_change
        self._previous = NO_NODE
        self.member = NO_NODE
        self.follow_error = "this agent has not reached a member of the cluster yet"
        """The reason why no member is being followed; '' while a member is followed."""

    async def run(self) -> None:
        """Follow members until cancelled."""
        pause = BACKOFF_MIN_SECONDS
        while True:
            if await self._try_members():
                pause = BACKOFF_MIN_SECONDS
            await asyncio.sleep(pause)
            pause = min(2 * pause, BACKOFF_MAX_SECONDS)

    async def _try_members(self) -> bool:
        """Try the members in turn, and follow the first that responds until its stream ends.

        Returns True if a member was followed, and False if no member could be reached.
        """
        reason = "no members are known, so this host must join again"
        for member in self._candidates(self._previous):
            try:
                await self._follow(member)
            except BlixardError as error:
                self._previous, reason = member, error.message
            if self.member != NO_NODE:
                _log.warning("lost_member", member=member, reason=reason)
                self.member = NO_NODE
                self._on_member_change()
                return True
        if reason not in self.follow_error:
            _log.warning("no_member_reached", reason=reason)
        self.follow_error = f"this node is not receiving updates from the cluster: {reason}"
        return False

    async def _follow(self, member: int) -> None:
        """Process a member's updates until the stream fails.

        :raises BlixardError: with the reason for the failure.
        """
        assembler, now = UpdateAssembler(), asyncio.get_running_loop().time
        leader_seen_at = now()
        async with aclosing(self._network.follow(member, self._applied_index())) as frames:
            while True:
                try:
                    async with asyncio.timeout(LIVENESS_TIMEOUT_SECONDS):
                        update = assembler.add(await anext(frames))
                except (TimeoutError, StopAsyncIteration):
                    raise _member_lost_error(f"member {member} stopped responding") from None
                current_pacer().give_way()
                if update is None:
                    continue
                if self.member != member:
                    self.member, self.follow_error = member, ""
                    _log.info("follows_member", member=member, after=self._applied_index())
                    self._on_member_change()
                await self._on_update(update)
                if update.leader != NO_NODE:
                    leader_seen_at = now()
                elif now() - leader_seen_at > LIVENESS_TIMEOUT_SECONDS:
                    raise _member_lost_error(f"member {member} has no leader")


def _member_lost_error(reason: str) -> BlixardError:
    return BlixardError(Code.UNAVAILABLE, reason, retry_after=BACKOFF_MIN_SECONDS)
