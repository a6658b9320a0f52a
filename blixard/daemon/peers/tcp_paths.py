"""Finds the members that answer this node over QUIC but not over TCP.

Live migration and disk replication need TCP, so the result is recorded in this node's member
record.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Collection

from blixard.model.transport import TransportKind
from blixard.transport.strategy.links import NodeLinks

ROUND_SECONDS = 1.0
RECHECK_SECONDS = 30.0
CONFIRM_SECONDS = 3.0
"""How long TCP must keep failing, while QUIC works, before a member is recorded as unreachable.

A member's restart can also make TCP fail briefly. The delay keeps that failure from being recorded.
"""


async def watch_tcp_paths(
    unreachable: set[int],
    members: Callable[[], Collection[int]],
    links_to: Callable[[int], NodeLinks],
    close_failed: Callable[[int], None],
) -> AsyncIterator[None]:
    """Keep `unreachable` up to date, and yield after each change.

    :param members: returns the members to check.
    :param close_failed: stops gRPC's own attempts to reconnect to a member.
    """
    now = asyncio.get_running_loop().time
    failing_since: dict[int, float] = {}
    due_at: dict[int, float] = {}

    async def check(member: int) -> None:
        if member not in members():
            return
        links, started_at = links_to(member), now()
        tcp, quic = links[TransportKind.GRPC], links[TransportKind.IROH]
        if tcp.connected or await tcp.probe():
            unreachable.discard(member)
            failing_since.pop(member, None)
        elif await quic.probe():
            if started_at - failing_since.setdefault(member, now()) < CONFIRM_SECONDS:
                return
            unreachable.add(member)
        else:  # the member is down, which says nothing about TCP
            failing_since.pop(member, None)
            return
        due_at[member] = now() + RECHECK_SECONDS

    before = set(unreachable)
    while True:
        current = members()
        await asyncio.gather(
            *(check(member) for member in current if now() >= due_at.get(member, 0.0))
        )
        unreachable.intersection_update(members())
        for member in members():
            links_to(member).tcp_unreachable = member in unreachable
        for member in unreachable:
            close_failed(member)
        if unreachable != before:
            before = set(unreachable)
            yield
        await asyncio.sleep(ROUND_SECONDS)
