"""Who may connect, and who may take a socket's place."""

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
async def test_modes_and_owners(server_class, client_class, folder: Path) -> None:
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


async def test_a_port_of_grpc_is_not_taken_for_a_daemon_that_is_down(folder: Path) -> None:
    server = GrpcServer(ScriptedDispatcher())
    await server.listen_unix(folder / "grpc.sock")
    client = HttpClient.unix(folder / "grpc.sock")
    with pytest.raises(Unreachable, match="does not speak HTTP: write grpc://") as caught:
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
        stranger: Endpoint = client_class.unix(path)
        with pytest.raises(BlixardError, match="group blixard") as caught:
            await stranger.unary(LIST, r.ListVmsRequest())
        assert caught.value.code is Code.PERMISSION_DENIED
        await stranger.close()
    assert dispatcher.calls == []
    with as_user(NOBODY, NOBODY):
        member: Endpoint = client_class.unix(path)
        await member.unary(LIST, r.ListVmsRequest())
        await member.close()
    seen = str(NOBODY) if server_class is HttpServer else "None"
    assert [call.principal.name for call in dispatcher.calls] == [seen]
    await server.close()


@BOTH
async def test_a_dead_daemons_socket_is_replaced(server_class, client_class, folder: Path) -> None:
    path = folder / "api.sock"
    # A process killed outright leaves its socket, its lock file and its private directory.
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
async def test_a_live_daemon_is_left_alone(server_class, client_class, folder: Path) -> None:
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


def test_a_live_listener_without_our_lock_is_left_alone(folder: Path) -> None:
    path = folder / "api.sock"
    with socket.socket(socket.AF_UNIX) as other:
        other.bind(str(path))
        other.listen()
        with pytest.raises(BlixardError, match="another daemon listens"):
            PublishedSocket(path).claim()
        assert path.is_socket()
    PublishedSocket(path).claim()


def test_what_is_no_socket_is_not_removed(folder: Path) -> None:
    path = folder / "api.sock"
    path.write_text("precious")
    with pytest.raises(BlixardError, match="is not a socket") as caught:
        PublishedSocket(path).claim()
    assert caught.value.code is Code.FAILED_PRECONDITION
    assert path.read_text() == "precious"


def test_refuses_a_directory_that_anybody_may_write(folder: Path) -> None:
    os.chmod(folder, 0o777)
    with pytest.raises(BlixardError, match="written by everybody") as caught:
        PublishedSocket(folder / "api.sock").claim()
    assert caught.value.code is Code.FAILED_PRECONDITION


def test_refuses_a_group_that_does_not_exist(folder: Path) -> None:
    with pytest.raises(BlixardError, match="groupadd --system blx-none") as caught:
        PublishedSocket(folder / "run" / "api.sock", group="blx-none").claim()
    assert caught.value.code is Code.FAILED_PRECONDITION
    assert list(folder.iterdir()) == []


def test_longest_path_that_is_allowed_works(folder: Path) -> None:
    # .NAME.new/s holds seven bytes more than NAME itself.
    longest = "n" * (107 - 7 - len(str(folder)) - 1)
    with pytest.raises(BlixardError, match="too long: at most 100 bytes"):
        PublishedSocket(folder / (longest + "n")).claim()
    place = PublishedSocket(folder / longest)
    place.claim()
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(place.staging))
        place.publish()
    place.release()
    place.release()
    assert not place.path.exists()


def test_release_leaves_a_successors_socket(folder: Path) -> None:
    path = folder / "api.sock"
    place = PublishedSocket(path)
    place.claim()
    with socket.socket(socket.AF_UNIX) as ours, socket.socket(socket.AF_UNIX) as other:
        ours.bind(str(place.staging))
        place.publish()
        path.rename(folder / "kept")
        other.bind(str(path))
        place.release()
        assert path.is_socket()


@BOTH
async def test_restart_is_seen_by_a_client_that_stays(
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
                    # Until the client's reconnection delay is over.
                    assert error.code is Code.UNAVAILABLE
                    await asyncio.sleep(0.05)
        await server.close()
    await client.close()
