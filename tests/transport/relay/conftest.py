"""Fixtures for the relay tests."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from tests.support.relay.loopback import LoopbackRelay, loopback_relay


@pytest.fixture
async def relay() -> AsyncIterator[LoopbackRelay]:
    async with loopback_relay() as running:
        yield running
