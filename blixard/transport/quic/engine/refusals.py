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

_LOG_INTERVAL_SECONDS = 60.0

_log = structlog.get_logger(__name__)


class RefusalLog:
    """Records refused peers.

    :param on_refusal: called for each refusal, with one of the reasons defined in this module.
    """

    def __init__(self, on_refusal: Callable[[str], None]) -> None:
        self._on_refusal = on_refusal
        self._logged: dict[str, float] = {}

    def record(self, reason: str, host: str, detail: str = "") -> None:
        """Record that a peer was refused."""
        self._on_refusal(reason)
        now = asyncio.get_running_loop().time()
        if now >= self._logged.get(reason, now):
            self._logged[reason] = now + _LOG_INTERVAL_SECONDS
            _log.warning("refused a peer", wire="quic", reason=reason, address=host, why=detail)
