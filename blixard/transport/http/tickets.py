"""Tickets over HTTP: requested at ``/ticket``, presented as a WebSocket subprotocol.

A ticket is a short-lived credential with which a browser opens a VM's console or a Watch stream.
The ticket is not passed in the URL, because proxies log URLs.
"""

from __future__ import annotations

import msgspec
from aiohttp import web

from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.syntax.validate import VM_NAME, shown
from blixard.schema.methods import METHODS, Kind
from blixard.security import console_tickets
from blixard.security.principal import Principal
from blixard.services.base.call import Dispatcher

PATH = "/ticket"
SUBPROTOCOL = "blixard"
"""The subprotocol that the daemon selects. A browser disconnects if none is selected."""
WATCH_METHOD = "WatchService/Watch"
TICKET_METHODS = (
    *(method.key for method in METHODS if method.kind is Kind.BIDIRECTIONAL),
    "VmService/ReadVmConsole",
    WATCH_METHOD,
)
"""The methods that are served as a WebSocket.

ReadVmConsole and Watch are not bidirectional. They are included because the web UI keeps them open,
which over plain HTTP/1.1 would use up a browser's six connections per host. WebSockets do not count
toward that limit.
"""


class TicketRequest(Value, frozen=True):
    """The method and the VM for which a ticket is requested. A ticket for Watch names no VM."""

    method: str = ""
    name: str = ""


def issue(dispatcher: Dispatcher, principal: Principal, data: bytes) -> bytes:
    """Return the JSON reply to a ticket request.

    :raises BlixardError: if it is refused.
    """
    try:
        request = msgspec.json.decode(data, type=TicketRequest)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        example = f'{{"method": "{TICKET_METHODS[0]}", "name": "web1"}}'
        raise BlixardError(
            Code.INVALID_ARGUMENT, f"the body must have the form {example}"
        ) from error
    if request.method not in TICKET_METHODS:
        raise invalid(
            "method",
            f"{shown(request.method)} does not accept tickets: only {', '.join(TICKET_METHODS)} do",
        )
    if request.method != WATCH_METHOD:
        VM_NAME.check(request.name, "name")
    elif request.name:
        raise invalid("name", f"a ticket for {WATCH_METHOD} is not limited to a VM: omit the name")
    ticket = dispatcher.issue_ticket(principal, request.method, request.name)
    return msgspec.json.encode({"ticket": ticket, "seconds": console_tickets.LIFETIME_SECONDS})


def ticket_in_handshake(request: web.BaseRequest) -> str:
    """Return the ticket in a WebSocket handshake, or ''.

    :raises BlixardError: UNAUTHENTICATED if the ticket is offered without `SUBPROTOCOL`.
    """
    names = [name.strip() for name in request.headers.get("Sec-WebSocket-Protocol", "").split(",")]
    ticket = next((name for name in names if name.startswith(console_tickets.PREFIX)), "")
    if ticket and SUBPROTOCOL not in names:
        raise BlixardError(
            Code.UNAUTHENTICATED,
            f'a ticket must be the second of two subprotocols: ["{SUBPROTOCOL}", TICKET]',
        )
    return ticket
