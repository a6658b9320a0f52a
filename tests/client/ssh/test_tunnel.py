"""A client that reaches a daemon's Unix socket through a real sshd."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, aclosing
from pathlib import Path

import pytest

from blixard.client.address import parse
from blixard.client.aio import AsyncClient
from blixard.client.retry import NEVER
from blixard.client.ssh.tunnel import LOGINS_MAX, Tunnel
from blixard.model.errors import BlixardError, Code
from tests.client.conftest import QUICK
from tests.support.api_node import BOOT_LOG, STALL, ApiNode
from tests.support.ssh.ssh_home import SshHome
from tests.support.ssh.sshd import proxy

CONTENT = os.urandom(5_000_000)
FORBIDDEN = ("AllowStreamLocalForwarding no",)

with_and_without_forwarding = pytest.mark.parametrize(
    "home", [(), FORBIDDEN], ids=["socket forwarding", "relay"], indirect=True
)


@with_and_without_forwarding
async def test_calls_streams_and_uploads_work(
    home: SshHome, remote_socket: str, cluster: ApiNode, tmp_path: Path
) -> None:
    await cluster.add_vm("web1")
    file = tmp_path / "disk.raw"
    file.write_bytes(CONTENT)
    async with AsyncClient(f"ssh://node1{remote_socket}") as client:
        assert (await client.health()).healthy
        assert b"".join([data async for data in client.console("web1")]) == BOOT_LOG
        assert (await client.upload_image(file, "disk", "1")).changed
        replies = await asyncio.gather(*(client.vm("web1") for _ in range(20)))
    assert {vm.spec.name for vm in replies} == {"web1"}


@pytest.mark.parametrize("home", [(*FORBIDDEN, "MaxSessions 2")], indirect=True)
async def test_relay_logs_in_again_when_the_sessions_of_a_login_are_used_up(
    home: SshHome, remote_socket: str
) -> None:
    tunnel = Tunnel(parse(f"ssh://node1{remote_socket}"))
    async with AsyncExitStack() as stack:
        stack.push_async_callback(tunnel.close)
        for connection in await asyncio.gather(*(tunnel.connect() for _ in range(2 * LOGINS_MAX))):
            stack.enter_context(connection)
        with pytest.raises(BlixardError, match="MaxSessions"):
            await tunnel.connect()


@with_and_without_forwarding
async def test_interactive_console_works(
    home: SshHome, remote_socket: str, cluster: ApiNode
) -> None:
    await cluster.add_vm("web1")

    async def keystrokes() -> AsyncIterator[bytes]:
        yield b"echo hello\r"
        await asyncio.Event().wait()

    shown = b""
    async with (
        asyncio.timeout(60),
        AsyncClient(f"ssh://node1{remote_socket}") as client,
        aclosing(client.open_console("web1", keystrokes())) as output,
    ):
        while b"\r\nhello\r\n" not in shown:
            shown += await anext(output)


@with_and_without_forwarding
async def test_leaving_a_stream_cancels_it(
    home: SshHome, remote_socket: str, cluster: ApiNode
) -> None:
    await cluster.add_vm("web1")
    async with AsyncClient(f"ssh://node1{remote_socket}") as client:
        async with aclosing(client.console("web1", follow=True)) as shown:
            await anext(shown)
        async with asyncio.timeout(60):
            await cluster.cancelled.wait()


async def test_broken_connection_is_unavailable_and_the_next_call_reconnects(
    home: SshHome, remote_socket: str, cluster: ApiNode
) -> None:
    cluster.answer("WaitVm", STALL)
    async with proxy(home.server.port) as tcp_proxy:
        home.write(port=tcp_proxy.port)
        async with AsyncClient(f"ssh://node1{remote_socket}", retry=NEVER) as client:
            waiting = asyncio.get_running_loop().create_task(client.wait_vm("stuck", []))
            async with asyncio.timeout(60):
                await cluster.held.wait()
            tcp_proxy.cut()
            with pytest.raises(BlixardError) as caught:
                await waiting
            assert caught.value.code is Code.UNAVAILABLE
            assert "test it with: ssh node1" in caught.value.message
            assert (await client.health()).healthy
        assert tcp_proxy.connections == 2


async def test_missing_remote_socket_is_unavailable(home: SshHome, tmp_path: Path) -> None:
    async with AsyncClient(f"ssh://node1{tmp_path}/nothing", retry=NEVER) as client:
        with pytest.raises(BlixardError, match="is blixardd running there") as caught:
            await client.health()
    assert caught.value.code is Code.UNAVAILABLE


async def test_missing_sshd_is_unavailable(home: SshHome, remote_socket: str) -> None:
    async with AsyncClient(f"ssh://node1:1{remote_socket}", retry=QUICK) as client:
        with pytest.raises(BlixardError, match="Connection refused") as caught:
            await client.health()
    assert caught.value.code is Code.UNAVAILABLE


@pytest.mark.parametrize("known", ["", "other"])
async def test_unknown_or_changed_host_key_is_rejected_before_any_call(
    home: SshHome, remote_socket: str, cluster: ApiNode, known: str
) -> None:
    other = (home.server.key_file.with_name("user.pub")).read_text()
    home.write(
        "StrictHostKeyChecking no", known=known and f"[127.0.0.1]:{home.server.port} {other}"
    )
    async with AsyncClient(f"ssh://node1{remote_socket}", retry=QUICK) as client:
        with pytest.raises(BlixardError, match="known_hosts") as caught:
            await client.health()
    assert caught.value.code is Code.UNAUTHENTICATED
    assert ("does not match" in caught.value.message) is bool(known)
    assert cluster.calls == []


async def test_next_endpoint_is_tried_when_ssh_authentication_fails(
    home: SshHome, remote_socket: str, socket: str
) -> None:
    home.write(known="")
    async with AsyncClient(f"ssh://node1{remote_socket},{socket}", retry=NEVER) as client:
        assert (await client.health()).healthy


async def test_proxy_jump_works(home: SshHome, remote_socket: str) -> None:
    home.write("Host inner", "ProxyJump node1", f"HostName 127.0.0.1\nPort {home.server.port}")
    async with AsyncClient(f"ssh://inner{remote_socket}") as client:
        assert (await client.health()).healthy


async def test_proxy_command_works(home: SshHome, remote_socket: str) -> None:
    home.write("Host inner", "HostName 127.0.0.1", "ProxyCommand ssh -W %h:%p node1")
    async with AsyncClient(f"ssh://inner:{home.server.port}{remote_socket}") as client:
        assert (await client.health()).healthy


async def test_proxy_jump_loop_is_rejected(home: SshHome, remote_socket: str) -> None:
    home.write("Host a", "ProxyJump b", "Host b", "ProxyJump a")
    async with AsyncClient(f"ssh://a{remote_socket}", retry=NEVER) as client:
        with pytest.raises(BlixardError, match="jump hosts"):
            await client.health()
