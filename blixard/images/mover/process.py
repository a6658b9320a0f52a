"""Starts the mover, the helper process (sidecar) of blixardd that transfers images."""

from __future__ import annotations

import socket

from blixard.dataplane.sidecar import process
from blixard.dataplane.sidecar.process import Sidecar, SidecarKind
from blixard.images.mover import messages as m

MOVER = SidecarKind("blixard.images.mover", "the image transfer process", m.daemon_decoder)
MoverProcess = Sidecar[m.ToDaemon]


async def start(begin: m.Begin, listening: socket.socket | None) -> MoverProcess:
    """Start a mover; see `blixard.dataplane.sidecar.process.start`."""
    return await process.start(MOVER, begin, listening)
