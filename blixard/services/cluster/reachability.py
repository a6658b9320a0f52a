"""Probes the other nodes while there is no leader, to help tell a partition from an outage."""

from __future__ import annotations

import asyncio

from msgspec.structs import replace

from blixard.model.cluster import Member, MemberState
from blixard.model.errors import BlixardError, Code
from blixard.model.requests import HealthCheckRequest
from blixard.services.base.node_context import Core

SECONDS = 3.0
"""The probe timeout, short because the caller is diagnosing a current problem."""


async def as_heard_here(core: Core, members: tuple[Member, ...]) -> tuple[Member, ...]:
    """Return the members, marking each that does not respond to this node as unreachable."""

    async def asked(member: Member) -> Member:
        if member.name == core.node or await _answers(core, member.name):
            return member
        return replace(member, state=MemberState.UNREACHABLE)

    return tuple(await asyncio.gather(*map(asked, members)))


async def _answers(core: Core, node: str) -> bool:
    try:
        async with asyncio.timeout(SECONDS):
            await core.ask(node, HealthCheckRequest())
    except TimeoutError:
        return False
    except BlixardError as error:
        return error.code not in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED)
    return True
