"""Idle streams over HTTP and gRPC: when headers are sent, and what keepalive items contain."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing
from pathlib import Path

import grpc
import pytest

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import BY_KEY, METHODS, Kind
from blixard.services.base.call import Call
from blixard.transport.grpc import GrpcClient, GrpcServer
from blixard.transport.http.client import HttpClient
from blixard.transport.http.server import HttpServer
from blixard.transport.limits import Limits
from blixard.transport.stream_keepalive import keepalive_item
from tests.support.samples import sample
from tests.support.transport.raw_http import RawConnection
from tests.support.transport.scripted_dispatcher import ScriptedDispatcher
from tests.support.unix import short_directory

CONSOLE = BY_KEY["VmService/ReadVmConsole"]
SHARE = BY_KEY["VmImageService/ShareVmImage"]
FAST_KEEPALIVE = Limits(header_delay_seconds=0.0, stream_keepalive_seconds=0.01)
HEADERS_ONLY = Limits(header_delay_seconds=0.0, stream_keepalive_seconds=3600.0)


class Script(ScriptedDispatcher):
    """Accepts each stream, then yields or raises whatever is put into `next`."""

    def __init__(self) -> None:
        super().__init__()
        self.next: asyncio.Queue[Value | BlixardError] = asyncio.Queue()

    async def stream(self, call: Call) -> AsyncIterator[Value]:
        assert call.on_accepted is not None
        call.on_accepted()
        while isinstance(item := await self.next.get(), Value):
            yield item
        raise item


@pytest.fixture
def path() -> Iterator[Path]:
    with short_directory() as folder:
        yield folder / "s"


async def test_http_headers_are_sent_before_the_first_line(path: Path) -> None:
    script = Script()
    server = HttpServer(script, limits=HEADERS_ONLY)
    await server.listen_unix(path)
    raw = RawConnection(*await asyncio.open_unix_connection(path))
    raw.request("POST", f"/v1/{CONSOLE.key}", b"{}")
    status, headers = await raw.read_head()
    assert (status, headers["x-accel-buffering"]) == (200, "no")
    script.next.put_nowait(BlixardError(Code.CONFLICT, "late"))
    assert json.loads(await raw.read_chunk())["error"]["message"] == "late"
    assert await raw.read_chunk() == b""
    raw.close()
    await server.close(0)


async def test_immediate_error_keeps_its_http_status(path: Path) -> None:
    script = Script()
    script.next.put_nowait(BlixardError(Code.NOT_FOUND, "no such VM"))
    server = HttpServer(script)
    await server.listen_unix(path)
    raw = RawConnection(*await asyncio.open_unix_connection(path))
    assert (await raw.exchange("POST", f"/v1/{CONSOLE.key}", b"{}")).status == 404
    raw.close()
    await server.close(0)


async def test_grpc_headers_are_sent_before_the_first_message(path: Path) -> None:
    server = GrpcServer(Script(), limits=HEADERS_ONLY)
    await server.listen_unix(path)
    async with grpc.aio.insecure_channel(f"unix:{path}") as channel, asyncio.timeout(60):
        call = channel.unary_stream(f"/blixard.v1.{CONSOLE.key}")(b"")
        await call.initial_metadata()
        assert not call.done()
    await server.close(0)


@pytest.mark.parametrize(
    ("server_class", "client_class"), [(HttpServer, HttpClient), (GrpcServer, GrpcClient)]
)
async def test_last_progress_is_repeated_as_a_keepalive(
    path: Path, server_class, client_class
) -> None:
    script, half = Script(), r.ImportProgress(done_bytes=1, total_bytes=2)
    server, client = server_class(script, limits=FAST_KEEPALIVE), client_class.unix(path)
    await server.listen_unix(path)
    async with aclosing(client.stream(SHARE, r.ShareVmImageRequest())) as items:
        assert await anext(items) == r.ImportProgress()
        script.next.put_nowait(half)
        while await anext(items) != half:
            continue
        assert [await anext(items) for _ in range(3)] == [half] * 3
        script.next.put_nowait(BlixardError(Code.CONFLICT, "late"))
        with pytest.raises(BlixardError, match="late"):
            async for item in items:
                assert item == half
    await client.close()
    await server.close(0)


def test_keepalive_items_repeat_no_data_records_or_warnings() -> None:
    for method in (row for row in METHODS if row.kind is not Kind.UNARY):
        last = sample(method.reply)
        keepalive = keepalive_item(method, last)
        for name in method.reply.__struct_fields__:
            if isinstance(getattr(last, name), bytes) or name in {"event", "warnings", "zeros"}:
                assert not getattr(keepalive, name, None), (method.key, name)
    assert keepalive_item(CONSOLE, r.ConsoleChunk(moved_to="n2")) == r.ConsoleChunk()
