"""Finds the members that joined the cluster while this node was down.

A node learns of new members from the Raft log, and accepts that log only from a member. If the
leader is new, the node therefore needs another source. A certificate is not sufficient, because a
host keeps its certificate after its removal. The node asks the members that it already trusts.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable

from blixard.model.base import Value
from blixard.model.cluster import Member
from blixard.model.errors import BlixardError
from blixard.model.requests import ListMembersReply, ListMembersRequest

ASK_INTERVAL_SECONDS = 2.0


class MissedMembers:
    """The members that other members have listed, and that this node's state may lack."""

    def __init__(self) -> None:
        self._listed: dict[int, Member] = {}
        self._has_unknown_caller = asyncio.Event()

    def confirm(self, name: str, member_id: int) -> bool:
        """Return whether a member has listed the caller. If not, `run` asks the members again."""
        member = self._listed.get(member_id)
        if member is not None and member.name == name:
            return True
        self._has_unknown_caller.set()
        return False

    def address_of(self, member_id: int) -> str:
        """Return the address of a listed member, or an empty string."""
        member = self._listed.get(member_id)
        return "" if member is None else member.address

    def standby_addresses_of(self, member_id: int) -> tuple[str, ...]:
        """Return the standby addresses of a listed member."""
        member = self._listed.get(member_id)
        return () if member is None else member.standby_addresses

    async def run(
        self,
        members_to_ask: Callable[[], Iterable[str]],
        call_peer: Callable[[str, Value], Awaitable[Value]],
    ) -> None:
        """Request the list of members after each refusal of an unknown caller."""

        async def ask(name: str) -> None:
            try:
                reply = await call_peer(name, ListMembersRequest())
            except BlixardError:
                return  # The refused caller tries again, which repeats the request.
            assert isinstance(reply, ListMembersReply)
            self._listed.update({member.id: member for member in reply.members})

        while True:
            await self._has_unknown_caller.wait()
            self._has_unknown_caller.clear()
            await asyncio.gather(*map(ask, members_to_ask()))
            await asyncio.sleep(ASK_INTERVAL_SECONDS)
