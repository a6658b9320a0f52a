"""Builds gRPC response headers and trailers, and parses ``grpc-timeout``."""

from __future__ import annotations

import base64
import re
from collections.abc import Iterable
from urllib.parse import quote

import grpc
from hpack import NeverIndexedHeaderTuple

from blixard.transport.grpc.http2.stream import Headers

RESPONSE_HEADERS: Headers = ((b":status", b"200"), (b"content-type", b"application/grpc"))
"""The headers that start a response."""

OK_TRAILERS: Headers = ((b"grpc-status", b"0"),)
"""The trailers of a successful call."""

NOT_GRPC_RESPONSE: Headers = ((b":status", b"415"),)
"""The complete response to a request that is not gRPC."""

_DETAILS_BYTES_MAX = 8000  # a header block must fit into one frame, and clients accept 8 KiB
_PRINTABLE = "".join(map(chr, range(0x20, 0x7F))).replace("%", "")

_TIMEOUT = re.compile(r"(\d{1,8})([HMSmun])")
_SECONDS_PER_UNIT = {"H": 3600.0, "M": 60.0, "S": 1.0, "m": 1e-3, "u": 1e-6, "n": 1e-9}


def build_trailers(
    status: grpc.StatusCode,
    details: str,
    trailing: Iterable[tuple[str, str | bytes]],
    *,
    trailers_only: bool,
) -> Headers:
    """Return a call's trailers.

    :param trailers_only: true if no headers were sent, so that the trailers must include them.
    """
    message = quote(details, safe=_PRINTABLE)
    if len(message) > _DETAILS_BYTES_MAX:
        message = re.sub(r"%.?$", "", message[:_DETAILS_BYTES_MAX])
    return (
        *(RESPONSE_HEADERS if trailers_only else ()),
        (b"grpc-status", b"%d" % status.value[0]),
        # Keep the following trailers out of the HPACK dynamic table, whose size the client
        # controls.
        NeverIndexedHeaderTuple(b"grpc-message", message.encode()),
        *(NeverIndexedHeaderTuple(key.encode(), _encode_value(value)) for key, value in trailing),
    )


def _encode_value(value: str | bytes) -> bytes:
    return value.encode() if isinstance(value, str) else base64.b64encode(value).rstrip(b"=")


def parse_timeout(text: str) -> float | None:
    """Return a ``grpc-timeout`` value in seconds, or None if the value is invalid."""
    match = _TIMEOUT.fullmatch(text)
    return None if match is None else int(match[1]) * _SECONDS_PER_UNIT[match[2]]
