"""Watch and WhoAmI on a real daemon, over each transport and from a browser's WebSocket."""

from __future__ import annotations

import json
import ssl
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing, asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp
import msgspec
import pytest

from blixard.client import Client
from blixard.client.aio import AsyncClient
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import Power, VmSpec, WaitCondition
from tests.collection.plugins.conftest import small_disk
from tests.support.programs.daemon import DaemonProcess, scratch_directory
from tests.support.watch import FAST_FEED, Mirror

WATCH = "WatchService/Watch"


@pytest.fixture(scope="module")
def daemon() -> Iterator[DaemonProcess]:
    with scratch_directory() as root:
        daemon = DaemonProcess(root, settings={"transport.mode": "dual"}, prelude=FAST_FEED)
        try:
            daemon.start()
            with Client(daemon.endpoint) as client:
                client.upload_image(small_disk(root), "disk", "1")
                client.create_vm(VmSpec(name="web", image="disk:1"), power=Power.RUNNING)
                client.wait_vm("web", [WaitCondition.RUNNING])
            yield daemon
        finally:
            daemon.close()


@pytest.fixture
async def admin(daemon: DaemonProcess) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(daemon.endpoint) as client:
        yield client


@pytest.mark.parametrize("transport", ["https", "grpc", "quic"])
async def test_stream_delivers_changes_until_its_token_is_revoked(
    daemon: DaemonProcess, admin: AsyncClient, tmp_path: Path, transport: str
) -> None:
    credentials: dict[str, Any] = {"ca_file": daemon.ca_file}
    if transport == "quic":
        (tmp_path / "cert").write_bytes(await admin.create_certificate(transport, Role.VIEWER))
        credentials["cert_file"] = str(tmp_path / "cert")
    else:
        credentials["token"] = await admin.create_token(transport, Role.VIEWER, ttl_seconds=3600)
    mirror = Mirror()
    async with (
        AsyncClient(f"{transport}://{daemon.ready[transport]}", **credentials) as client,
        aclosing(client.watch()) as stream,
    ):
        identity = await client.whoami()
        (token,) = (token for token in await admin.tokens() if token.name == transport)
        assert (identity.token_id, identity.expires_at_ms) == (token.id, token.expires_at_ms)
        await mirror.read(stream)
        assert mirror.cluster is not None
        assert (mirror.cluster.leader, list(mirror.vms)) == ("n1", ["web"])
        await admin.create_volume(transport, 1)
        await mirror.read(stream, lambda: transport in mirror.rows["volumes"])
        await admin.revoke_token(token.id)
        with pytest.raises(BlixardError, match="has been revoked") as caught:
            await mirror.read(stream, until=lambda: False)
    assert caught.value.code is Code.UNAUTHENTICATED


async def test_stream_ends_when_its_token_expires(
    daemon: DaemonProcess, admin: AsyncClient
) -> None:
    token = await admin.create_token("brief", Role.VIEWER, ttl_seconds=2)
    async with (
        AsyncClient(daemon.https_endpoint, ca_file=daemon.ca_file, token=token) as client,
        aclosing(client.watch()) as stream,
    ):
        with pytest.raises(BlixardError, match="expired"):
            await Mirror().read(stream, until=lambda: False)


class Browser:
    """Makes the requests that a web page makes."""

    def __init__(self, session: aiohttp.ClientSession, token: str) -> None:
        self._session, self._headers = session, {"Authorization": f"Bearer {token}"}

    async def ticket(self, **request: str) -> Any:
        async with self._session.post("/ticket", json=request, headers=self._headers) as reply:
            return await reply.json()

    def open(self, method: str, ticket: str, **request: object) -> Any:
        query = {"request": json.dumps(request)}
        return self._session.ws_connect(
            f"/v1/{method}", params=query, protocols=("blixard", ticket)
        )


@asynccontextmanager
async def browser(daemon: DaemonProcess, token: str) -> AsyncIterator[Browser]:
    connector = aiohttp.TCPConnector(ssl=ssl.create_default_context(cafile=daemon.ca_file))
    async with aiohttp.ClientSession(daemon.https_endpoint, connector=connector) as session:
        yield Browser(session, token)


async def test_browser_watches_over_a_websocket_with_a_ticket(
    daemon: DaemonProcess, admin: AsyncClient
) -> None:
    mirror = Mirror()
    async with browser(daemon, await admin.create_token("page", Role.VIEWER)) as page:
        assert (await page.ticket(method=WATCH, name="web"))["error"]["field"] == "name"
        for is_resumed in (False, True):
            ticket = (await page.ticket(method=WATCH))["ticket"]
            with pytest.raises(aiohttp.WSServerHandshakeError, match="401"):
                await page.open("VmService/OpenVmConsole", ticket, name="web")
            async with page.open(WATCH, ticket, cursor=mirror.cursor) as socket:
                stream = (msgspec.json.decode(m.data, type=r.WatchReply) async for m in socket)
                assert (await mirror.read(stream))[0].reset is not is_resumed
                await stream.aclose()
                assert list(mirror.vms) == ["web"]
        async with page.open(WATCH, (await page.ticket(method=WATCH))["ticket"]) as socket:
            await socket.receive()
            (token,) = (token for token in await admin.tokens() if token.name == "page")
            await admin.revoke_token(token.id)
            *_, last = [message.json() async for message in socket]
    assert last["error"]["code"] == "unauthenticated"


async def test_browser_reads_a_console_log_over_a_websocket(
    daemon: DaemonProcess, admin: AsyncClient
) -> None:
    method = "VmService/ReadVmConsole"
    for role, field in ((Role.OPERATOR, "data"), (Role.VIEWER, "error")):
        async with browser(daemon, await admin.create_token(f"log {role}", role)) as page:
            ticket = (await page.ticket(method=method, name="web"))["ticket"]
            async with page.open(method, ticket, name="web", follow=True) as socket:
                assert (await socket.receive_json())[field]
