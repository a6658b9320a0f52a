"""Bad downloads: truncated and endless responses, and redirects to forbidden addresses."""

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
from tests.system.faults.environment import MIB, Environment, daemon_environment, require

# The only non-public address from which these daemons may download.
SERVER = "127.0.0.2"
ALLOW = {"images.allow_addresses": f"{SERVER}/32"}
# Retry without delay, because the backoff is not under test.
_FAST_RETRIES = """
from functools import partial
from blixard.daemon.images import setup as image_parts
image_parts.DownloadLimits = partial(image_parts.DownloadLimits, first_pause_seconds=0.01)
"""
SIZE = MIB


def truncated_download() -> str:
    """repeatedly interrupted downloads, and a file that is gone when the download resumes"""
    content = os.urandom(SIZE)
    length = f"Content-Length: {SIZE}"
    truncated = raw_response(head("200 OK", length) + content[: SIZE // 2])
    chunk = f"{SIZE // 2:x}\r\n".encode() + content[: SIZE // 2]
    endless_chunk = raw_response(head("200 OK", "Transfer-Encoding: chunked") + chunk)
    empty = raw_response(head("200 OK", length))
    gone = raw_response(head("404 Not Found", "Content-Length: 0"))
    message = ""
    with daemon_environment(settings=ALLOW, prelude=_FAST_RETRIES) as env:
        with env.expect_unchanged():
            for responses, code in (
                ((truncated, empty), Code.FAILED_PRECONDITION),
                ((endless_chunk, empty), Code.FAILED_PRECONDITION),
                ((truncated, gone), Code.NOT_FOUND),
            ):
                with serving(*responses) as server:
                    message = _expect_fetch_error(env, server.url(), code)
        digest = hashlib.sha256(content).hexdigest()
        tag = 'ETag: "1"'
        half = raw_response(head("200 OK", length, tag) + content[: SIZE // 2])
        with serving(half, file(content, tag)) as server:
            *_, last = env.client.fetch_image(server.url(), "disk", "1", sha256=digest)
        require(
            last.image is not None and last.image.sha256 == digest,
            "the image differs from the served file",
        )
    return f"{message}; a resumable download completes"


def endless_download() -> str:
    """an endless download into a store with little space"""

    async def endless(request: Request, writer: asyncio.StreamWriter) -> None:
        writer.write(head("200 OK", "Transfer-Encoding: chunked"))
        while True:
            writer.write(f"{MIB:x}\r\n".encode() + os.urandom(MIB) + b"\r\n")
            await writer.drain()

    with (
        daemon_environment(settings=ALLOW, mounts={"data/images": f"size={8 * MIB}"}) as env,
        env.expect_unchanged(),
        serving(endless) as server,
    ):
        return _expect_fetch_error(env, server.url(), Code.RESOURCE_EXHAUSTED, "full")


def redirect_to_local() -> str:
    """redirects from an allowed server to a forbidden server"""
    message = ""
    with (
        daemon_environment(settings=ALLOW) as env,
        env.expect_unchanged(),
        serving(file(b"inner" * 512), host="127.0.0.1") as inner,
    ):
        for location in (
            f"http://127.0.0.1:{inner.port}/latest/meta-data/",
            f"//127.0.0.1:{inner.port}/",
            f"http://[::ffff:127.0.0.1]:{inner.port}/",
            f"http://2130706433:{inner.port}/",
        ):
            with serving(redirect(location)) as server:
                message = _expect_fetch_error(env, server.url(), Code.PERMISSION_DENIED)
                require(len(server.requests) == 1, f"{location}: {len(server.requests)} requests")
        secret = env.root / "secret"
        secret.write_bytes(b"root:x:0:0" * 100)
        for location in (
            f"file://{secret}",
            f"ftp://127.0.0.1:{inner.port}/",
            f"gopher://127.0.0.1:{inner.port}/",
        ):
            with serving(redirect(location)) as server:
                _expect_fetch_error(env, server.url(), Code.FAILED_PRECONDITION, "not one of")
        require(inner.requests == [], f"the inner server received requests: {inner.requests}")
    return message


def _expect_fetch_error(env: Environment, url: str, code: Code, *expected_texts: str) -> str:
    return env.expect_error(
        lambda: list(env.client.fetch_image(url, "disk", "1", sha256="0" * 64)),
        code,
        *expected_texts,
    )


@contextmanager
def serving(*responses: Responder, host: str = SERVER) -> Iterator[WebServer]:
    """Run a web server in a separate thread while the block runs."""
    thread = LoopThread()
    served = web_server(*responses, host=host)
    try:
        server = thread.run(served.__aenter__())
        try:
            yield server
        finally:
            thread.run(served.__aexit__(None, None, None))
    finally:
        thread.close()


FAULTS = (truncated_download, endless_download, redirect_to_local)
