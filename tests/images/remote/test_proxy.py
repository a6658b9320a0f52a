"""Downloads through an HTTP proxy."""

from __future__ import annotations

import asyncio
import socket
from base64 import b64encode
from contextlib import closing, suppress
from pathlib import Path

import pytest

from blixard.images.remote.addresses import parse_networks
from blixard.images.remote.fetch import Downloader
from blixard.images.remote.resolving import addresses_bypassing_proxy
from blixard.images.store import ImageStore
from blixard.model.errors import BlixardError
from blixard.security.http_proxy import HttpProxy
from tests.support.network.web_server import file, head, raw_response, redirect, web_server
from tests.support.security.certificates import certificates

TRUSTED = certificates("Proxied CA", ("vendor.test",))
ADDRESSES = {"public.test": ["1.2.3.4"], "mixed.test": ["1.2.3.4", "127.0.0.2"]}


async def resolve(host: str, port: int) -> list[str]:
    if host not in ADDRESSES:
        raise socket.gaierror(socket.EAI_NONAME, "unknown")
    return ADDRESSES[host]


async def read(directory: Path, url: str, proxy_port: int, *credentials: str) -> bytes:
    downloader = Downloader(
        ImageStore(directory, max_bytes=1 << 20),
        allowed=parse_networks(["127.0.0.1/32"]),
        proxy=HttpProxy(f"http://127.0.0.1:{proxy_port}", *credentials),
        resolve=resolve,
        tls=TRUSTED.client_context(),
    )
    return await downloader.read(url, {"Authorization": "secret"}, max_bytes=100)


async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer), suppress(ConnectionError):
        while data := await reader.read(65536):
            writer.write(data)


async def test_https_is_tunnelled_and_verified_without_local_dns(tmp_path: Path) -> None:
    requests: list[bytes] = []
    ended = asyncio.Semaphore(0)

    async def tunnel(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        requests.append(await reader.readuntil(b"\r\n\r\n"))
        from_server, to_server = await asyncio.open_connection(server.host, server.port)
        writer.write(head("200 OK"))
        await asyncio.gather(copy(reader, to_server), copy(from_server, writer))
        ended.release()

    async with (
        web_server(file(b"disk"), tls=TRUSTED.server_context()) as server,
        await asyncio.start_server(tunnel, "127.0.0.1", 0) as proxy,
    ):
        port = proxy.sockets[0].getsockname()[1]
        assert await read(tmp_path, "https://vendor.test/a", port) == b"disk"
        with pytest.raises(BlixardError, match="certificate"):
            await read(tmp_path, "https://other.test/a", port)
        for _ in requests:
            await ended.acquire()
    assert requests[0].startswith(b"CONNECT vendor.test:443 ") and b"secret" not in requests[0]


async def test_internal_addresses_never_go_to_the_proxy(tmp_path: Path) -> None:
    async with (
        web_server(file(b"disk")) as mirror,
        web_server(file(b"private"), host="127.0.0.2") as private,
        web_server(redirect(mirror.url()), redirect(private.url())) as proxy,
    ):
        assert await read(tmp_path, "http://vendor.test/a", proxy.port) == b"disk"
        with pytest.raises(BlixardError, match="allow_addresses"):
            await read(tmp_path, "http://vendor.test/a", proxy.port)
    assert [request.target for request in proxy.requests] == ["http://vendor.test/a"] * 2


async def test_only_a_name_without_internal_addresses_is_proxied() -> None:
    async def bypassing(host: str) -> list[str]:
        return await addresses_bypassing_proxy(
            host, 443, allowed=(), resolve=resolve, timeout_seconds=60
        )

    assert await bypassing("public.test") == []
    with pytest.raises(BlixardError, match="allow_addresses"):
        await bypassing("mixed.test")


async def test_a_refusal_names_the_proxy(tmp_path: Path) -> None:
    async with web_server(raw_response(head("403 Forbidden", "Content-Length: 0"))) as proxy:
        with pytest.raises(BlixardError, match=r"\(images.proxy\) responded with status 403"):
            await read(tmp_path, "https://vendor.test/a", proxy.port)


async def test_the_proxy_gets_the_password_from_the_file(tmp_path: Path) -> None:
    password = tmp_path / "password"
    async with web_server(file(b"disk")) as proxy:
        with pytest.raises(BlixardError, match="cannot read the proxy's password"):
            await read(tmp_path, "http://vendor.test/a", proxy.port, "me@corp", str(password))
        password.write_text("a:b/c@%41\n")
        await read(tmp_path, "http://vendor.test/a", proxy.port, "me@corp", str(password))
    headers = proxy.requests[0].headers
    assert headers["proxy-authorization"] == f"Basic {b64encode(b'me@corp:a:b/c@%41').decode()}"
    assert headers["authorization"] == "secret"
