"""Copies data in both directions between an SSH channel and a socket, using two threads."""

from __future__ import annotations

import socket
from contextlib import suppress
from threading import Thread

import paramiko

_BUFFER_BYTES = 65536
_DISCONNECT_ERRORS = (OSError, EOFError, paramiko.SSHException)
"""The exceptions that a channel or socket raises when its peer has disconnected."""


def near_end(channel: paramiko.Channel) -> socket.socket:
    """Return a local socket that is connected to `channel`. Closing it closes the channel."""
    caller_end, thread_end = socket.socketpair()
    reader_thread = Thread(
        target=_copy_from_channel, args=(channel, thread_end), name="ssh-in", daemon=True
    )
    reader_thread.start()
    Thread(
        target=_copy_to_channel,
        args=(channel, thread_end, reader_thread),
        name="ssh-out",
        daemon=True,
    ).start()
    return caller_end


def _copy_from_channel(channel: paramiko.Channel, sock: socket.socket) -> None:
    with suppress(*_DISCONNECT_ERRORS):
        while data := channel.recv(_BUFFER_BYTES):
            sock.sendall(data)
    with suppress(OSError):
        sock.shutdown(socket.SHUT_WR)


def _copy_to_channel(channel: paramiko.Channel, sock: socket.socket, reader_thread: Thread) -> None:
    with sock:
        with suppress(*_DISCONNECT_ERRORS):
            while data := sock.recv(_BUFFER_BYTES):
                channel.sendall(data)
            channel.close()  # the local socket was closed
        # If sending failed because the remote side has stopped reading, data from that side may
        # still be in the channel. Let the reader thread deliver that data before closing.
        reader_thread.join()
        with suppress(*_DISCONNECT_ERRORS):
            channel.close()
