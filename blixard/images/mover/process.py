"""Defines the mover as a kind of sidecar."""

from __future__ import annotations

import socket

from blixard.images.mover import messages as m
from blixard.sidecar import process
from blixard.sidecar.process import Kind, Sidecar

MOVER = Kind("blixard.images.mover", "the process that moves images", m.to_daemon)
MoverProcess = Sidecar[m.ToDaemon]


async def start(begin: m.Begin, listening: socket.socket | None) -> MoverProcess:
    """Start a mover; see `blixard.sidecar.process.start`."""
    return await process.start(MOVER, begin, listening)
