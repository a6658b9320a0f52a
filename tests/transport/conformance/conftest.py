"""Fixtures: every test of this directory runs once for each row of WIRES."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from blixard.transport.limits import Limits
from tests.support.unix import short_directory
from tests.transport.conformance.transports import WIRES, Opened, Setting

MAX_REQUEST_BYTES = 1024 * 1024


@pytest.fixture(autouse=True)
def patience(monkeypatch: pytest.MonkeyPatch) -> None:
    """200 handshakes at once take a busy machine longer than a caller would wait."""
    monkeypatch.setattr("blixard.transport.http.client._CONNECT_SECONDS", 120.0)


@pytest.fixture
def folder() -> Iterator[Path]:
    with short_directory() as path:
        yield path


@pytest.fixture
def setting(folder: Path) -> Setting:
    return Setting(folder, limits=Limits(max_request_bytes=MAX_REQUEST_BYTES))


@pytest.fixture(params=WIRES)
async def wire(request: pytest.FixtureRequest, setting: Setting) -> AsyncIterator[Opened]:
    async with WIRES[request.param](setting) as opened:
        yield opened
        for endpoint in (opened.endpoint, opened.absent):
            if endpoint is not None:
                await endpoint.close()
