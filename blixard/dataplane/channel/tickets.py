"""Issues short-lived one-time tickets. Each ticket allows one node to open one data channel.

A data channel is a direct TLS connection between two nodes for bulk data. A ticket is valid for one
*subject*: the SHA-256 that identifies the image or tunnel that the channel will carry.
"""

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
_TICKETS_MAX = 10_000


class RefusalReason(StrEnum):
    """The reason why a ticket is refused."""

    UNKNOWN = "unknown"
    USED = "used"
    EXPIRED = "expired"
    STOLEN = "stolen"  # the ticket was issued to another node
    OTHER_IMAGE = "other_image"
    OTHER_MIGRATION = "other_migration"


class TicketRefusedError(Exception):
    """The presented ticket is not valid."""

    def __init__(self, reason: RefusalReason) -> None:
        super().__init__(f"the ticket was refused: {reason.value}")
        self.reason = reason


@dataclass
class _IssuedTicket:
    bearer: Peer
    subject: str
    expires_at: float
    used: bool = False


class TicketIssuer:
    """The tickets that this node has issued. Thread-safe.

    :param now: a monotonic clock, in seconds.
    :param mismatch_reason: the refusal for a ticket that was issued for a different subject.
    """

    def __init__(
        self,
        now: Callable[[], float] = time.monotonic,
        *,
        mismatch_reason: RefusalReason = RefusalReason.OTHER_IMAGE,
    ) -> None:
        self._mismatch_reason = mismatch_reason
        self._now = now
        self._issued: dict[bytes, _IssuedTicket] = {}
        self._lock = threading.Lock()

    def issue(self, bearer: Peer, subject: str) -> bytes:
        """Return a new ticket that lets the node `bearer` open one channel for `subject`."""
        ticket, now = secrets.token_bytes(TICKET_BYTES), self._now()
        with self._lock:
            self._drop_expired(now)
            self._issued[ticket] = _IssuedTicket(bearer, subject, now + TICKET_SECONDS)
        return ticket

    def redeem(self, ticket: bytes, uri: str, subject: str) -> str:
        """Consume a ticket and return the name of the node that presented it.

        If the wrong node presents a ticket, the ticket is not consumed. The right node can still
        use it.

        :param uri: the node URI in the certificate of the presenting node.
        :raises TicketRefusedError: if the ticket is not valid.
        """
        with self._lock:
            issued = self._issued.get(ticket)
            if issued is None:
                raise TicketRefusedError(RefusalReason.UNKNOWN)
            if issued.bearer.uri != uri:
                raise TicketRefusedError(RefusalReason.STOLEN)
            if issued.subject != subject:
                raise TicketRefusedError(self._mismatch_reason)
            if issued.used:
                raise TicketRefusedError(RefusalReason.USED)
            if self._now() >= issued.expires_at:
                raise TicketRefusedError(RefusalReason.EXPIRED)
            issued.used = True
            return issued.bearer.name

    def _drop_expired(self, now: float) -> None:
        """Drop old tickets.

        Recently expired tickets are kept, so that they are refused as expired and not as unknown.
        """
        # The dict is in order of issue, which is also the order of expiry.
        for ticket, issued in tuple(self._issued.items()):
            if len(self._issued) < _TICKETS_MAX and now < issued.expires_at + 10 * TICKET_SECONDS:
                return
            del self._issued[ticket]
