"""``blixard vm display``: a real viewer's handshake over each kind of local address."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import stat
from pathlib import Path

import pytest
import typer

from blixard.cli.guest.vnc_proxy import TcpAddress, UnixAddress, parse_listen_address
from blixard.model.vm import Graphics
from tests.cli.conftest import Run, Spawn
from tests.support.api_node import ApiNode
from tests.support.vm.rfb import Viewer

SECONDS = 60


@pytest.fixture(autouse=True)
async def vm(cluster: ApiNode) -> None:
    await cluster.add_vm("web1", graphics=Graphics.VNC)
    await cluster.add_vm("blind")


async def read_listen_address(process: asyncio.subprocess.Process) -> str:
    """Return the address that the command reports it is listening on."""
    assert process.stdout is not None
    output = b""
    async with asyncio.timeout(SECONDS):
        while not output.endswith(b"}\n"):
            line = await process.stdout.readline()
            assert line, await process.stderr.read()  # type: ignore[union-attr]
            output += line
    found: str = json.loads(output)["listen"]
    return found


async def connect(address: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    if address.startswith("unix:"):
        return await asyncio.open_unix_connection(address.removeprefix("unix:"))
    host, _, port = address.rpartition(":")
    return await asyncio.open_connection(host.strip("[]"), int(port))


async def open_viewer(address: str) -> tuple[asyncio.StreamWriter, asyncio.StreamReader]:
    reader, writer = await connect(address)

    async def write(data: bytes) -> None:
        writer.write(data)
        await writer.drain()

    viewer = Viewer(lambda: reader.read(65536), write)
    async with asyncio.timeout(SECONDS):
        width, height, name = await viewer.handshake()
        assert name == "web1"
        assert await viewer.read_screen() == 4 * width * height
    return writer, reader


@pytest.mark.parametrize("listen", [(), ("--listen", "127.0.0.1:0"), ("--listen", "[::1]:0")])
async def test_viewers_are_served_until_interrupted(
    spawn: Spawn, cluster: ApiNode, listen: tuple[str, ...]
) -> None:
    process = await spawn("vm", "display", "web1", "--output", "json", *listen)
    address = await read_listen_address(process)
    (first, _), (second, rest) = await open_viewer(address), await open_viewer(address)
    first.close()
    async with asyncio.timeout(SECONDS):
        await cluster.cancelled.wait()  # the daemon's call for the first viewer has ended
    process.send_signal(signal.SIGINT)
    _, errors = await asyncio.wait_for(process.communicate(), SECONDS)
    assert process.returncode == 0, errors
    assert b"Stopped serving the display of web1" in errors
    assert b"Traceback" not in errors
    async with asyncio.timeout(SECONDS):
        assert await rest.read() == b""
    second.close()
    with pytest.raises(OSError):
        await connect(address)
    if address.startswith("unix:"):
        assert not Path(address.removeprefix("unix:")).parent.exists()


async def test_socket_is_accessible_only_to_its_owner(spawn: Spawn, tmp_path: Path) -> None:
    path = tmp_path / "screen"
    process = await spawn("vm", "display", "web1", "-o", "json", "--listen", f"unix:{path}")
    assert await read_listen_address(process) == f"unix:{path}"
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    process.send_signal(signal.SIGTERM)
    await asyncio.wait_for(process.communicate(), SECONDS)
    assert not path.exists()


async def test_invalid_viewer_is_disconnected_without_affecting_others(spawn: Spawn) -> None:
    process = await spawn("vm", "display", "web1", "--output", "json")
    address = await read_listen_address(process)
    reader, writer = await connect(address)
    writer.write(b"GET / HTTP/1.1\r\n\r\n")
    async with asyncio.timeout(SECONDS):
        assert b"supports only RFB 003.008" in await reader.read()
    writer.close()
    (other, _) = await open_viewer(address)
    other.close()
    process.send_signal(signal.SIGINT)
    await asyncio.wait_for(process.communicate(), SECONDS)
    assert process.returncode == 0


async def test_vm_without_a_display_is_rejected_before_listening(run: Run) -> None:
    done = await run("vm", "display", "blind")
    assert done.code == 1
    assert "blind has no graphical display" in done.err
    assert "blixard vm update blind --graphics vnc" in done.err
    assert (await run("vm", "display", "nobody")).code == 1


async def test_existing_path_is_not_overwritten(run: Run, tmp_path: Path) -> None:
    taken = tmp_path / "taken"
    taken.write_text("mine")
    done = await run("vm", "display", "web1", "--listen", f"unix:{taken}")
    assert done.code == 1
    assert "cannot listen" in done.err
    assert taken.read_text() == "mine"


def test_listen_addresses_are_parsed() -> None:
    assert parse_listen_address("", "web1") == UnixAddress("", "web1")
    assert parse_listen_address("unix:a b", "web1") == UnixAddress("a b", "web1")
    assert parse_listen_address("127.9.9.9:1", "web1") == TcpAddress("127.9.9.9", 1)
    assert parse_listen_address("[::1]:65535", "web1") == TcpAddress("::1", 65535)


@pytest.mark.parametrize(
    "text",
    [
        *("unix:", "5901", ":5901", "localhost:5901", "127.0.0.1", "127.0.0.1:", "::1:5901"),
        *("0.0.0.0:5901", "192.0.2.1:5901", "[::]:5901", "127.0.0.1:65536", "1.2.3.4.5:1"),
        "[2001:db8::1]:5901",
    ],
)
def test_invalid_and_non_loopback_addresses_are_rejected(text: str) -> None:
    with pytest.raises(typer.BadParameter):
        parse_listen_address(text, "web1")


def test_socket_is_private_from_its_creation(tmp_path: Path) -> None:
    before = os.umask(0)
    try:
        with UnixAddress(str(tmp_path / "s"), "web1").listener():
            assert stat.S_IMODE((tmp_path / "s").stat().st_mode) == 0o600
        assert os.umask(0) == 0, "the umask is restored"
    finally:
        os.umask(before)
