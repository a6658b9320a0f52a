"""Generates and parses request IDs: version 7 UUIDs (RFC 9562, section 5.7), which carry a time.

A mutating call is executed once per ID, which makes retries idempotent. A server keeps results only
for a limited time, and uses the timestamp to reject an ID whose result may already have been
discarded.
"""

from __future__ import annotations

import re

from blixard.model.errors import invalid

RANDOM_BYTES = 10
"""Number of random bytes that `new` requires. The ID uses 74 of the 80 bits."""

_TIME_BITS = 48
_VERSION = 7
_VARIANT = 0b10
_CANONICAL = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}")
_FIELD = "request_id"


def new(now_ms: int, random: bytes) -> str:
    """Return the ID for one logical call, in the canonical form of 36 lower-case characters.

    :param now_ms: Unix time in milliseconds, at most 48 bits.
    :param random: `RANDOM_BYTES` bytes from a cryptographic source.
    :raises ValueError: if an argument is out of range.
    """
    if not 0 <= now_ms < 1 << _TIME_BITS:
        raise ValueError(f"{now_ms} ms does not fit in a 48-bit Unix timestamp")
    if len(random) != RANDOM_BYTES:
        raise ValueError(f"got {len(random)} random bytes, expected exactly {RANDOM_BYTES}")
    bits = int.from_bytes(random, "big")
    rand_a = bits >> 68
    rand_b = bits & ((1 << 62) - 1)
    text = f"{now_ms << 80 | _VERSION << 76 | rand_a << 64 | _VARIANT << 62 | rand_b:032x}"
    return f"{text[:8]}-{text[8:12]}-{text[12:16]}-{text[16:20]}-{text[20:]}"


def issued_at_ms(request_id: str) -> int:
    """Return the time at which an ID was issued, as Unix time in milliseconds.

    Only the canonical form is accepted, so that each ID has exactly one spelling.

    :raises BlixardError: INVALID_ARGUMENT for anything that is not a version 7 UUID.
    """
    if _CANONICAL.fullmatch(request_id) is None:
        text = request_id[:64]
        raise invalid(_FIELD, f"{text!r} is not a UUID of version 7 in lower case with hyphens")
    return int(request_id[:8] + request_id[9:13], 16)
