"""Tickets: what a browser shows in place of a token, since it can give a WebSocket no header.

A ticket stands for a token, for one method and one VM, for half a minute. It is signed with a key
that all members have, so that it is good at whichever node a proxy chooses. Pure.
"""

from __future__ import annotations

import base64
import hmac
from collections.abc import Callable

import msgspec

from blixard.model.errors import BlixardError, Code

PREFIX = "blxt_"
SECONDS = 30
NONCE_BYTES = 12

_SIGNATURE_BYTES = 32


class Ticket(msgspec.Struct, frozen=True, array_like=True):
    """`token` is the id of a token's record, `method` a ``Service/Method``, `name` a VM's."""

    token: str
    method: str
    name: str
    until_ms: int
    nonce: bytes


class Tickets:
    """Writes tickets, and takes each of them once.

    :param sign: gives the HMAC-SHA-256 of bytes under a key for tickets alone.
    """

    def __init__(self, sign: Callable[[bytes], bytes]) -> None:
        self._sign = sign
        self._taken: dict[bytes, int] = {}

    def written(self, ticket: Ticket) -> str:
        """A ticket in the characters that the name of a WebSocket's subprotocol may have."""
        data = msgspec.msgpack.encode(ticket)
        return PREFIX + base64.urlsafe_b64encode(self._sign(data) + data).decode().rstrip("=")

    def take(self, text: str, method: str, name: str, *, now_ms: int) -> str:
        """The id of the token that a ticket stands for.

        :raises BlixardError: UNAUTHENTICATED where it is not good for this call, now.
        """
        ticket = self._read(text)
        if now_ms >= ticket.until_ms:
            raise _refused(f"the ticket has expired: one is good for {SECONDS} s")
        if (ticket.method, ticket.name) != (method, name):
            raise _refused(f"the ticket is for {ticket.method} of VM {ticket.name}")
        if ticket.nonce in self._taken:
            raise _refused("the ticket has been used: each connection needs a new one")
        while self._taken and self._taken[oldest := next(iter(self._taken))] <= now_ms:
            del self._taken[oldest]
        self._taken[ticket.nonce] = ticket.until_ms
        return ticket.token

    def _read(self, text: str) -> Ticket:
        try:
            signed = base64.urlsafe_b64decode(text.removeprefix(PREFIX) + "==")
        except ValueError:
            signed = b""
        signature, data = signed[:_SIGNATURE_BYTES], signed[_SIGNATURE_BYTES:]
        if not hmac.compare_digest(signature, self._sign(data)):
            raise _refused("the ticket is none of this cluster's")
        return msgspec.msgpack.decode(data, type=Ticket)


def _refused(why: str) -> BlixardError:
    return BlixardError(Code.UNAUTHENTICATED, why)
