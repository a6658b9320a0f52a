"""Two hosts and a stranger, with a guest's sockets at the target."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest

from blixard.model.member import MemberRecord
from tests.support.migration.tunnels import NAMES, Guest, TunnelHost
from tests.support.unix import short_directory


@pytest.fixture
async def hosts() -> AsyncIterator[list[TunnelHost]]:
    """Nodes n1, n2 and n3."""
    with short_directory() as root:
        members: dict[str, MemberRecord] = {}
        made = [TunnelHost(root, number, members) for number in (1, 2, 3)]
        yield made
        await asyncio.gather(*(host.tunnels.close() for host in made))


@pytest.fixture
async def guest(hosts: list[TunnelHost]) -> AsyncIterator[Guest]:
    """At n2, on all three."""
    guest = Guest(hosts[1])
    await guest.listen(*NAMES)
    yield guest
    await guest.close()
