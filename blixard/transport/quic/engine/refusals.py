"""Counts refused QUIC peers by reason, and logs each reason at most once a minute."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import structlog

NO_CERTIFICATE = "no_certificate"
BAD_CERTIFICATE = "bad_certificate"
UNKNOWN_ALPN = "unknown_alpn"
UNKNOWN_VERSION = "unknown_version"
BROKEN_HANDSHAKE = "broken_handshake"
TOO_MANY = "too_many_handshakes"

_QUIET_SECONDS = 60.0

_log = structlog.get_logger(__name__)


class Refusals:
    """Records refused peers.

    :param count: called for each refusal, with one of the reasons defined in this module.
    """

    def __init__(self, count: Callable[[str], None]) -> None:
        self._count = count
        self._logged: dict[str, float] = {}

    def add(self, reason: str, host: str, why: str = "") -> None:
        """Record that a peer was refused."""
        self._count(reason)
        now = asyncio.get_running_loop().time()
        if now >= self._logged.get(reason, now):
            self._logged[reason] = now + _QUIET_SECONDS
            _log.warning("refused a peer", wire="quic", reason=reason, address=host, why=why)
