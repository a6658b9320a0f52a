"""Reads the relay's certificate and access files. All functions block.

All functions raise FAILED_PRECONDITION (a `BlixardError`) for a missing or invalid file.
"""

from __future__ import annotations

import os
import re
import ssl
import stat
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path

from aioquic.quic.configuration import QuicConfiguration
from cryptography.exceptions import UnsupportedAlgorithm

from blixard.security.tls import load_pems
from blixard.transport.relay.discovery.server import server_configuration
from blixard.transport.relay.server.access import Access
from blixard.transport.relay.server.config import RelayConfig, config_error

_PEER_ID = re.compile(r"[0-9a-fA-F]{64}")
_TOKEN = re.compile(r"[!-~]{16,512}")


@dataclass(frozen=True)
class Certificate:
    """A certificate chain and its key, prepared for the HTTPS and QUIC listeners."""

    pems: tuple[bytes, bytes] = field(repr=False)
    https: ssl.SSLContext
    quic: QuicConfiguration = field(repr=False)
    not_after: datetime


def read_certificate(config: RelayConfig, current: Certificate | None = None) -> Certificate:
    """Read the certificate and the key. Return `current` itself if the files have not changed."""
    chain, key = _read(config.cert_file), _read(config.key_file, is_secret=True)
    if current is not None and current.pems == (chain, key):
        return current
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    try:
        # `server_configuration` comes first because it rejects an encrypted key. In `load_pems`,
        # OpenSSL would prompt for the passphrase instead.
        quic = server_configuration(chain, key)
        load_pems(context, chain, key + b"\n")
    except (ValueError, TypeError, UnsupportedAlgorithm, ssl.SSLError) as error:
        raise config_error(
            f"{config.cert_file} and {config.key_file}",
            "expected a PEM certificate chain and the unencrypted PEM key that belongs to it",
        ) from error
    return Certificate((chain, key), context, quic, quic.certificate.not_valid_after_utc)


def read_access(config: RelayConfig) -> Access:
    """Read the lists of peer IDs and tokens."""
    peer_ids = _read_list(config.peers_file, _PEER_ID, "a peer ID of 64 hex digits")
    return Access(
        peer_ids=frozenset(peer_id.lower() for peer_id in peer_ids),
        tokens=_read_tokens(config.tokens_file),
        metrics_tokens=_read_tokens(config.metrics_tokens_file),
    )


def _read_tokens(path: str) -> tuple[str, ...]:
    expected = "a token of 16 to 512 ASCII characters without spaces"
    return _read_list(path, _TOKEN, expected, is_secret=True)


def _read_list(
    path: str, pattern: re.Pattern[str], expected: str, *, is_secret: bool = False
) -> tuple[str, ...]:
    """Return a file's entries, one per line. A ``#`` at the start of a word begins a comment."""
    text = _read(path, is_secret=is_secret).decode(errors="replace") if path else ""
    entries = []
    for number, line in enumerate(text.splitlines(), 1):
        if entry := re.sub(r"(^|\s)#.*", "", line).strip():
            if not pattern.fullmatch(entry):
                raise config_error(path, f"line {number} is not {expected}")
            entries.append(entry)
    return tuple(entries)


def _read(path: str, *, is_secret: bool = False) -> bytes:
    try:
        with Path(path).open("rb") as file:
            if is_secret and os.fstat(file.fileno()).st_mode & (stat.S_IROTH | stat.S_IWOTH):
                raise config_error(
                    path, f"all users have access to this secret. Run chmod o-rw {path}"
                )
            return file.read()
    except OSError as error:
        raise config_error(path, error.strerror) from error
