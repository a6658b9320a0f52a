"""Quiet streams: when their headers leave, and what they say meanwhile, over HTTP and gRPC."""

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
HASTY = Limits(header_delay_seconds=0.0, stream_keepalive_seconds=0.01)
HEAD_ALONE = Limits(header_delay_seconds=0.0, stream_keepalive_seconds=3600.0)


class Script(ScriptedDispatcher):
    """Streams that are accepted, and then say or raise what is put into `next`."""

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


async def test_headers_leave_before_the_first_line(path: Path) -> None:
    script = Script()
    server = HttpServer(script, limits=HEAD_ALONE)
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


async def test_what_is_refused_at_once_keeps_its_status(path: Path) -> None:
    script = Script()
    script.next.put_nowait(BlixardError(Code.NOT_FOUND, "no such VM"))
    server = HttpServer(script)
    await server.listen_unix(path)
    raw = RawConnection(*await asyncio.open_unix_connection(path))
    assert (await raw.exchange("POST", f"/v1/{CONSOLE.key}", b"{}")).status == 404
    raw.close()
    await server.close(0)


async def test_headers_of_grpc_leave_before_the_first_message(path: Path) -> None:
    server = GrpcServer(Script(), limits=HEAD_ALONE)
    await server.listen_unix(path)
    async with grpc.aio.insecure_channel(f"unix:{path}") as channel, asyncio.timeout(60):
        call = channel.unary_stream(f"/blixard.v1.{CONSOLE.key}")(b"")
        await call.initial_metadata()
        assert not call.done()
    await server.close(0)


@pytest.mark.parametrize(
    ("serving", "calling"), [(HttpServer, HttpClient), (GrpcServer, GrpcClient)]
)
async def test_progress_is_said_again_until_there_is_more(path: Path, serving, calling) -> None:
    script, half = Script(), r.ImportProgress(done_bytes=1, total_bytes=2)
    server, client = serving(script, limits=HASTY), calling.unix(path)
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


def test_no_byte_no_record_and_no_warning_is_said_twice() -> None:
    for method in (one for one in METHODS if one.kind is not Kind.UNARY):
        last = sample(method.reply)
        again = keepalive_item(method, last)
        for name in method.reply.__struct_fields__:
            if isinstance(getattr(last, name), bytes) or name in {"event", "warnings", "zeros"}:
                assert not getattr(again, name, None), (method.key, name)
    assert keepalive_item(CONSOLE, r.ConsoleChunk(moved_to="n2")) == r.ConsoleChunk()
