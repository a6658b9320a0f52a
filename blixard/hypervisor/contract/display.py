"""Defines access to a guest's display as a stream of RFB, the VNC protocol (RFC 6143)."""

from __future__ import annotations

from typing import Protocol


class DisplayStream(Protocol):
    """An open connection to a guest's display. Bytes are neither interpreted nor dropped.

    Reads and writes may run concurrently. The caller closes the stream. Several streams may be open
    at once; the VNC server decides how viewers share the display.
    """

    async def read(self) -> bytes:
        """Return the next bytes; b'' once the guest is off or the VNC server has disconnected.

        A slow reader delays the display but not the guest.
        """

    async def write(self, data: bytes) -> None:
        """Send bytes. Return when the stream can accept more.

        Raises FAILED_PRECONDITION if the connection has ended.
        """

    async def close(self) -> None:
        """Disconnect, and end :meth:`read`. Idempotent."""


class DisplayBackend(Protocol):
    """The part of a backend that opens displays."""

    async def display(self, uuid: str) -> DisplayStream:
        """Connect to the display of an active domain. The server sends the first message.

        Raises FAILED_PRECONDITION if the domain is off or was started without a display.
        """
