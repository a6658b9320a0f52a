"""A source, a target and a third node, with a guest's sockets on the target."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest

from blixard.model.replicated.members import MemberRecord
from tests.support.migration.tunnels import NAMES, Guest, TunnelHost
from tests.support.unix import short_directory


@pytest.fixture
async def hosts() -> AsyncIterator[list[TunnelHost]]:
    """Nodes n1, n2 and n3."""
    with short_directory() as root:
        members: dict[str, MemberRecord] = {}
        nodes = [TunnelHost(root, number, members) for number in (1, 2, 3)]
        yield nodes
        await asyncio.gather(*(host.tunnels.close() for host in nodes))


@pytest.fixture
async def guest(hosts: list[TunnelHost]) -> AsyncIterator[Guest]:
    """A guest on n2 that listens on all three sockets."""
    guest = Guest(hosts[1])
    await guest.listen(*NAMES)
    yield guest
    await guest.close()
