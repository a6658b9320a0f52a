"""Creates and verifies API tokens: ``blx_<id>_<secret>``.

The ID (48 random bits in hexadecimal) identifies the record. The secret (256 random bits) proves
possession. A record stores only the secret's SHA-256. A slow or salted hash would add nothing: such
hashes protect guessable passwords, and 256 random bits cannot be guessed.

The code in a browser's one-time sign-in link has the same parts, with the prefix ``blxs_``.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
from collections.abc import Callable

import msgspec

from blixard.model.errors import BlixardError, Code, Reason

_ID_BYTES = 6
_SECRET_BYTES = 32
_TOKEN = re.compile(r"blx_([0-9a-f]{12})_([A-Za-z0-9_-]{43})")
_LINK_CODE = re.compile(r"blxs_([0-9a-f]{12})_([A-Za-z0-9_-]{43})")


class TokenSecretHash(msgspec.Struct, frozen=True, kw_only=True):
    """The storable part of a token: its ID and the SHA-256 (hex) of its secret."""

    id: str
    secret_sha256: str


class PresentedToken(msgspec.Struct, frozen=True, kw_only=True):
    """A token as a caller presents it. ``repr`` leaves the secret out."""

    id: str
    secret: str

    def __repr__(self) -> str:
        return f"PresentedToken(id={self.id!r})"


def mint(
    random_bytes: Callable[[int], bytes], *, token_id: str = ""
) -> tuple[str, TokenSecretHash]:
    """Create a token. Return the text to show once, and the hash to store.

    :param random_bytes: ``secrets.token_bytes``; a parameter to keep this module deterministic.
    :param token_id: the ID of an existing record that gets a new secret.
    """
    token_id = token_id or random_bytes(_ID_BYTES).hex()
    secret = base64.urlsafe_b64encode(random_bytes(_SECRET_BYTES)).decode().rstrip("=")
    record = TokenSecretHash(id=token_id, secret_sha256=_digest(secret))
    return f"blx_{token_id}_{secret}", record


def parse(text: str) -> PresentedToken:
    """Parse a token.

    :raises BlixardError: UNAUTHENTICATED; the message never repeats the text.
    """
    match = _TOKEN.fullmatch(text)
    if match is None:
        raise BlixardError(
            Code.UNAUTHENTICATED,
            "this is not a token: a token has the format blx_<id>_<secret> and is 60 characters "
            "long",
        )
    return PresentedToken(id=match[1], secret=match[2])


def mint_link_code(random_bytes: Callable[[int], bytes]) -> tuple[str, TokenSecretHash]:
    """Create the code of a sign-in link. Return its text, and the hash to store."""
    text, record = mint(random_bytes)
    return "blxs_" + text.removeprefix("blx_"), record


def parse_link_code(text: str) -> PresentedToken:
    """Parse the code of a sign-in link.

    :raises BlixardError: UNAUTHENTICATED; the message never repeats the text.
    """
    match = _LINK_CODE.fullmatch(text)
    if match is None:
        raise BlixardError(
            Code.UNAUTHENTICATED,
            "the sign-in link is incomplete: copy the whole line that blixard ui printed",
            reason=Reason.SIGN_IN_LINK_INVALID,
        )
    return PresentedToken(id=match[1], secret=match[2])


def matches(secret_sha256: str, secret: str) -> bool:
    """Return whether a secret matches the stored hash. Compares in constant time."""
    return hmac.compare_digest(secret_sha256, _digest(secret))


def _digest(secret: str) -> str:
    return hashlib.sha256(secret.encode()).hexdigest()
