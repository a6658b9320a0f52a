"""gzip for whole replies, where the client asks for it (RFC 9110, 12.5.3)."""

from __future__ import annotations

import asyncio
import gzip

from aiohttp import web

FROM_BYTES = 4096
"""Shorter replies fit into a few packets as they are."""

_IN_THREAD_FROM_BYTES = 64 * 1024
# JSON repeats its names so often that the fastest level gains nearly all there is.
_LEVEL = 1


async def compress(request: web.BaseRequest, reply: web.Response, body: bytes) -> None:
    """Give a reply its body in gzip, if the client takes that."""
    reply.headers["Vary"] = "Accept-Encoding"
    if not takes_gzip(request.headers.get("Accept-Encoding", "")):
        return
    if len(body) < _IN_THREAD_FROM_BYTES:
        reply.body = gzip.compress(body, _LEVEL, mtime=0)
    else:
        reply.body = await asyncio.to_thread(gzip.compress, body, _LEVEL, mtime=0)
    reply.headers["Content-Encoding"] = "gzip"


def takes_gzip(accept_encoding: str) -> bool:
    """Whether the header names gzip with a weight above 0."""
    for offer in accept_encoding.lower().replace(" ", "").split(","):
        name, _, weight = offer.partition(";q=")
        if name == "gzip":
            return not weight or bool(weight.strip("0."))
    return False
