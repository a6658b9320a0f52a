"""Creates and parses enrolment tokens, which let a host join: ``blxe_<id>_<secret>_<pin>``.

The ID and secret are as in API tokens (`blixard.security.tokens`). The pin is the first 128 bits of
the SHA-256 of the cluster's CA certificate. A joining host sends the secret only to a server whose
certificate comes from that CA, so a man in the middle learns nothing.

A cluster member may use a relay, a server that forwards traffic to members behind NAT. The token
then has a fifth part: that member's peer ID (public key) and relay URLs, in base64url. A host that
cannot connect to any member joins through that relay.

The number of join attempts is not limited, because the secret has 256 random bits and cannot be
guessed.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable, Sequence

import msgspec

from blixard.model.errors import BlixardError, Code
from blixard.security import tokens
from blixard.security.tokens import TokenSecretHash

PREFIX = "blxe_"
_PIN_DIGITS = 32
_TOKEN = re.compile(
    r"blxe_([0-9a-f]{12})_([A-Za-z0-9_-]{43})_([0-9a-f]{32,64})(?:_([A-Za-z0-9_-]{44,1600}))?"
)
_PEER_ID_BYTES = 32


class PresentedEnrolment(msgspec.Struct, frozen=True, kw_only=True):
    """A parsed enrolment token. ``repr`` omits the secret."""

    id: str
    secret: str
    pin: str
    peer_id: str = ""
    relays: tuple[str, ...] = ()

    def __repr__(self) -> str:
        return f"PresentedEnrolment(id={self.id!r}, pin={self.pin!r})"

    def pins(self, ca_sha256: str) -> bool:
        """Return whether the token pins the CA certificate with this SHA-256 (hex)."""
        return len(ca_sha256) == 64 and ca_sha256.startswith(self.pin)


def mint(random_bytes: Callable[[int], bytes], ca_sha256: str) -> tuple[str, TokenSecretHash]:
    """Create an enrolment token. Return the text to show once, and the hash to store.

    :param random_bytes: ``secrets.token_bytes``.
    :param ca_sha256: SHA-256 of the cluster's CA certificate (DER), in hex.
    """
    assert len(ca_sha256) == 64
    text, record = tokens.mint(random_bytes)
    return f"{PREFIX}{text.removeprefix('blx_')}_{ca_sha256[:_PIN_DIGITS]}", record


def with_relays(token: str, peer_id: str, relays: Sequence[str]) -> str:
    """Return the token with the peer ID and the relay URLs of a member."""
    content = bytes.fromhex(peer_id) + " ".join(relays).encode()
    return f"{token}_{base64.urlsafe_b64encode(content).decode().rstrip('=')}"


def parse(text: str) -> PresentedEnrolment:
    """Parse an enrolment token.

    :raises BlixardError: UNAUTHENTICATED; the message never repeats the text.
    """
    match = _TOKEN.fullmatch(text)
    if match is None or len(match[4] or "") % 4 == 1:  # no base64 text has such a length
        raise BlixardError(
            Code.UNAUTHENTICATED,
            "this is not an enrolment token: expected the format blxe_<id>_<secret>_<pin>, as "
            "written by blixard cluster token create",
        )
    member = base64.urlsafe_b64decode(f"{match[4] or ''}==")
    return PresentedEnrolment(
        id=match[1],
        secret=match[2],
        pin=match[3],
        peer_id=member[:_PEER_ID_BYTES].hex(),
        relays=tuple(member[_PEER_ID_BYTES:].decode("ascii", errors="replace").split()),
    )
