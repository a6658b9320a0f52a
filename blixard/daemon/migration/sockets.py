"""Manages the Unix sockets of a migration on this host."""

from __future__ import annotations

import asyncio
import errno
import socket
from contextlib import suppress
from pathlib import Path

from blixard.dataplane.tunnel.subjects import STREAMS
from blixard.hypervisor.contract.migration import MigrationSockets
from blixard.images.blobs.layout import make_traversable
from blixard.model.errors import BlixardError, Code

CONNECT_TIMEOUT_SECONDS = 10.0
"""Time allowed for the incoming guest's QEMU to start listening."""
_POLL_SECONDS = 0.02
_RETRY_ERRNOS = (errno.ENOENT, errno.ECONNREFUSED, errno.EAGAIN)
"""Errors to retry: the socket is missing, has no listener, or has a full backlog."""
_BACKLOG = 8


def listen(sockets: MigrationSockets) -> list[socket.socket]:
    """Listen on the sockets, in the order of `blixard.dataplane.tunnel.subjects.STREAMS`.

    Only root has permission on the socket files. The directory must nevertheless be traversable by
    QEMU's user, because QEMU receives an unconnected socket from root and makes the connect call
    itself.

    :raises OSError: if a socket cannot be created.
    """
    listening: list[socket.socket] = []
    try:
        for path in _paths(sockets):
            make_traversable(path.parent)
            path.unlink(missing_ok=True)  # left by an interrupted attempt
            listener = socket.socket(socket.AF_UNIX)
            listening.append(listener)
            listener.bind(str(path))
            path.chmod(0o600)
        for listener in listening:
            listener.listen(_BACKLOG)
    except BaseException:
        for listener in listening:
            listener.close()
        remove(sockets)
        raise
    return listening


def remove(sockets: MigrationSockets) -> None:
    """Remove the sockets, and their directory if it is then empty."""
    for path in _paths(sockets):
        with suppress(OSError):
            path.unlink(missing_ok=True)
    for directory in {path.parent for path in _paths(sockets)}:
        with suppress(OSError):
            directory.rmdir()


async def connect(path: str) -> socket.socket:
    """Connect to a socket, retrying while its listener starts.

    :raises BlixardError: UNAVAILABLE if nothing listens in time.
    """
    loop = asyncio.get_running_loop()
    deadline = loop.time() + CONNECT_TIMEOUT_SECONDS
    while True:
        connection = socket.socket(socket.AF_UNIX)
        connection.setblocking(False)
        try:
            connection.connect(path)
        except OSError as error:
            connection.close()
            if error.errno not in _RETRY_ERRNOS or loop.time() >= deadline:
                raise BlixardError(
                    Code.UNAVAILABLE, f"cannot connect to {path}: {error.strerror}"
                ) from error
            await asyncio.sleep(_POLL_SECONDS)
        else:
            connection.setblocking(True)  # the process that is given the socket keeps this mode
            return connection


def _paths(sockets: MigrationSockets) -> tuple[Path, ...]:
    return tuple(Path(getattr(sockets, stream)) for stream in STREAMS)
