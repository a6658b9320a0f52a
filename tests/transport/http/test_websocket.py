"""WebSocket details of bidirectional calls over HTTP: the handshake, messages and pings."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import aiohttp
import pytest

from blixard.model import requests as r
from blixard.model.base import Value
from blixard.services.base.call import Call
from blixard.transport.http.server import HttpServer
from blixard.transport.limits import Limits
from tests.support.transport.scripted_dispatcher import ScriptedDispatcher
from tests.support.unix import short_directory
from tests.transport.conformance.test_bidirectional import CONSOLE, echo

URL = "http://localhost/v1/VmService/OpenVmConsole"
TIMEOUT_SECONDS = 60


@pytest.fixture
def folder() -> Iterator[Path]:
    with short_directory() as path:
        yield path


@pytest.fixture
def dispatcher() -> ScriptedDispatcher:
    dispatcher = ScriptedDispatcher()
    dispatcher.on_stream(CONSOLE, echo)
    return dispatcher


@pytest.fixture
async def session(
    folder: Path, dispatcher: ScriptedDispatcher
) -> AsyncIterator[aiohttp.ClientSession]:
    server = HttpServer(dispatcher, limits=Limits(keepalive_seconds=0.05, max_request_bytes=1000))
    await server.listen_unix(folder / "s")
    connector = aiohttp.UnixConnector(str(folder / "s"))
    async with (
        aiohttp.ClientSession(connector=connector) as session,
        asyncio.timeout(TIMEOUT_SECONDS),
    ):
        yield session
    await server.close(0.1)


async def test_bidirectional_methods_require_get(session: aiohttp.ClientSession) -> None:
    async with session.post(URL, json={}) as reply:
        assert (reply.status, reply.headers["Allow"]) == (405, "GET")
    async with session.get("http://localhost/v1/VmService/ListVms") as reply:
        assert (reply.status, reply.headers["Allow"]) == (405, "POST")


async def test_request_without_an_upgrade_gets_426(session: aiohttp.ClientSession) -> None:
    async with session.get(URL) as reply:
        assert (reply.status, reply.headers["Upgrade"]) == (426, "websocket")
        assert (await reply.json())["error"]["code"] == "invalid_argument"


@pytest.mark.parametrize("request_text", ["{", '{"nmae": "web1"}', '{"name": 5}'])
async def test_a_bad_request_is_refused_before_the_handshake(
    request_text: str, session: aiohttp.ClientSession, dispatcher: ScriptedDispatcher
) -> None:
    with pytest.raises(aiohttp.WSServerHandshakeError) as caught:
        await session.ws_connect(URL, params={"request": request_text})
    assert caught.value.status == 400
    assert dispatcher.calls == []


async def test_messages_have_the_documented_format(session: aiohttp.ClientSession) -> None:
    async with session.ws_connect(URL, params={"request": '{"name":"a","data":"aGk="}'}) as ws:
        assert (await ws.receive_json())["data"] == "aGk="
        await ws.send_str('{"data":"eW8="}')
        assert (await ws.receive_json())["data"] == "eW8="
        await ws.send_str("")
        message = await ws.receive()
        assert (message.type, message.data) == (aiohttp.WSMsgType.CLOSE, 1000)


@pytest.mark.parametrize(
    ("message", "code"),
    [
        ("{", "invalid_argument"),
        ('{"nope":1}', "invalid_argument"),
        (b"{}", "invalid_argument"),
        ('{"name":"' + "x" * 1000 + '"}', "resource_exhausted"),
    ],
    ids=["no JSON", "unknown field", "binary", "too long"],
)
async def test_invalid_message_ends_the_call(
    message: str | bytes, code: str, session: aiohttp.ClientSession
) -> None:
    async with session.ws_connect(URL) as ws:
        assert (await ws.receive_json())["data"] == ""
        await (ws.send_str(message) if isinstance(message, str) else ws.send_bytes(message))
        assert (await ws.receive_json())["error"]["code"] == code
        assert (await ws.receive()).type is aiohttp.WSMsgType.CLOSE


async def test_an_idle_connection_is_kept_alive(session: aiohttp.ClientSession) -> None:
    async with session.ws_connect(URL, autoping=False) as ws:
        assert (await ws.receive_json())["data"] == ""
        for _ in range(3):
            assert (await ws.receive()).type is aiohttp.WSMsgType.PING
        await ws.send_str('{"data":"eW8="}')
        while (message := await ws.receive()).type is aiohttp.WSMsgType.PING:
            continue
        assert message.json()["data"] == "eW8="


async def test_client_that_ignores_pings_stays_connected(
    session: aiohttp.ClientSession, dispatcher: ScriptedDispatcher
) -> None:
    release = asyncio.Event()

    async def gated_handler(call: Call) -> AsyncIterator[Value]:
        yield r.ConsoleChunk(data=b"1")
        await release.wait()
        yield r.ConsoleChunk(data=b"2")

    dispatcher.on_stream(CONSOLE, gated_handler)
    async with session.ws_connect(URL, autoping=False) as ws:
        pings = 0
        while pings < 5:
            pings += (await ws.receive()).type is aiohttp.WSMsgType.PING
        release.set()
        while (message := await ws.receive()).type is aiohttp.WSMsgType.PING:
            continue
        assert message.json()["data"] == "Mg=="


async def test_pings_and_close_are_answered_after_the_last_input(
    session: aiohttp.ClientSession, dispatcher: ScriptedDispatcher
) -> None:
    ended = asyncio.Event()

    async def endless_handler(call: Call) -> AsyncIterator[Value]:
        try:
            assert [item async for item in call.inputs] == []
            yield r.ConsoleChunk(data=b"1")
            await asyncio.Event().wait()
        finally:
            ended.set()

    async def next_non_ping(ws: aiohttp.ClientWebSocketResponse) -> aiohttp.WSMessage:
        while (message := await ws.receive()).type is aiohttp.WSMsgType.PING:
            continue
        return message

    dispatcher.on_stream(CONSOLE, endless_handler)
    async with session.ws_connect(URL, autoping=False) as ws:
        await ws.send_str("")
        assert (await next_non_ping(ws)).json()["data"] == "MQ=="
        await ws.ping(b"there?")
        assert (await next_non_ping(ws))[:2] == (aiohttp.WSMsgType.PONG, b"there?")
        await ws.close()
        assert (ws.close_code, ended.is_set()) == (1000, True)
