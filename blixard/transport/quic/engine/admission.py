"""Limits concurrent handshakes, so that a flood cannot exhaust memory or block other peers.

An unfinished handshake holds memory until it times out. A few handshakes are admitted immediately.
Beyond those, a client must first validate its address with a stateless Retry (RFC 9000, 8.1.2). A
limit per host and a total limit then apply.
"""

from __future__ import annotations

import os
from collections import Counter

from aioquic.quic.packet import QuicHeader, encode_quic_retry
from aioquic.quic.retry import QuicRetryTokenHandler

from blixard.transport.quic.engine.udp import Address

WITHOUT_RETRY_MAX = 32
PER_HOST_MAX = 64
TOTAL_MAX = 512

_ID_BYTES = 8


class TooManyHandshakes(Exception):
    """The handshake is not admitted now. A legitimate client retries automatically."""


class HandshakeLimiter:
    """Counts the handshakes in progress."""

    def __init__(self) -> None:
        self._hosts: Counter[str] = Counter()
        self._tokens = QuicRetryTokenHandler()

    def handshake_started(self, host: str) -> None:
        """Increment the number of handshakes in progress for `host`."""
        self._hosts[host] += 1

    def handshake_finished(self, host: str) -> None:
        """Decrement the number of handshakes in progress for `host`, after success or failure."""
        self._hosts[host] -= 1
        if not self._hosts[host]:
            del self._hosts[host]

    def admit(self, header: QuicHeader, address: Address, now: float) -> tuple[bytes | None, bytes]:
        """Decide whether an Initial packet may start a handshake.

        :return: a pair. The first value is the client's original connection ID if the packet
            follows a Retry, and otherwise None. The second value is a Retry packet to send instead
            of admitting the client, or b'' if the client is admitted.
        :raises TooManyHandshakes: if the packet must be dropped without a response.
        """
        if header.token:
            try:
                original = self._tokens.validate_token(
                    address=address,
                    destination_cid=header.destination_cid,
                    token=header.token,
                    now=now,
                )
            except ValueError:
                raise TooManyHandshakes from None
        elif self._hosts.total() >= WITHOUT_RETRY_MAX:
            return None, self._retry_packet(header, address, now)
        else:
            original = None
        if self._hosts[str(address[0])] >= PER_HOST_MAX or self._hosts.total() >= TOTAL_MAX:
            raise TooManyHandshakes
        return original, b""

    def _retry_packet(self, header: QuicHeader, address: Address, now: float) -> bytes:
        assert header.version is not None
        source = os.urandom(_ID_BYTES)
        return encode_quic_retry(
            version=header.version,
            source_cid=source,
            destination_cid=header.source_cid,
            original_destination_cid=header.destination_cid,
            retry_token=self._tokens.create_token(
                address=address,
                original_destination_connection_id=header.destination_cid,
                retry_source_connection_id=source,
                now=now,
            ),
        )
