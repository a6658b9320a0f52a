"""The daemon does not trust a sidecar's messages."""

from __future__ import annotations

import asyncio
import signal
import socket

from blixard.dataplane.sidecar.process import Sidecar
from blixard.images.mover.process import MOVER


async def test_sidecar_that_sends_an_invalid_message_is_killed() -> None:
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    ours.setblocking(False)
    process = Sidecar(MOVER, ours, await asyncio.create_subprocess_exec("sleep", "60"))
    with theirs:
        theirs.send(b"nonsense")
        assert await process.receive() is None
    assert await process.wait_exit() == -signal.SIGKILL
