"""A daemon's API behind a real sshd."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from blixard.transport.http.server import HttpServer
from tests.support.api_node import ApiNode
from tests.support.ssh.ssh_home import home, start_sshd

__all__ = ["home", "start_sshd"]


@pytest.fixture
async def remote_socket(cluster: ApiNode, tmp_path: Path) -> AsyncIterator[str]:
    """The path of a daemon's socket on the remote host."""
    server = HttpServer(cluster)
    await server.listen_unix(tmp_path / "far.sock")
    yield f"{tmp_path}/far.sock"
    await server.close(grace_seconds=0.0)
