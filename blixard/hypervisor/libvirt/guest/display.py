"""Connects to a guest's display through a socket pair.

libvirt passes one end of the pair to QEMU and the other end to this process.
"""

from __future__ import annotations

import asyncio
import os
import socket
import threading
from typing import Any

from blixard.hypervisor.libvirt.domain.lookup import require_managed
from blixard.hypervisor.libvirt.xml.domain import read_definition
from blixard.model.errors import BlixardError, Code

READ_BYTES = 64 * 1024


class DescriptorHandoff:
    """Passes a file descriptor from a libvirt thread to a caller that may have been cancelled."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._abandoned = False
        self._descriptor: int | None = None

    def put(self, descriptor: int) -> None:
        """Store the file descriptor, or close it if `abandon` has been called."""
        with self._lock:
            if self._abandoned:
                os.close(descriptor)
            else:
                self._descriptor = descriptor

    def take(self) -> int:
        """Return the file descriptor, which the caller then owns."""
        with self._lock:
            descriptor, self._descriptor = self._descriptor, None
        assert descriptor is not None, "no descriptor was stored"
        return descriptor

    def abandon(self) -> None:
        """Close the file descriptor unless it was taken. A later `put` closes its argument."""
        with self._lock:
            self._abandoned = True
            descriptor, self._descriptor = self._descriptor, None
        if descriptor is not None:
            os.close(descriptor)


def open_display(connect: Any, /, *, uuid: str, owner: str, handoff: DescriptorHandoff) -> None:
    """Open a VNC connection. Raises FAILED_PRECONDITION if the guest is off or has no display."""
    domain = require_managed(connect, uuid, owner)
    if not domain.isActive():
        raise BlixardError(
            Code.FAILED_PRECONDITION, f"domain {uuid} is not running, so it has no display"
        )
    live = read_definition(domain.XMLDesc())
    if live is None or not live.has_display:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"domain {uuid} was started without a display",
            field="graphics",
        )
    handoff.put(domain.openGraphicsFD(0, 0))


class LibvirtDisplay:
    """A DisplayStream over a connected socket."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    @classmethod
    async def from_descriptor(cls, descriptor: int) -> LibvirtDisplay:
        """Create a stream that takes ownership of a socket's file descriptor."""
        try:
            sock = socket.socket(fileno=descriptor)
        except OSError:
            os.close(descriptor)
            raise
        try:
            sock.setblocking(False)
            return cls(*await asyncio.open_unix_connection(sock=sock, limit=READ_BYTES))
        except BaseException:
            sock.close()
            raise

    async def read(self) -> bytes:
        try:
            return await self._reader.read(READ_BYTES)
        except ConnectionError:
            return b""  # QEMU was killed

    async def write(self, data: bytes) -> None:
        if self._writer.is_closing():
            raise _closed_error()
        self._writer.write(data)
        try:
            await self._writer.drain()
        except ConnectionError as error:
            raise _closed_error() from error

    async def close(self) -> None:
        self._writer.close()
        self._reader.feed_eof()
        try:
            await self._writer.wait_closed()
        except ConnectionError:
            return  # QEMU disconnected first


def _closed_error() -> BlixardError:
    return BlixardError(Code.FAILED_PRECONDITION, "the connection to the display is closed")
