"""A paced request gets the certificate of a listener that closes each connection at once."""

from __future__ import annotations

import asyncio
import hashlib
import socket
from collections.abc import Callable

import pytest
import uvloop

from blixard.aiokit import pacing
from blixard.daemon.joining.connectivity import ensure_peer_listener
from blixard.transport.peer_certificates import fetch_certificates


@pytest.mark.parametrize(
    "new_loop", [asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"]
)
def test_connection_ends_while_the_request_is_paused(
    new_loop: Callable[[], asyncio.AbstractEventLoop], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pacing, "SLICE_SECONDS", 1e-9)  # A pause follows every step.
    monkeypatch.setattr(pacing, "_QUIET_ITERATIONS", 200)
    with socket.create_server(("127.0.0.1", 0)) as unused:
        host, port = unused.getsockname()

    async def fetch() -> None:
        async with ensure_peer_listener(f"{host}:{port}") as sha256:
            chain, _ = await pacing.paced(fetch_certificates(host, port))
        assert hashlib.sha256(chain[0]).hexdigest() == sha256

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(fetch())
