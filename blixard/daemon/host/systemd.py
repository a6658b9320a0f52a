"""Reports the daemon's status to systemd (sd_notify(3)); does nothing without systemd."""

from __future__ import annotations

import os
import socket
from contextlib import suppress

READY = "READY=1"
READY_SECONDS = 5.0
"""Timeout for sending READY to a busy service manager."""


def notify(*lines: str) -> None:
    """Send ``READY=1``, ``STOPPING=1`` or ``STATUS=...`` to the service manager, if any.

    If the manager is busy, the message is dropped so that the daemon does not block. READY is the
    exception: this function waits to send it, because the manager kills a daemon that never reports
    READY.
    """
    address = os.environ.get("NOTIFY_SOCKET", "")
    if not address:
        return
    if address.startswith("@"):
        address = "\0" + address[1:]
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as channel, suppress(OSError):
        channel.settimeout(READY_SECONDS if READY in lines else 0.0)
        channel.connect(address)
        channel.sendall("\n".join(" ".join(line.splitlines()) for line in lines).encode())
