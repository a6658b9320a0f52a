"""Parses OpenSSH's known_hosts format to find the accepted keys of a host. No I/O.

Source: sshd(8), "SSH_KNOWN_HOSTS FILE FORMAT".
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import hmac
import re
from collections.abc import Sequence
from fnmatch import fnmatchcase

import msgspec

SSH_PORT = 22
# RFC 8332: RSA signatures with SHA-2 have their own algorithm names.
_ALGORITHMS = {"ssh-rsa": ("rsa-sha2-512", "rsa-sha2-256")}
_HASHED = re.compile(r"\|1\|([A-Za-z0-9+/=]+)\|([A-Za-z0-9+/=]+)")


class KnownKeys(msgspec.Struct, frozen=True, kw_only=True):
    """The keys of one host, in SSH wire format.

    :param accepted: the accepted keys by key type, such as ``ssh-ed25519``.
    :param revoked: the keys that are marked as revoked.
    """

    accepted: dict[str, frozenset[bytes]]
    revoked: frozenset[bytes]


def format_host(host: str, port: int) -> str:
    """Return the known_hosts notation of a host and port."""
    return host if port == SSH_PORT else f"[{host}]:{port}"


def known_keys(text: str, host: str, port: int) -> KnownKeys:
    """Return a host's keys from known_hosts text, ignoring malformed and CA lines."""
    name = format_host(host.lower(), port)
    accepted: dict[str, frozenset[bytes]] = {}
    revoked: set[bytes] = set()
    for line in text.splitlines():
        marker, names, type_, key = _parse_line(line)
        if not key or not _matches_patterns(names, name):
            continue
        if marker == "@revoked":
            revoked.add(key)
        elif not marker:
            accepted[type_] = accepted.get(type_, frozenset()) | {key}
    return KnownKeys(accepted=accepted, revoked=frozenset(revoked))


def usable_algorithms(types: Sequence[str], known: KnownKeys) -> tuple[str, ...]:
    """Filter a client's host key algorithms down to those for which a key is known."""
    usable = {name for type_ in known.accepted for name in _ALGORITHMS.get(type_, (type_,))}
    return tuple(name for name in types if name in usable)


def fingerprint(key: bytes) -> str:
    """Return a key's fingerprint in OpenSSH's format."""
    digest = base64.b64encode(hashlib.sha256(key).digest()).decode().rstrip("=")
    return f"SHA256:{digest}"


def _parse_line(line: str) -> tuple[str, str, str, bytes]:
    """Return a line's marker, host names, key type and key. The key is empty if it is missing."""
    words = line.split()
    marker = words.pop(0) if words and words[0].startswith("@") else ""
    if len(words) < 3 or words[0].startswith("#"):
        return "", "", "", b""
    try:
        return marker, words[0], words[1], base64.b64decode(words[2], validate=True)
    except binascii.Error:
        return "", "", "", b""


def _matches_patterns(patterns: str, name: str) -> bool:
    """Return whether `name` matches any of a line's patterns and no negated (``!``) pattern."""
    matched = False
    for pattern in patterns.split(","):
        if match := _HASHED.fullmatch(pattern):
            matched |= _is_hash_of(name, match[1], match[2])
        elif pattern.startswith("!"):
            if fnmatchcase(name, _glob(pattern[1:])):
                return False
        else:
            matched |= fnmatchcase(name, _glob(pattern))
    return matched


def _glob(pattern: str) -> str:
    """Convert a host pattern for fnmatch, escaping the brackets in ``[host]:port``."""
    return pattern.lower().replace("[", "[[]")


def _is_hash_of(name: str, salt: str, hashed: str) -> bool:
    try:
        key, expected = base64.b64decode(salt), base64.b64decode(hashed)
    except binascii.Error:
        return False
    # The file format prescribes SHA-1, which is sufficient for hiding a host name.
    return hmac.compare_digest(hmac.new(key, name.encode(), "sha1").digest(), expected)
