"""Tickets on the HTTP wire: asked for at a page, shown as a subprotocol of the WebSocket.

Not in the address, which proxies write to their logs.
"""

from __future__ import annotations

import msgspec
from aiohttp import web

from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.validate import VM_NAME, shown
from blixard.schema.methods import METHODS, Kind
from blixard.security import console_tickets
from blixard.security.principal import Principal
from blixard.services.call import Dispatcher

PATH = "/ticket"
SUBPROTOCOL = "blixard"
"""What the daemon answers: a browser hangs up unless one of those that it offered is chosen."""
OPENED = tuple(method.key for method in METHODS if method.kind is Kind.BIDIRECTIONAL)


class TicketRequest(Value, frozen=True):
    """What a ticket is to open, and of which VM."""

    method: str = ""
    name: str = ""


def issue(dispatcher: Dispatcher, principal: Principal, data: bytes) -> bytes:
    """The reply to a request for a ticket. :raises BlixardError: why there is none."""
    try:
        request = msgspec.json.decode(data, type=TicketRequest)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        right = f'{{"method": "{OPENED[0]}", "name": "web1"}}'
        raise BlixardError(Code.INVALID_ARGUMENT, f"the body must be like {right}") from error
    if request.method not in OPENED:
        raise invalid("method", f"{shown(request.method)} takes no ticket: {', '.join(OPENED)} do")
    VM_NAME.check(request.name, "name")
    ticket = dispatcher.ticket(principal, request.method, request.name)
    return msgspec.json.encode({"ticket": ticket, "seconds": console_tickets.SECONDS})


def offered(request: web.BaseRequest) -> str:
    """The ticket of a handshake, or ''. :raises BlixardError: where it stands alone."""
    names = [name.strip() for name in request.headers.get("Sec-WebSocket-Protocol", "").split(",")]
    ticket = next((name for name in names if name.startswith(console_tickets.PREFIX)), "")
    if ticket and SUBPROTOCOL not in names:
        raise BlixardError(
            Code.UNAUTHENTICATED,
            f'a ticket is the second of two subprotocols: ["{SUBPROTOCOL}", TICKET]',
        )
    return ticket
