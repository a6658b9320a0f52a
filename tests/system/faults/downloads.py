"""Bad downloads: servers that break off, never end, lie, or lead to where nobody may go."""

from __future__ import annotations

import asyncio
import hashlib
import os
from collections.abc import Iterator
from contextlib import contextmanager

from blixard.client.loop_thread import LoopThread
from blixard.model.errors import Code
from tests.support.network.web_server import (
    Request,
    Responder,
    WebServer,
    file,
    head,
    raw_response,
    redirect,
    web_server,
)
from tests.system.faults.environment import MIB, Place, place, require

# The only address that a daemon here may fetch from although it is not public.
SERVER = "127.0.0.2"
ALLOW = {"images.allow_addresses": f"{SERVER}/32"}
# Attempts follow each other at once: how long the pauses are is not what is tried here.
_SOON = """
from functools import partial
from blixard.daemon.images import setup as image_parts
image_parts.DownloadLimits = partial(image_parts.DownloadLimits, first_pause_seconds=0.01)
"""
SIZE = MIB


def truncated_download() -> str:
    """downloads that break off, again and again, and one that is gone when it is resumed"""
    content = os.urandom(SIZE)
    length = f"Content-Length: {SIZE}"
    cut = raw_response(head("200 OK", length) + content[: SIZE // 2])
    chunk = f"{SIZE // 2:x}\r\n".encode() + content[: SIZE // 2]
    endless_chunk = raw_response(head("200 OK", "Transfer-Encoding: chunked") + chunk)
    nothing = raw_response(head("200 OK", length))
    gone = raw_response(head("404 Not Found", "Content-Length: 0"))
    said = ""
    with place(settings=ALLOW, prelude=_SOON) as here:
        with here.unharmed():
            for answers, code in (
                ((cut, nothing), Code.FAILED_PRECONDITION),
                ((endless_chunk, nothing), Code.FAILED_PRECONDITION),
                ((cut, gone), Code.NOT_FOUND),
            ):
                with serving(*answers) as server:
                    said = _refused(here, server.url(), code)
        digest = hashlib.sha256(content).hexdigest()
        tag = 'ETag: "1"'
        half = raw_response(head("200 OK", length, tag) + content[: SIZE // 2])
        with serving(half, file(content, tag)) as server:
            *_, last = here.client.fetch_image(server.url(), "disk", "1", sha256=digest)
        require(last.image is not None and last.image.sha256 == digest, "not what was served")
    return f"{said}; one that goes on is made whole"


def endless_download() -> str:
    """a download without end, into a store with little space"""

    async def endless(asked: Request, writer: asyncio.StreamWriter) -> None:
        writer.write(head("200 OK", "Transfer-Encoding: chunked"))
        while True:
            writer.write(f"{MIB:x}\r\n".encode() + os.urandom(MIB) + b"\r\n")
            await writer.drain()

    with (
        place(settings=ALLOW, mounts={"data/images": f"size={8 * MIB}"}) as here,
        here.unharmed(),
        serving(endless) as server,
    ):
        return _refused(here, server.url(), Code.RESOURCE_EXHAUSTED, "full")


def redirect_to_local() -> str:
    """redirects from a server that may be asked to one that may not"""
    said = ""
    with (
        place(settings=ALLOW) as here,
        here.unharmed(),
        serving(file(b"inner" * 512), host="127.0.0.1") as inner,
    ):
        for location in (
            f"http://127.0.0.1:{inner.port}/latest/meta-data/",
            f"//127.0.0.1:{inner.port}/",
            f"http://[::ffff:127.0.0.1]:{inner.port}/",
            f"http://2130706433:{inner.port}/",
        ):
            with serving(redirect(location)) as server:
                said = _refused(here, server.url(), Code.PERMISSION_DENIED)
                require(
                    len(server.requests) == 1, f"{location}: asked {len(server.requests)} times"
                )
        secret = here.root / "secret"
        secret.write_bytes(b"root:x:0:0" * 100)
        for location in (
            f"file://{secret}",
            f"ftp://127.0.0.1:{inner.port}/",
            f"gopher://127.0.0.1:{inner.port}/",
        ):
            with serving(redirect(location)) as server:
                _refused(here, server.url(), Code.FAILED_PRECONDITION, "not one of")
        require(inner.requests == [], f"the inner server was asked: {inner.requests}")
    return said


def _refused(here: Place, url: str, code: Code, *says: str) -> str:
    return here.refused(
        lambda: list(here.client.fetch_image(url, "disk", "1", sha256="0" * 64)), code, *says
    )


@contextmanager
def serving(*answers: Responder, host: str = SERVER) -> Iterator[WebServer]:
    """A web server in a thread of its own while the block runs."""
    thread = LoopThread()
    served = web_server(*answers, host=host)
    try:
        server = thread.run(served.__aenter__())
        try:
            yield server
        finally:
            thread.run(served.__aexit__(None, None, None))
    finally:
        thread.close()


FAULTS = (truncated_download, endless_download, redirect_to_local)
