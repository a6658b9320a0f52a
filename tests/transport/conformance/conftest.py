"""Fixtures that run every test in this directory once for each entry of TRANSPORTS."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from blixard.transport.limits import Limits
from tests.support.unix import short_directory
from tests.transport.conformance.transports import TRANSPORTS, Environment, OpenTransport

MAX_REQUEST_BYTES = 1024 * 1024


@pytest.fixture(autouse=True)
def long_connect_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    """Allow for 200 concurrent handshakes, which exceed the default timeout on a busy host."""
    monkeypatch.setattr("blixard.transport.http.client._CONNECT_SECONDS", 120.0)


@pytest.fixture
def folder() -> Iterator[Path]:
    with short_directory() as path:
        yield path


@pytest.fixture
def env(folder: Path) -> Environment:
    return Environment(folder, limits=Limits(max_request_bytes=MAX_REQUEST_BYTES))


@pytest.fixture(params=TRANSPORTS)
async def transport(
    request: pytest.FixtureRequest, env: Environment
) -> AsyncIterator[OpenTransport]:
    async with TRANSPORTS[request.param](env) as opened:
        yield opened
        for endpoint in (opened.endpoint, opened.absent):
            if endpoint is not None:
                await endpoint.close()
