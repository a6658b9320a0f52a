"""Compresses non-streaming responses with gzip if the client accepts it (RFC 9110, 12.5.3)."""

from __future__ import annotations

import asyncio
import gzip

from aiohttp import web

COMPRESS_BYTES_MIN = 4096
"""The smallest response body that is compressed.

A shorter body fits into a few packets, so compression would save almost no transfer time.
"""

_IN_THREAD_BYTES_MIN = 64 * 1024
# JSON keys repeat so often that the fastest level achieves nearly the best ratio.
_LEVEL = 1


async def compress(request: web.BaseRequest, reply: web.Response, body: bytes) -> None:
    """Replace the response body with its gzip form if the client accepts gzip."""
    reply.headers["Vary"] = "Accept-Encoding"
    if "Content-Encoding" in reply.headers:
        return
    if not accepts_gzip(request.headers.get("Accept-Encoding", "")):
        return
    if len(body) < _IN_THREAD_BYTES_MIN:
        reply.body = gzip.compress(body, _LEVEL, mtime=0)
    else:
        reply.body = await asyncio.to_thread(gzip.compress, body, _LEVEL, mtime=0)
    reply.headers["Content-Encoding"] = "gzip"


def accepts_gzip(accept_encoding: str) -> bool:
    """Return whether the header lists gzip with a weight above 0."""
    for offer in accept_encoding.lower().replace(" ", "").split(","):
        name, _, weight = offer.partition(";q=")
        if name == "gzip":
            return not weight or bool(weight.strip("0."))
    return False
