"""Recognizes a web browser by the start of its TLS handshake. Does no I/O.

If a server asks for a client certificate, a browser shows a selection dialog to every user who has
a certificate installed. Naming the acceptable CA in the certificate request would avoid the dialog,
but Python cannot do that. The HTTPS listener therefore requests no certificate from browsers, and
must recognize them before the handshake begins. A wrong guess grants no access, because the guess
only decides whether a certificate is requested.
"""

from __future__ import annotations

from collections.abc import Iterator

PEEK_BYTES = 4096

_HANDSHAKE_RECORD, _CLIENT_HELLO = b"\x16", b"\x01"
_SESSION_ID_OFFSET = 5 + 4 + 2 + 32  # record header, message header, version, random (RFC 8446)
_GREASE = frozenset(0x0A0A + 0x1010 * step for step in range(16))
"""The reserved cipher suites (RFC 8701). Chromium and Safari offer them; TLS libraries do not."""
_DELEGATED_CREDENTIAL = 34
"""An extension (RFC 9345) that only Firefox sends."""


def is_from_browser(data: bytes) -> bool:
    """Return whether a connection's first bytes are a browser's ClientHello.

    `data` may hold only the start of the ClientHello. The cipher suites and the extension that
    identify a browser come before the large key share, so they arrive in the first packet.
    """
    if data[:1] != _HANDSHAKE_RECORD or data[5:6] != _CLIENT_HELLO:
        return False
    _, rest = _split_vector(data[_SESSION_ID_OFFSET:], 1)
    cipher_suites, rest = _split_vector(rest, 2)
    _, rest = _split_vector(rest, 1)  # compression methods
    extensions, _ = _split_vector(rest, 2)
    first_suite = int.from_bytes(cipher_suites[:2])
    return first_suite in _GREASE or _DELEGATED_CREDENTIAL in _extension_types(extensions)


def _split_vector(data: bytes, length_bytes: int) -> tuple[bytes, bytes]:
    """Return the content of the length-prefixed vector at the start of `data`, and the rest."""
    end = length_bytes + int.from_bytes(data[:length_bytes])
    return data[length_bytes:end], data[end:]


def _extension_types(extensions: bytes) -> Iterator[int]:
    while len(extensions) >= 4:
        yield int.from_bytes(extensions[:2])
        _, extensions = _split_vector(extensions[2:], 2)
