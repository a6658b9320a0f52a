"""Copies data in both directions between an SSH channel and a socket, using two threads."""

from __future__ import annotations

import socket
from contextlib import suppress
from threading import Thread

import paramiko

_BYTES = 65536
_GONE = (OSError, EOFError, paramiko.SSHException)
"""The exceptions that a channel or socket raises when its peer has disconnected."""


def near_end(channel: paramiko.Channel) -> socket.socket:
    """Return a local socket that is connected to `channel`. Closing it closes the channel."""
    near, far = socket.socketpair()
    inward = Thread(target=_inward, args=(channel, far), name="ssh-in", daemon=True)
    inward.start()
    Thread(target=_outward, args=(channel, far, inward), name="ssh-out", daemon=True).start()
    return near


def _inward(channel: paramiko.Channel, far: socket.socket) -> None:
    with suppress(*_GONE):
        while data := channel.recv(_BYTES):
            far.sendall(data)
    with suppress(OSError):
        far.shutdown(socket.SHUT_WR)


def _outward(channel: paramiko.Channel, far: socket.socket, inward: Thread) -> None:
    with far:
        with suppress(*_GONE):
            while data := far.recv(_BYTES):
                channel.sendall(data)
            channel.close()  # the local socket was closed
        inward.join()  # deliver the remaining data even if the remote side has stopped reading
        with suppress(*_GONE):
            channel.close()
