"""Reports the daemon's status to systemd (sd_notify(3)); does nothing without systemd."""

from __future__ import annotations

import os
import socket
from collections.abc import Sequence
from contextlib import suppress

READY = "READY=1"
READY_SECONDS = 5.0
"""Timeout for sending READY to a busy service manager."""
_FIRST_DESCRIPTOR = 3


def notify(*lines: str, descriptors: Sequence[int] = ()) -> None:
    """Send ``READY=1``, ``STOPPING=1`` or ``STATUS=...`` to the service manager, if any.

    If the manager is busy, the message is dropped so that the daemon does not block. There are two
    exceptions, for which this function waits: a message with `descriptors`, and READY. The manager
    kills a daemon that never reports READY.
    """
    address = os.environ.get("NOTIFY_SOCKET", "")
    if not address:
        return
    if address.startswith("@"):
        address = "\0" + address[1:]
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as channel, suppress(OSError):
        channel.settimeout(READY_SECONDS if READY in lines or descriptors else 0.0)
        channel.connect(address)
        message = "\n".join(" ".join(line.splitlines()) for line in lines).encode()
        if descriptors:
            socket.send_fds(channel, [message], descriptors)
        else:
            channel.sendall(message)


class SystemdDescriptorStore:
    """Keeps one file descriptor open across service restarts, in systemd's descriptor store."""

    def __init__(self, name: str) -> None:
        self._name = name

    def inherited(self) -> int | None:
        """Return the stored descriptor, if systemd has passed it. See sd_listen_fds(3)."""
        names = os.environ.get("LISTEN_FDNAMES", "").split(":")
        if os.environ.get("LISTEN_PID") != str(os.getpid()) or self._name not in names:
            return None
        return _FIRST_DESCRIPTOR + names.index(self._name)

    def store(self, descriptor: int) -> None:
        """Give systemd a duplicate of the descriptor."""
        notify("FDSTORE=1", f"FDNAME={self._name}", "FDPOLL=0", descriptors=[descriptor])

    def remove(self) -> None:
        """Make systemd close its duplicate."""
        notify("FDSTOREREMOVE=1", f"FDNAME={self._name}")
