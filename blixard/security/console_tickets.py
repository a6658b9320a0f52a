"""Issues and verifies console tickets, which browsers use instead of a token. Does no I/O.

A browser cannot set headers on a WebSocket. The browser therefore presents a ticket in place of its
API token. A ticket is valid for 30 seconds, for one API method and, if that method opens a console,
for one VM. Tickets are signed with a key that all nodes share, so a ticket is valid on any node
that a proxy selects.
"""

from __future__ import annotations

import base64
import hmac
from collections.abc import Callable

import msgspec

from blixard.model.errors import BlixardError, Code

PREFIX = "blxt_"
LIFETIME_SECONDS = 30
NONCE_BYTES = 12

_SIGNATURE_BYTES = 32


class Ticket(msgspec.Struct, frozen=True, array_like=True):
    """A ticket for the token with ID `token`, a ``Service/Method`` and the VM `name`."""

    token: str
    method: str
    name: str
    until_ms: int
    nonce: bytes
    is_certificate: bool = False
    """Whether the caller used a client certificate, which policies distinguish from a token."""


class Tickets:
    """Encodes and redeems tickets. This node accepts each ticket only once.

    :param sign: returns the HMAC-SHA-256 of its argument under a key used only for tickets.
    """

    def __init__(self, sign: Callable[[bytes], bytes]) -> None:
        self._sign = sign
        self._redeemed: dict[bytes, int] = {}

    def encode(self, ticket: Ticket) -> str:
        """Sign a ticket, and encode it as text that is valid as a WebSocket subprotocol name."""
        data = msgspec.msgpack.encode(ticket)
        return PREFIX + base64.urlsafe_b64encode(self._sign(data) + data).decode().rstrip("=")

    def redeem(self, text: str, method: str, name: str, *, now_ms: int) -> Ticket:
        """Verify a ticket, mark the ticket as used, and return its contents.

        :raises BlixardError: UNAUTHENTICATED if the ticket is forged, expired, already used, or for
            another call.
        """
        ticket = self._decode(text)
        if now_ms >= ticket.until_ms:
            raise _ticket_error(
                f"the console ticket has expired: tickets are valid for {LIFETIME_SECONDS} s"
            )
        if (ticket.method, ticket.name) != (method, name):
            vm = f" on VM {ticket.name}" if ticket.name else ""
            raise _ticket_error(f"the console ticket is valid only for {ticket.method}{vm}")
        if ticket.nonce in self._redeemed:
            raise _ticket_error(
                "the console ticket has already been used: each connection needs a new ticket"
            )
        while self._redeemed and self._redeemed[oldest := next(iter(self._redeemed))] <= now_ms:
            del self._redeemed[oldest]
        self._redeemed[ticket.nonce] = ticket.until_ms
        return ticket

    def _decode(self, text: str) -> Ticket:
        try:
            signed = base64.urlsafe_b64decode(text.removeprefix(PREFIX) + "==")
        except ValueError:
            signed = b""
        signature, data = signed[:_SIGNATURE_BYTES], signed[_SIGNATURE_BYTES:]
        if not hmac.compare_digest(signature, self._sign(data)):
            raise _ticket_error("the console ticket was not issued by this cluster")
        return msgspec.msgpack.decode(data, type=Ticket)


def _ticket_error(reason: str) -> BlixardError:
    return BlixardError(Code.UNAUTHENTICATED, reason)
