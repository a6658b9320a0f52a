"""Baseline servers that return fixed bytes, built directly on the transports' libraries.

aiohttp and grpc.aio serve Unix sockets in a separate process, as in the daemon, and the clients use
the same libraries. This measures the cost of a call without any Blixard code.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from multiprocessing import get_context
from multiprocessing.connection import Connection
from pathlib import Path

import aiohttp
import grpc
from aiohttp import web

PATH = "/v1/Bare/Call"
Calls = Callable[[int], Awaitable[object]]


@contextmanager
def run_servers(root: Path, reply: bytes) -> Iterator[tuple[str, str]]:
    """Run a server that returns `reply`, and yield the paths of its HTTP and gRPC sockets."""
    paths = str(root / "bare-http.sock"), str(root / "bare-grpc.sock")
    context = get_context("spawn")
    ready, sender = context.Pipe(duplex=False)
    process = context.Process(target=_serve, args=(*paths, reply, sender), daemon=True)
    process.start()
    try:
        assert ready.recv() == "ready"
        yield paths
    finally:
        process.kill()
        process.join()


def http_calls(session: aiohttp.ClientSession, body: bytes) -> Calls:
    """Return a call that posts `body` and reads the reply."""

    async def call(_: int) -> object:
        async with session.post(f"http://bare{PATH}", data=body) as response:
            return await response.read()

    return call


def grpc_calls(channel: grpc.aio.Channel, body: bytes) -> Calls:
    """Return a call that sends `body` and reads the reply."""
    method = channel.unary_unary(PATH)

    async def call(_: int) -> object:
        return await method(body)

    return call


def _serve(http_path: str, grpc_path: str, reply: bytes, ready: Connection) -> None:
    sys.stdin.close()
    asyncio.run(_serve_http_and_grpc(http_path, grpc_path, reply, ready))


async def _serve_http_and_grpc(
    http_path: str, grpc_path: str, reply: bytes, ready: Connection
) -> None:
    async def over_http(request: web.Request) -> web.Response:
        await request.read()
        return web.Response(body=reply, content_type="application/json")

    async def over_grpc(request: bytes, context: object) -> bytes:
        return reply

    app = web.Application()
    app.router.add_post(PATH, over_http)
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    await web.UnixSite(runner, http_path).start()
    server = grpc.aio.server()
    handler = grpc.unary_unary_rpc_method_handler(over_grpc)
    service, method = PATH.strip("/").rsplit("/", 1)
    server.add_generic_rpc_handlers(
        (grpc.method_handlers_generic_handler(service, {method: handler}),)
    )
    server.add_insecure_port(f"unix:{grpc_path}")
    await server.start()
    ready.send("ready")
    await server.wait_for_termination()
