"""Issues short-lived one-time tickets that each admit one node to one data channel."""

from __future__ import annotations

import secrets
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum

from blixard.dataplane.channel.identity import Peer

TICKET_SECONDS = 30.0
TICKET_BYTES = 32
_MOST = 10_000


class Refusal(StrEnum):
    """The reason why a ticket is refused."""

    UNKNOWN = "unknown"
    USED = "used"
    EXPIRED = "expired"
    STOLEN = "stolen"  # the ticket was issued to another node
    OTHER_IMAGE = "other_image"
    OTHER_MIGRATION = "other_migration"


class TicketRefused(Exception):
    """The presented ticket is not valid."""

    def __init__(self, why: Refusal) -> None:
        super().__init__(f"the ticket was refused: {why.value}")
        self.why = why


@dataclass
class _Issued:
    bearer: Peer
    about: str
    expires: float
    used: bool = False


class Tickets:
    """The tickets that this node has issued. Thread-safe.

    :param now: a monotonic clock, in seconds.
    :param other: the refusal for a ticket that was issued for a different subject.
    """

    def __init__(
        self, now: Callable[[], float] = time.monotonic, *, other: Refusal = Refusal.OTHER_IMAGE
    ) -> None:
        self._other = other
        self._now = now
        self._issued: dict[bytes, _Issued] = {}
        self._lock = threading.Lock()

    def issue(self, bearer: Peer, about: str) -> bytes:
        """Return a new ticket for the node `bearer` and the subject `about`, a SHA-256."""
        ticket, now = secrets.token_bytes(TICKET_BYTES), self._now()
        with self._lock:
            self._forget(now)
            self._issued[ticket] = _Issued(bearer, about, now + TICKET_SECONDS)
        return ticket

    def redeem(self, ticket: bytes, uri: str, about: str) -> str:
        """Consume a ticket and return the name of the node that presented it.

        A ticket presented by the wrong node stays valid for the node that it was issued to.

        :param uri: the node URI in the certificate of the presenting node.
        :raises TicketRefused: if the ticket is not valid.
        """
        with self._lock:
            issued = self._issued.get(ticket)
            if issued is None:
                raise TicketRefused(Refusal.UNKNOWN)
            if issued.bearer.uri != uri:
                raise TicketRefused(Refusal.STOLEN)
            if issued.about != about:
                raise TicketRefused(self._other)
            if issued.used:
                raise TicketRefused(Refusal.USED)
            if self._now() >= issued.expires:
                raise TicketRefused(Refusal.EXPIRED)
            issued.used = True
            return issued.bearer.name

    def _forget(self, now: float) -> None:
        """Drop old tickets. Recently expired tickets are kept to give a precise refusal."""
        # The dict is in order of issue, which is also the order of expiry.
        for ticket, issued in tuple(self._issued.items()):
            if len(self._issued) < _MOST and now < issued.expires + 10 * TICKET_SECONDS:
                return
            del self._issued[ticket]
