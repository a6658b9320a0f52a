"""A ticket opens one data channel, for one node and one image, for a limited time."""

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


def refusal_reason(
    tickets: TicketIssuer, ticket: bytes, uri: str = N2.uri, sha256: str = IMAGE
) -> RefusalReason:
    with pytest.raises(TicketRefusedError) as caught:
        tickets.redeem(ticket, uri, sha256)
    return caught.value.reason


def test_ticket_is_valid_once_and_only_for_its_node_and_image() -> None:
    tickets = TicketIssuer(Clock())
    ticket = tickets.issue(N2, IMAGE)
    assert refusal_reason(tickets, bytes(32)) is RefusalReason.UNKNOWN
    assert refusal_reason(tickets, ticket, "blixard://c/n3/3") is RefusalReason.STOLEN
    assert refusal_reason(tickets, ticket, "") is RefusalReason.STOLEN
    assert refusal_reason(tickets, ticket, sha256=OTHER) is RefusalReason.OTHER_IMAGE
    assert tickets.redeem(ticket, N2.uri, IMAGE) == "n2", (
        "refused attempts do not consume the ticket"
    )
    assert refusal_reason(tickets, ticket) is RefusalReason.USED


def test_a_ticket_expires_and_is_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = Clock()
    tickets = TicketIssuer(clock)
    ticket = tickets.issue(N2, IMAGE)
    clock.now += TICKET_SECONDS
    assert refusal_reason(tickets, ticket) is RefusalReason.EXPIRED
    clock.now += 10 * TICKET_SECONDS
    newer = tickets.issue(N2, IMAGE)
    assert refusal_reason(tickets, ticket) is RefusalReason.UNKNOWN
    monkeypatch.setattr(module, "_TICKETS_MAX", 5)
    for _ in range(5):
        tickets.issue(N2, IMAGE)
    assert refusal_reason(tickets, newer) is RefusalReason.UNKNOWN, (
        "the number of tickets is bounded"
    )
