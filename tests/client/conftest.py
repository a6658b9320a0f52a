"""An in-process node, and a client that is connected to it over a Unix socket."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.client.retry import RetryPolicy
from blixard.transport.http.server import HttpServer
from tests.support.api_node import ApiNode, api_node

QUICK = RetryPolicy(attempts=3, first_delay=0.001, longest_delay=0.001)


@pytest.fixture
async def cluster(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[ApiNode]:
    async with api_node(tmp_path_factory.mktemp("node")) as node:
        yield node


@pytest.fixture
async def socket(cluster: ApiNode, tmp_path: Path) -> AsyncIterator[str]:
    server = HttpServer(cluster)
    await server.listen_unix(tmp_path / "api.sock")
    yield f"unix://{tmp_path}/api.sock"
    await server.close(grace_seconds=0.0)


@pytest.fixture
async def client(socket: str) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(socket, retry=QUICK) as client:
        yield client
