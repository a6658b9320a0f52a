"""Removes secrets from log output, recognizing them by key name or by format."""

from __future__ import annotations

import re
from collections.abc import Mapping

REDACTED = "[redacted]"
# A token's ID is not secret and is kept because it identifies the token.
_TOKEN = re.compile(r"(blxe?_[0-9a-f]{12}_|blxt_)[A-Za-z0-9_-]+")
_BEARER = re.compile(r"(?i)\b(bearer|basic)(\s+)[A-Za-z0-9._~+/=-]{8,}")
_PRIVATE_KEY = re.compile(
    r"-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*PRIVATE KEY-----|\Z)", re.DOTALL
)
_AGE_KEY = re.compile(r"AGE-SECRET-KEY-[A-Z0-9-]+")
_CEPH_KEY = re.compile(r"(?<![A-Za-z0-9+/])AQ[A-D][A-Za-z0-9+/]{35}==")
_URL_PASSWORD = re.compile(r'(://[^\s/:"]*:)[^\s/"]+(?=@)')
# The query of a presigned URL is a credential.
_URL_QUERY = re.compile(r"""(https?://[^\s?"]{1,2048}\?)[^\s"'\\]+""")
_SECRET_KEY_PARTS = ("token", "secret", "password", "passwd", "passphrase", "user_data", "userdata")
_SECRET_KEYS = ("authorization", "cookie", "set_cookie", "private_key", "key_pem", "ceph_key")
# Keys that contain one of the words above but hold no secret.
_NON_SECRET_KEYS = ("token_id", "token_name", "tokens_total")


def redact(value: object) -> object:
    """Return a copy of a log value with secrets hidden at every nesting level."""
    if isinstance(value, str):
        return redact_text(value)
    if isinstance(value, Mapping):
        return {redact_text(str(key)): redact_item(str(key), item) for key, item in value.items()}
    if isinstance(value, list | tuple | set | frozenset):
        return [redact(item) for item in value]
    if value is None or isinstance(value, int | float):
        return value
    # Any other value is logged as its string form.
    return redact_text(str(value))


def redact_item(key: str, value: object) -> object:
    """Return the value to log under a key, hiding it entirely if the key denotes a secret."""
    return REDACTED if is_secret_key(key) and value not in (None, "") else redact(value)


def redact_text(text: str) -> str:
    """Return the text with tokens, credentials in headers and URLs, and private keys hidden."""
    text = _TOKEN.sub(rf"\1{REDACTED}", text)
    text = _BEARER.sub(rf"\1\2{REDACTED}", text)
    text = _URL_PASSWORD.sub(rf"\1{REDACTED}", text)
    text = _URL_QUERY.sub(rf"\1{REDACTED}", text)
    text = _AGE_KEY.sub(REDACTED, text)
    text = _CEPH_KEY.sub(REDACTED, text)
    return _PRIVATE_KEY.sub(REDACTED, text)


def is_secret_key(key: str) -> bool:
    """Return whether the key's name indicates a secret value."""
    plain = key.lower().replace("-", "_")
    if plain in _NON_SECRET_KEYS:
        return False
    return plain in _SECRET_KEYS or any(word in plain for word in _SECRET_KEY_PARTS)
