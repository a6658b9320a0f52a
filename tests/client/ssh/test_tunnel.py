"""A client that reaches a daemon's Unix socket through a real sshd."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import aclosing
from pathlib import Path

import pytest

from blixard.client.aio import AsyncClient
from blixard.client.retry import NEVER
from blixard.model.errors import BlixardError, Code
from tests.client.conftest import QUICK
from tests.support.api_node import BOOT_LOG, STALL, ApiNode
from tests.support.ssh.ssh_home import SshHome
from tests.support.ssh.sshd import proxy

CONTENT = os.urandom(5_000_000)
FORBIDDEN = ("AllowStreamLocalForwarding no",)

both_ways = pytest.mark.parametrize(
    "home", [(), FORBIDDEN], ids=["by the server", "by the relay"], indirect=True
)


@both_ways
async def test_calls_streams_and_uploads(
    home: SshHome, far: str, cluster: ApiNode, tmp_path: Path
) -> None:
    await cluster.add_vm("web1")
    file = tmp_path / "disk.raw"
    file.write_bytes(CONTENT)
    async with AsyncClient(f"ssh://node1{far}") as client:
        assert (await client.health()).healthy
        assert b"".join([data async for data in client.console("web1")]) == BOOT_LOG
        assert (await client.upload_image(file, "disk", "1")).changed
        replies = await asyncio.gather(*(client.vm("web1") for _ in range(20)))
    assert {vm.spec.name for vm in replies} == {"web1"}


@both_ways
async def test_the_console(home: SshHome, far: str, cluster: ApiNode) -> None:
    await cluster.add_vm("web1")

    async def typed() -> AsyncIterator[bytes]:
        yield b"echo hello\r"
        await asyncio.Event().wait()

    shown = b""
    async with (
        asyncio.timeout(60),
        AsyncClient(f"ssh://node1{far}") as client,
        aclosing(client.open_console("web1", typed())) as output,
    ):
        while b"\r\nhello\r\n" not in shown:
            shown += await anext(output)


@both_ways
async def test_leaving_a_stream_cancels_it(home: SshHome, far: str, cluster: ApiNode) -> None:
    await cluster.add_vm("web1")
    async with AsyncClient(f"ssh://node1{far}") as client:
        async with aclosing(client.console("web1", follow=True)) as shown:
            await anext(shown)
        async with asyncio.timeout(60):
            await cluster.cancelled.wait()


async def test_a_broken_connection_is_unavailable_and_the_next_call_logs_in_anew(
    home: SshHome, far: str, cluster: ApiNode
) -> None:
    cluster.answer("WaitVm", STALL)
    async with proxy(home.server.port) as between:
        home.write(port=between.port)
        async with AsyncClient(f"ssh://node1{far}", retry=NEVER) as client:
            waiting = asyncio.get_running_loop().create_task(client.wait_vm("stuck", []))
            async with asyncio.timeout(60):
                await cluster.held.wait()
            between.cut()
            with pytest.raises(BlixardError) as caught:
                await waiting
            assert caught.value.code is Code.UNAVAILABLE
            assert "does this work? ssh node1" in caught.value.message
            assert (await client.health()).healthy
        assert between.connections == 2


async def test_nobody_listens_there(home: SshHome, tmp_path: Path) -> None:
    async with AsyncClient(f"ssh://node1{tmp_path}/nothing", retry=NEVER) as client:
        with pytest.raises(BlixardError, match="is blixardd running there") as caught:
            await client.health()
    assert caught.value.code is Code.UNAVAILABLE


async def test_no_sshd_there(home: SshHome, far: str) -> None:
    async with AsyncClient(f"ssh://node1:1{far}", retry=QUICK) as client:
        with pytest.raises(BlixardError, match="Connection refused") as caught:
            await client.health()
    assert caught.value.code is Code.UNAVAILABLE


@pytest.mark.parametrize("known", ["", "other"])
async def test_an_unknown_host_is_shown_nothing(
    home: SshHome, far: str, cluster: ApiNode, known: str
) -> None:
    other = (home.server.key_file.with_name("user.pub")).read_text()
    home.write(
        "StrictHostKeyChecking no", known=known and f"[127.0.0.1]:{home.server.port} {other}"
    )
    async with AsyncClient(f"ssh://node1{far}", retry=QUICK) as client:
        with pytest.raises(BlixardError, match="known_hosts") as caught:
            await client.health()
    assert caught.value.code is Code.UNAUTHENTICATED
    assert ("another" in caught.value.message) is bool(known)
    assert cluster.calls == []


async def test_the_next_endpoint_is_asked_where_ssh_does_not_let_in(
    home: SshHome, far: str, socket: str
) -> None:
    home.write(known="")
    async with AsyncClient(f"ssh://node1{far},{socket}", retry=NEVER) as client:
        assert (await client.health()).healthy


async def test_through_another_host(home: SshHome, far: str) -> None:
    home.write("Host inner", "ProxyJump node1", f"HostName 127.0.0.1\nPort {home.server.port}")
    async with AsyncClient(f"ssh://inner{far}") as client:
        assert (await client.health()).healthy


async def test_through_a_program(home: SshHome, far: str) -> None:
    home.write("Host inner", "HostName 127.0.0.1", "ProxyCommand ssh -W %h:%p node1")
    async with AsyncClient(f"ssh://inner:{home.server.port}{far}") as client:
        assert (await client.health()).healthy


async def test_a_host_behind_itself(home: SshHome, far: str) -> None:
    home.write("Host a", "ProxyJump b", "Host b", "ProxyJump a")
    async with AsyncClient(f"ssh://a{far}", retry=NEVER) as client:
        with pytest.raises(BlixardError, match="hosts to jump through"):
            await client.health()
