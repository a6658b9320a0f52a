"""Three nodes without daemons, and an image."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.support.images.movers import MoverHost


@pytest.fixture
async def hosts(tmp_path: Path) -> AsyncIterator[list[MoverHost]]:
    """Nodes n1, n2 and n3."""
    known: dict[str, MoverHost] = {}
    created = [MoverHost(tmp_path, number, known) for number in (1, 2, 3)]
    for host in created:
        await host.store.open()
    yield created
    await asyncio.gather(*(host.mover.close() for host in created))


@pytest.fixture
def content() -> bytes:
    """An image of 24 MiB with a hole."""
    return os.urandom(12 << 20) + bytes(8 << 20) + os.urandom(4 << 20)
