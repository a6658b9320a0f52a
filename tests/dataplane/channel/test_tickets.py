"""Tickets open one lane, for one node, about one image, for a while."""

from __future__ import annotations

import pytest

from blixard.dataplane.channel import tickets as module
from blixard.dataplane.channel.identity import Peer
from blixard.dataplane.channel.tickets import (
    TICKET_SECONDS,
    RefusalReason,
    TicketIssuer,
    TicketRefusedError,
)

N2 = Peer(name="n2", uri="blixard://c/n2/2", host="2.c")
IMAGE, OTHER = "a" * 64, "b" * 64


class Clock:
    now = 1000.0

    def __call__(self) -> float:
        return self.now


def refused(
    tickets: TicketIssuer, ticket: bytes, uri: str = N2.uri, sha256: str = IMAGE
) -> RefusalReason:
    with pytest.raises(TicketRefusedError) as caught:
        tickets.redeem(ticket, uri, sha256)
    return caught.value.reason


def test_a_ticket_opens_once_what_it_was_issued_for() -> None:
    tickets = TicketIssuer(Clock())
    ticket = tickets.issue(N2, IMAGE)
    assert refused(tickets, bytes(32)) is RefusalReason.UNKNOWN
    assert refused(tickets, ticket, "blixard://c/n3/3") is RefusalReason.STOLEN
    assert refused(tickets, ticket, "") is RefusalReason.STOLEN
    assert refused(tickets, ticket, sha256=OTHER) is RefusalReason.OTHER_IMAGE
    assert tickets.redeem(ticket, N2.uri, IMAGE) == "n2", "who stole it has not used it up"
    assert refused(tickets, ticket) is RefusalReason.USED


def test_a_ticket_expires_and_is_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = Clock()
    tickets = TicketIssuer(clock)
    ticket = tickets.issue(N2, IMAGE)
    clock.now += TICKET_SECONDS
    assert refused(tickets, ticket) is RefusalReason.EXPIRED
    clock.now += 10 * TICKET_SECONDS
    newer = tickets.issue(N2, IMAGE)
    assert refused(tickets, ticket) is RefusalReason.UNKNOWN
    monkeypatch.setattr(module, "_TICKETS_MAX", 5)
    for _ in range(5):
        tickets.issue(N2, IMAGE)
    assert refused(tickets, newer) is RefusalReason.UNKNOWN, "their number is bounded"
