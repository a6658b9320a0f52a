"""Defines the control messages common to all sidecars (helper processes of blixardd).

Each message is one packet on a Unix socket.
"""

from __future__ import annotations

import socket
from collections.abc import Callable
from typing import TypeVar

import msgspec

T = TypeVar("T")

MESSAGE_BYTES = 1 << 20
FILES_MAX = 4


class Message(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """Base class of the messages in both directions."""


class Answer(Message, frozen=True):
    """A sidecar's reply to the request that has the same `call` number."""

    call: int


class Idle(Message, frozen=True):
    """Reports that the sidecar has had no work for some time."""


encode = msgspec.msgpack.Encoder().encode


def receive_message(
    control: socket.socket, decode: Callable[[bytes], T]
) -> tuple[T | None, list[int]]:
    """Block until the daemon's next message; return it and the attached file descriptors.

    The message is None if the daemon has closed the socket.
    """
    try:
        data, files, _, _ = socket.recv_fds(control, MESSAGE_BYTES, FILES_MAX)
    except ConnectionError:  # the daemon closed the socket with unread messages
        return None, []
    return (decode(data) if data else None), files
