"""Access control on the daemon's Unix sockets, and when an existing socket is replaced."""

from __future__ import annotations

import asyncio
import grp
import os
import socket
import stat
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.schema.methods import method
from blixard.transport.endpoint import Endpoint
from blixard.transport.grpc import GrpcClient, GrpcServer
from blixard.transport.http.client import HttpClient
from blixard.transport.http.server import HttpServer
from blixard.transport.unix_socket import PublishedSocket
from blixard.transport.unreachable import Unreachable
from tests.support.transport.scripted_dispatcher import ScriptedDispatcher
from tests.support.unix import NOBODY, as_user, short_directory

LIST = method("VmService", "ListVms")
GROUP = grp.getgrgid(NOBODY).gr_name
BOTH = pytest.mark.parametrize(
    ("server_class", "client_class"),
    [(HttpServer, HttpClient), (GrpcServer, GrpcClient)],
    ids=["http", "grpc"],
)
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="becomes another user")


@pytest.fixture
def folder() -> Iterator[Path]:
    with short_directory() as path:
        yield path


def mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


@BOTH
@needs_root
async def test_socket_and_directory_have_restricted_modes_and_owners(
    server_class, client_class, folder: Path
) -> None:
    path = folder / "run" / "api.sock"
    server = server_class(ScriptedDispatcher())
    await server.listen_unix(path, group=GROUP)
    assert (mode(path.parent), path.parent.stat().st_uid, path.parent.stat().st_gid) == (
        0o750,
        0,
        NOBODY,
    )
    assert (mode(path), path.stat().st_uid, path.stat().st_gid) == (0o660, 0, NOBODY)
    assert sorted(item.name for item in path.parent.iterdir()) == [".api.sock.lock", "api.sock"]
    await server.close()
    assert [item.name for item in path.parent.iterdir()] == [".api.sock.lock"]


async def test_http_client_on_a_grpc_socket_reports_the_protocol_mismatch(folder: Path) -> None:
    server = GrpcServer(ScriptedDispatcher())
    await server.listen_unix(folder / "grpc.sock")
    client = HttpClient.unix(folder / "grpc.sock")
    with pytest.raises(Unreachable, match="does not speak HTTP: use grpc://") as caught:
        await client.unary(LIST, r.ListVmsRequest())
    assert caught.value.field == "endpoint"
    await client.close()
    await server.close()


@BOTH
@needs_root
async def test_only_the_group_may_connect(server_class, client_class, folder: Path) -> None:
    os.chmod(folder, 0o755)
    dispatcher, path = ScriptedDispatcher(), folder / "api.sock"
    server = server_class(dispatcher)
    await server.listen_unix(path, group=GROUP)
    with as_user(NOBODY, 12345):
        outsider: Endpoint = client_class.unix(path)
        with pytest.raises(BlixardError, match="group blixard") as caught:
            await outsider.unary(LIST, r.ListVmsRequest())
        assert caught.value.code is Code.PERMISSION_DENIED
        await outsider.close()
    assert dispatcher.calls == []
    with as_user(NOBODY, NOBODY):
        member: Endpoint = client_class.unix(path)
        await member.unary(LIST, r.ListVmsRequest())
        await member.close()
    seen = str(NOBODY) if server_class is HttpServer else "None"
    assert [call.principal.name for call in dispatcher.calls] == [seen]
    await server.close()


@BOTH
async def test_stale_socket_is_replaced(server_class, client_class, folder: Path) -> None:
    path = folder / "api.sock"
    # A killed process leaves its socket, its lock file and its private directory behind.
    script = (
        "import os, signal, socket, sys, pathlib\n"
        "from blixard.transport.unix_socket import PublishedSocket\n"
        "place = PublishedSocket(sys.argv[1]); place.claim()\n"
        "one = socket.socket(socket.AF_UNIX); one.bind(str(place.staging)); one.listen()\n"
        "place.publish()\n"
        "place.staging.parent.mkdir(); two = socket.socket(socket.AF_UNIX)\n"
        "two.bind(str(place.staging))\n"
        "os.kill(os.getpid(), signal.SIGKILL)\n"
    )
    died = subprocess.run(
        [sys.executable, "-c", script, path],
        cwd=Path(__file__).parents[2],
        env={**os.environ, "PYTHONPATH": str(Path(__file__).parents[2])},
        check=False,
    )
    assert died.returncode == -9
    assert sorted(item.name for item in folder.iterdir()) == [
        ".api.sock.lock",
        ".api.sock.new",
        "api.sock",
    ]
    server, client = server_class(ScriptedDispatcher()), client_class.unix(path)
    await server.listen_unix(path)
    assert await client.unary(LIST, r.ListVmsRequest()) is not None
    assert not (folder / ".api.sock.new").exists()
    await client.close()
    await server.close()


@BOTH
async def test_socket_of_a_running_daemon_is_not_replaced(
    server_class, client_class, folder: Path
) -> None:
    path = folder / "api.sock"
    first, second = server_class(ScriptedDispatcher()), server_class(ScriptedDispatcher())
    await first.listen_unix(path)
    with pytest.raises(BlixardError, match=str(path)) as caught:
        await second.listen_unix(path)
    assert caught.value.code is Code.FAILED_PRECONDITION
    await second.close()
    client: Endpoint = client_class.unix(path)
    assert await client.unary(LIST, r.ListVmsRequest()) is not None
    await client.close()
    await first.close()
    await second.listen_unix(path)
    await second.close()


def test_listening_socket_without_our_lock_is_not_replaced(folder: Path) -> None:
    path = folder / "api.sock"
    with socket.socket(socket.AF_UNIX) as other:
        other.bind(str(path))
        other.listen()
        with pytest.raises(BlixardError, match="another daemon is listening"):
            PublishedSocket(path).claim()
        assert path.is_socket()
    PublishedSocket(path).claim()


def test_file_that_is_not_a_socket_is_not_removed(folder: Path) -> None:
    path = folder / "api.sock"
    path.write_text("precious")
    with pytest.raises(BlixardError, match="is not a socket") as caught:
        PublishedSocket(path).claim()
    assert caught.value.code is Code.FAILED_PRECONDITION
    assert path.read_text() == "precious"


def test_world_writable_directory_is_rejected(folder: Path) -> None:
    os.chmod(folder, 0o777)
    with pytest.raises(BlixardError, match="is world-writable") as caught:
        PublishedSocket(folder / "api.sock").claim()
    assert caught.value.code is Code.FAILED_PRECONDITION


def test_unknown_group_is_rejected(folder: Path) -> None:
    with pytest.raises(BlixardError, match="groupadd --system blx-none") as caught:
        PublishedSocket(folder / "run" / "api.sock", group="blx-none").claim()
    assert caught.value.code is Code.FAILED_PRECONDITION
    assert list(folder.iterdir()) == []


def test_longest_allowed_path_works(folder: Path) -> None:
    # The staging path .NAME.new/s is seven bytes longer than NAME.
    longest = "n" * (107 - 7 - len(str(folder)) - 1)
    with pytest.raises(BlixardError, match="too long: at most 100 bytes"):
        PublishedSocket(folder / (longest + "n")).claim()
    published = PublishedSocket(folder / longest)
    published.claim()
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(published.staging))
        published.publish()
    published.release()
    published.release()
    assert not published.path.exists()


def test_release_leaves_a_successors_socket(folder: Path) -> None:
    path = folder / "api.sock"
    published = PublishedSocket(path)
    published.claim()
    with socket.socket(socket.AF_UNIX) as ours, socket.socket(socket.AF_UNIX) as other:
        ours.bind(str(published.staging))
        published.publish()
        path.rename(folder / "kept")
        other.bind(str(path))
        published.release()
        assert path.is_socket()


@BOTH
async def test_existing_client_reconnects_after_a_restart(
    server_class, client_class, folder: Path
) -> None:
    path = folder / "api.sock"
    client: Endpoint = client_class.unix(path)
    for _ in range(2):
        server = server_class(ScriptedDispatcher())
        await server.listen_unix(path)
        async with asyncio.timeout(60):
            while True:
                try:
                    assert await client.unary(LIST, r.ListVmsRequest()) is not None
                    break
                except BlixardError as error:
                    # Retry until the client's reconnection delay has passed.
                    assert error.code is Code.UNAVAILABLE
                    await asyncio.sleep(0.05)
        await server.close()
    await client.close()
