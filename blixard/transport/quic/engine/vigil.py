"""Enforces a connection's handshake timeout, keepalive and certificate expiry."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from datetime import UTC, datetime

from cryptography import x509

from blixard.transport.quic.engine.settings import Settings

_DOUBT_SECONDS = 0.5
_DAY_SECONDS = 24 * 3600.0


class Vigil:
    """The liveness timers of one connection.

    :param client: whether this side sends the keepalive pings.
    :param ping: sends a ping.
    :param give_up: closes the connection with a reason.
    """

    def __init__(
        self,
        settings: Settings,
        *,
        client: bool,
        ping: Callable[[], None],
        give_up: Callable[[str], None],
    ) -> None:
        self._ping_seconds = settings.ping_seconds if client else math.inf
        self._ping = ping
        self._give_up = give_up
        self._loop = asyncio.get_running_loop()
        self.heard_at = self._loop.time()
        self._pinged_at = 0.0
        self._doubted_at: float | None = None
        self._trusted = False
        self._limit = self._loop.call_later(
            settings.connect_seconds, give_up, "the handshake timed out"
        )
        self._verdict: asyncio.TimerHandle | None = None

    @property
    def ping_at(self) -> float:
        """When the next ping is due if nothing arrives."""
        return max(self.heard_at, self._pinged_at) + self._ping_seconds

    def look(self, now: float) -> None:
        """Send a ping if one is due."""
        if now >= self.ping_at:
            self._pinged_at = now
            self._ping()

    def trust(self, certificate: x509.Certificate) -> None:
        """Mark the peer as authenticated, and close the connection when `certificate` expires.

        By then the peer has long had a renewed certificate, with which it reconnects.
        """
        self._trusted = True
        self._limit.cancel()
        left = (certificate.not_valid_after_utc - datetime.now(UTC)).total_seconds()
        if left <= 0:
            self._give_up("the certificate has expired")
        else:
            self._limit = self._loop.call_later(min(left, _DAY_SECONDS), self.trust, certificate)

    def doubt(self) -> None:
        """Handle an ICMP "port unreachable" from the peer's host.

        Anyone can forge that message, so an established connection is closed only if the peer also
        fails to answer a ping.
        """
        if not self._trusted:
            self._give_up("no listener on that port")
        elif self._doubted_at is None:
            self._doubted_at = self.heard_at
            self._ping()
            self._verdict = self._loop.call_later(_DOUBT_SECONDS, self._judge)

    def stop(self) -> None:
        """Cancel the timers."""
        self._limit.cancel()
        if self._verdict is not None:
            self._verdict.cancel()

    def _judge(self) -> None:
        silent = self._doubted_at == self.heard_at
        self._doubted_at = None
        if silent:
            self._give_up("no listener on that port any more")
