"""Enforces a connection's handshake timeout, keepalive and certificate expiry."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from datetime import UTC, datetime

from cryptography import x509

from blixard.transport.quic.engine.settings import Settings

_UNREACHABLE_GRACE_SECONDS = 0.5
_DAY_SECONDS = 24 * 3600.0


class Keepalive:
    """The liveness timers of one connection.

    :param is_client: whether this side sends the keepalive pings.
    :param ping: sends a ping.
    :param abort: closes the connection with a reason.
    """

    def __init__(
        self,
        settings: Settings,
        *,
        is_client: bool,
        ping: Callable[[], None],
        abort: Callable[[str], None],
    ) -> None:
        self._ping_seconds = settings.ping_seconds if is_client else math.inf
        self._ping = ping
        self._abort = abort
        self._loop = asyncio.get_running_loop()
        self.last_received_at = self._loop.time()
        self._pinged_at = 0.0
        self._unreachable_at: float | None = None
        self._authenticated = False
        self._expiry_timer = self._loop.call_later(
            settings.connect_seconds, abort, "the handshake timed out"
        )
        self._unreachable_timer: asyncio.TimerHandle | None = None

    @property
    def ping_at(self) -> float:
        """When the next ping is due if nothing arrives."""
        return max(self.last_received_at, self._pinged_at) + self._ping_seconds

    def ping_if_due(self, now: float) -> None:
        """Send a ping if one is due."""
        if now >= self.ping_at:
            self._pinged_at = now
            self._ping()

    def mark_authenticated(self, certificate: x509.Certificate) -> None:
        """Mark the peer as authenticated, and close the connection when `certificate` expires.

        A peer renews its certificate long before the expiry, so it can reconnect with the new
        certificate.
        """
        self._authenticated = True
        self._expiry_timer.cancel()
        seconds_left = (certificate.not_valid_after_utc - datetime.now(UTC)).total_seconds()
        if seconds_left <= 0:
            self._abort("the certificate has expired")
        else:
            self._expiry_timer = self._loop.call_later(
                min(seconds_left, _DAY_SECONDS), self.mark_authenticated, certificate
            )

    def on_port_unreachable(self) -> None:
        """Handle an ICMP "port unreachable" from the peer's host.

        Anyone can forge that message, so an established connection is closed only if the peer also
        fails to answer a ping.
        """
        if not self._authenticated:
            self._abort("no listener on that port")
        elif self._unreachable_at is None:
            self._unreachable_at = self.last_received_at
            self._ping()
            self._unreachable_timer = self._loop.call_later(
                _UNREACHABLE_GRACE_SECONDS, self._check_unreachable
            )

    def stop(self) -> None:
        """Cancel the timers."""
        self._expiry_timer.cancel()
        if self._unreachable_timer is not None:
            self._unreachable_timer.cancel()

    def _check_unreachable(self) -> None:
        silent = self._unreachable_at == self.last_received_at
        self._unreachable_at = None
        if silent:
            self._abort("no listener on that port any more")
