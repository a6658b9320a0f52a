"""HTTPS, and how the HTTP client handles servers that are not a matching Blixard daemon."""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import method
from blixard.transport.http.client import HttpClient
from blixard.transport.http.server import HttpServer
from tests.support.security.certificates import certificates
from tests.support.transport.raw_http import RawConnection
from tests.support.transport.scripted_dispatcher import TOKEN, ScriptedDispatcher

LIST = method("VmService", "ListVms")
CONSOLE = method("VmService", "ReadVmConsole")
HOST = "127.0.0.1"


async def test_every_path_requires_a_token_over_tls() -> None:
    server = HttpServer(ScriptedDispatcher())
    port = await server.listen_tls(HOST, 0, certificates().server_context())
    raw = RawConnection(
        *await asyncio.open_connection(HOST, port, ssl=certificates().client_context())
    )
    for verb, target in (
        ("GET", "/health"),
        ("GET", "/ready"),
        ("GET", "/metrics"),
        ("POST", "/v1/VmService/ListVms"),
        ("POST", "/nothing/here"),
    ):
        for header in ((), ("Authorization: Basic eDp5",), ("Authorization: Bearer wrong",)):
            got = await raw.exchange(verb, target, None, *header)
            assert (got.status, got.headers["www-authenticate"]) == (401, "Bearer")
            assert got.error["code"] == "unauthenticated"
        got = await raw.exchange(verb, target, None, f"authorization: bearer {TOKEN}")
        assert got.status in {200, 404}
    raw.close()
    await server.close(0.1)


async def test_port_in_use_is_an_error_that_names_it() -> None:
    with socket.socket() as other:
        other.bind((HOST, 0))
        other.listen()
        port = other.getsockname()[1]
        server = HttpServer(ScriptedDispatcher())
        with pytest.raises(BlixardError, match=f"{HOST}:{port}") as caught:
            await server.listen_tls(HOST, port, certificates().server_context())
        assert caught.value.code is Code.FAILED_PRECONDITION
        await server.close()


async def test_tls_1_2_is_rejected() -> None:
    server = HttpServer(ScriptedDispatcher())
    port = await server.listen_tls(HOST, 0, certificates().server_context())
    context = certificates().client_context()
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    with pytest.raises((ssl.SSLError, ConnectionError)):
        await asyncio.open_connection(HOST, port, ssl=context)
    await server.close(0.1)


async def test_server_of_another_ca_is_not_trusted() -> None:
    server = HttpServer(ScriptedDispatcher())
    port = await server.listen_tls(HOST, 0, certificates("Other CA").server_context())
    client = HttpClient.tls(HOST, port, token=TOKEN, ca=certificates().client_context())
    with pytest.raises(BlixardError, match=r"(?i)certificate") as caught:
        await client.unary(LIST, r.ListVmsRequest())
    assert caught.value.code is Code.UNAVAILABLE
    await client.close()
    await server.close(0.1)


async def test_ca_file_is_loaded_or_named_in_the_error(tmp_path: Path) -> None:
    ca = tmp_path / "ca.pem"
    ca.write_bytes(certificates().ca)
    server = HttpServer(ScriptedDispatcher())
    port = await server.listen_tls(HOST, 0, certificates().server_context())
    client = HttpClient.tls(HOST, port, token=TOKEN, ca=ca)
    assert await client.unary(LIST, r.ListVmsRequest()) is not None
    await client.close()
    await server.close(0.1)
    for bad, text in ((tmp_path / "none.pem", None), (tmp_path / "bad.pem", "no PEM")):
        if text is not None:
            bad.write_text(text)
        with pytest.raises(BlixardError, match=bad.name) as caught:
            HttpClient.tls(HOST, port, token=TOKEN, ca=bad)
        assert caught.value.code is Code.FAILED_PRECONDITION


@asynccontextmanager
async def canned(folder: Path, reply: bytes) -> AsyncIterator[HttpClient]:
    """Yield a client of a server that answers any request with `reply` and then disconnects."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(reply)
        await writer.drain()
        writer.close()

    server = await asyncio.start_unix_server(answer, folder / "canned")
    client = HttpClient.unix(folder / "canned")
    yield client
    await client.close()
    server.close()


def http(body: bytes, status: str = "200 OK") -> bytes:
    return b"HTTP/1.1 %b\r\nContent-Length: %d\r\n\r\n%b" % (status.encode(), len(body), body)


async def test_unknown_fields_from_a_newer_daemon_are_ignored(folder: Path) -> None:
    reply = http(b'{"vms":[{"spec":{"name":"a","turbo":{}},"x":[1]}],"next":"p"}')
    async with canned(folder, reply) as client:
        assert await client.unary(LIST, r.ListVmsRequest()) == r.ListVmsReply(
            vms=(r.Vm(spec=r.VmSpec(name="a")),)
        )


@pytest.mark.parametrize(
    ("reply", "code"),
    [
        (http(b"<html>", "502 Bad Gateway"), Code.UNAVAILABLE),
        (http(b"", "301 Moved\r\nLocation: /elsewhere"), Code.UNAVAILABLE),
        (http(b"<html>"), Code.INTERNAL),
        (http(b'{"vms":7,"data":7}\n'), Code.INTERNAL),
        (http(b'{"error":{"code":"brand_new","message":"m"}}', "418 T"), Code.INTERNAL),
        (b"", Code.UNAVAILABLE),
        (b"SSH-2.0-OpenSSH\r\n", Code.UNAVAILABLE),
        (http(b"{}")[:-1], Code.UNAVAILABLE),
    ],
)
async def test_unexpected_replies_map_to_error_codes(
    reply: bytes, code: Code, folder: Path
) -> None:
    async with canned(folder, reply) as client:
        with pytest.raises(BlixardError) as caught:
            await client.unary(LIST, r.ListVmsRequest())
        assert caught.value.code is code
    (folder / "canned").unlink(missing_ok=True)  # Python 3.13 removes the socket automatically
    async with canned(folder, reply) as client:
        with pytest.raises(BlixardError) as caught:
            async for _ in client.stream(CONSOLE, r.ReadVmConsoleRequest()):
                continue
        assert caught.value.code in {code, Code.INTERNAL}


async def test_truncated_stream_is_not_treated_as_complete(folder: Path) -> None:
    head = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
    async with canned(folder, head + b'10\r\n{"data":"YQpi"}\n\r\n') as client:
        got = []
        with pytest.raises(BlixardError) as caught:
            async for item in client.stream(CONSOLE, r.ReadVmConsoleRequest()):
                got.append(item)
    assert got == [r.ConsoleChunk(data=b"a\nb")]
    assert caught.value.code is Code.UNAVAILABLE
