"""The HTTP server copes with clients that are slow, oversized, malformed or disconnected."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from urllib.parse import quote

import pytest

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import method
from blixard.services.base.call import Call
from blixard.transport.limits import Limits
from tests.support.clocks.loop_clock import LoopClock
from tests.support.transport.raw_http import TIMEOUT_SECONDS, RawConnection
from tests.support.transport.scripted_dispatcher import ScriptedDispatcher
from tests.transport.http.conftest import QUICK, Serve

LIST = "/v1/VmService/ListVms"
CREATE = "/v1/VmService/CreateVm"
UPLOAD = "/v1/VmImageService/UploadVmImage?request=" + quote('{"name":"x"}')
CONSOLE = "/v1/VmService/ReadVmConsole"
UPLOAD_ROW = method("VmImageService", "UploadVmImage")
MIB = 1024 * 1024


async def refuse(call: Call) -> Value:
    raise BlixardError(Code.ALREADY_EXISTS, "there is such an image")


async def read_all(call: Call) -> Value:
    assert call.body is not None
    total = 0
    async for part in call.body:
        total += len(part)
    return r.ImageReply(image=r.Image(name="x", size_bytes=total))


async def test_expect_header_gets_100_continue_when_the_body_is_needed(
    raw: RawConnection, dispatcher: ScriptedDispatcher
) -> None:
    dispatcher.on_unary(UPLOAD_ROW, read_all)
    raw.request("POST", UPLOAD, None, "Expect: 100-continue", "Content-Length: 5")
    assert await raw.read_head() == (100, {})
    raw.send(b"12345")
    got = await raw.read_response()
    assert (got.status, got.json["image"]["size_bytes"]) == (200, 5)
    assert dispatcher.calls[0].request == r.UploadVmImageRequest(name="x")
    assert (await raw.exchange("POST", LIST)).status == 200


@pytest.mark.parametrize(
    ("target", "status"),
    [
        (UPLOAD, 409),
        ("/v1/VmImageService/UploadVmImage?request=%7B%22nom%22%3A1%7D", 400),
        ("/v1/VmImageService/Nope", 404),
    ],
)
async def test_rejected_request_gets_no_100_continue(
    target: str, status: int, raw: RawConnection, dispatcher: ScriptedDispatcher
) -> None:
    dispatcher.on_unary(UPLOAD_ROW, refuse)
    raw.request("POST", target, None, "Expect: 100-continue", f"Content-Length: {10**12}")
    got = await raw.read_response()
    assert (got.status, got.headers["connection"]) == (status, "close")


async def test_expect_header_works_for_unary_calls(raw: RawConnection) -> None:
    raw.request("POST", LIST, None, "Expect: 100-continue", "Content-Length: 2")
    assert await raw.read_head() == (100, {})
    raw.send(b"{}")
    assert (await raw.read_response()).status == 200


async def test_chunked_upload_is_accepted(
    raw: RawConnection, dispatcher: ScriptedDispatcher
) -> None:
    dispatcher.on_unary(UPLOAD_ROW, read_all)
    raw.request("POST", UPLOAD, None, "Transfer-Encoding: chunked")
    raw.send(b"3\r\nabc\r\n4\r\ndefg\r\n0\r\n\r\n")
    assert (await raw.read_response()).json["image"]["size_bytes"] == 7


async def test_refusal_reaches_a_client_that_keeps_sending(
    raw: RawConnection, dispatcher: ScriptedDispatcher
) -> None:
    dispatcher.on_unary(UPLOAD_ROW, refuse)
    raw.request("POST", UPLOAD, None, f"Content-Length: {8 * MIB}")
    # Read nothing until everything is sent, like the standard library's http.client.
    for _ in range(8):
        raw.send(bytes(MIB))
        await asyncio.wait_for(raw.writer.drain(), TIMEOUT_SECONDS)
    got = await raw.read_response()
    assert (got.status, got.error["message"]) == (409, "there is such an image")
    assert await raw.read_until_closed() == b""


async def test_endless_sender_is_disconnected(serve: Serve, dispatcher: ScriptedDispatcher) -> None:
    dispatcher.on_unary(UPLOAD_ROW, refuse)
    async with serve(QUICK) as raw, asyncio.timeout(TIMEOUT_SECONDS):
        raw.request("POST", UPLOAD, None, f"Content-Length: {10**15}")
        with pytest.raises(ConnectionError):
            while True:
                raw.send(bytes(MIB))
                await raw.writer.drain()


@pytest.mark.parametrize("length_header", ["Content-Length: 2000", "Transfer-Encoding: chunked"])
async def test_oversized_body_is_rejected(
    length_header: str, serve: Serve, dispatcher: ScriptedDispatcher
) -> None:
    async with serve(QUICK) as raw:
        raw.request("POST", CREATE, None, length_header)
        raw.send(b"7d0\r\n" * ("chunked" in length_header) + b" " * 2000)
        got = await raw.read_response()
    assert (got.status, got.error["code"]) == (413, "resource_exhausted")
    assert "at most 1024 bytes" in got.error["message"]
    assert dispatcher.calls == []


@pytest.mark.parametrize(
    "head",
    [
        f"POST /{'x' * 20_000} HTTP/1.1\r\n\r\n",
        f"POST {LIST} HTTP/1.1\r\nAuthorization: Bearer blx_secret{'x' * 40_000}\r\n\r\n",
    ],
    ids=["line", "header"],
)
async def test_oversized_head_is_rejected_without_echoing_it(head: str, serve: Serve) -> None:
    async with serve(QUICK) as raw:
        raw.send(head.encode())
        got = await raw.read_response()
        assert (got.status, got.error["code"]) == (413, "resource_exhausted")
        assert "8192 bytes for the request line" in got.error["message"]
        assert b"blx_secret" not in got.body
        assert await raw.read_until_closed() == b""


@pytest.mark.parametrize(
    "garbage",
    [
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + bytes(50),
        b"blx_secret nonsense\r\n\r\n",
        b"GET / HTTP/9.9.9\r\n\r\n",
        b"POST / HTTP/1.1\r\nContent-Length: -5\r\n\r\n",
        b"POST / HTTP/1.1\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n",
    ],
)
async def test_malformed_request_gets_a_json_error(garbage: bytes, raw: RawConnection) -> None:
    raw.send(garbage)
    got = await raw.read_response()
    assert (got.status, got.error["code"]) == (400, "invalid_argument")
    assert b"blx_secret" not in got.body
    assert await raw.read_until_closed() == b""


async def test_valid_request_is_answered_before_the_malformed_one_after_it(
    raw: RawConnection, dispatcher: ScriptedDispatcher
) -> None:
    running, release = asyncio.Event(), asyncio.Event()

    async def answer(call: Call) -> Value:
        running.set()
        await release.wait()
        return r.ListVmsReply()

    dispatcher.on_unary(method("VmService", "ListVms"), answer)
    raw.request("POST", LIST, b"{}")
    await asyncio.wait_for(running.wait(), TIMEOUT_SECONDS)
    raw.send(b"\x00\xff garbage \r\n\r\n")
    await raw.writer.drain()
    release.set()
    assert (await raw.read_response()).status == 200
    assert (await raw.read_response()).status == 400
    assert await raw.read_until_closed() == b""
    assert len(dispatcher.calls) == 1


async def test_pipelined_requests_are_answered_in_order(
    raw: RawConnection, dispatcher: ScriptedDispatcher
) -> None:
    for at in range(50):
        raw.request("POST", LIST, b'{"node":"%d"}' % at)
    for _ in range(50):
        assert (await raw.read_response()).status == 200
    nodes = [call.request.node for call in dispatcher.calls]  # type: ignore[attr-defined]
    assert nodes == [str(at) for at in range(50)]


async def test_slow_head_is_disconnected(serve: Serve) -> None:
    async with serve(QUICK) as raw, asyncio.timeout(TIMEOUT_SECONDS):
        raw.send(b"POST / HTTP/1.1\r\nX: ")
        with pytest.raises((ConnectionError, AssertionError)):
            while True:
                # Each byte must not extend the timeout (a Slowloris attack).
                raw.send(b"y")
                await raw.writer.drain()
                assert not raw.reader.at_eof()
                await asyncio.sleep(0.02)


async def test_idle_connection_is_closed(serve: Serve) -> None:
    async with serve(QUICK) as raw:
        assert (await raw.exchange("POST", LIST)).status == 200
        assert await raw.read_until_closed() == b""


async def test_stalled_body_times_out(serve: Serve, dispatcher: ScriptedDispatcher) -> None:
    async with serve(QUICK) as raw:
        raw.request("POST", CREATE, None, "Content-Length: 1000")
        raw.send(b'{"spec"')
        got = await raw.read_response()
        assert (got.status, got.error["code"]) == (504, "deadline_exceeded")
        assert "timed out reading the request body" in got.error["message"]
        assert await raw.read_until_closed() == b""
    assert dispatcher.calls == []


async def test_stalled_upload_times_out(serve: Serve, dispatcher: ScriptedDispatcher) -> None:
    dispatcher.on_unary(UPLOAD_ROW, read_all)
    async with serve(QUICK) as raw:
        raw.request("POST", UPLOAD, None, "Content-Length: 1000")
        raw.send(b"some")
        got = await raw.read_response()
    assert (got.status, got.error["code"]) == (504, "deadline_exceeded")


async def test_read_timeout_applies_to_each_read_of_an_upload(
    serve: Serve, dispatcher: ScriptedDispatcher, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock, arrived = LoopClock(monkeypatch), asyncio.Semaphore(0)

    async def read(call: Call) -> Value:
        assert call.body is not None
        size = 0
        async for part in call.body:
            size += len(part)
            arrived.release()
        return r.ImageReply(image=r.Image(size_bytes=size))

    dispatcher.on_unary(UPLOAD_ROW, read)
    async with serve(Limits(read_seconds=1000.0)) as raw:
        raw.request("POST", UPLOAD, None, "Content-Length: 10")
        for _ in range(10):
            raw.send(b"x")
            await asyncio.wait_for(arrived.acquire(), TIMEOUT_SECONDS)
            clock.advance(400.0)  # four times `read_seconds` in total, but each step is below it
        assert (await raw.read_response()).json["image"]["size_bytes"] == 10


@pytest.mark.parametrize("kind", ["stream", "unary"])
async def test_client_that_does_not_read_is_disconnected(
    kind: str, serve: Serve, dispatcher: ScriptedDispatcher, observed: list[tuple[str, str]]
) -> None:
    closed = asyncio.Event()

    async def endless(call: Call) -> AsyncIterator[Value]:
        try:
            while True:
                yield r.ConsoleChunk(data=bytes(MIB))
        finally:
            closed.set()

    async def big(call: Call) -> Value:
        closed.set()
        return r.WaitVmReply(console_line="x" * (64 * MIB))

    dispatcher.on_stream(method("VmService", "ReadVmConsole"), endless)
    dispatcher.on_unary(method("VmService", "WaitVm"), big)
    async with serve(QUICK) as raw:
        raw.request("POST", CONSOLE if kind == "stream" else "/v1/VmService/WaitVm", b"{}")
        async with asyncio.timeout(TIMEOUT_SECONDS):
            await closed.wait()
            while not observed:
                await asyncio.sleep(0.01)
    assert [code for _, code in observed] == ["cancelled"]


async def test_truncated_upload_is_not_treated_as_complete(
    serve: Serve, dispatcher: ScriptedDispatcher, observed: list[tuple[str, str]]
) -> None:
    started = asyncio.Event()

    async def read(call: Call) -> Value:
        started.set()
        return await read_all(call)

    dispatcher.on_unary(UPLOAD_ROW, read)
    async with serve(Limits()) as raw:
        raw.request("POST", UPLOAD, None, "Transfer-Encoding: chunked")
        raw.send(b"3\r\nabc\r\n")
        await asyncio.wait_for(started.wait(), TIMEOUT_SECONDS)
        raw.close()
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while not observed:
                await asyncio.sleep(0.01)
    assert observed[0][1] in {"cancelled", "unavailable"}
