"""A tunnel forwards three sockets between hosts, through real processes and TLS."""

from __future__ import annotations

import asyncio
import hashlib
import os
import pickle
import signal
import stat
import subprocess
import sys
from pathlib import Path

import pytest

from blixard.daemon.migration import tunnels
from tests.support.migration.tunnels import (
    NAMES,
    Guest,
    TunnelHost,
    open_stream,
    open_tunnel,
    second_guest_sockets,
)
from tests.support.programs.daemon import ROOT


async def test_prestarted_process_is_reused(hosts: list[TunnelHost]) -> None:
    await asyncio.gather(*(host.tunnels.prestart() for host in hosts[:2]))
    ready = [host.pid for host in hosts[:2]]
    await open_tunnel(hosts)
    assert [host.pid for host in hosts[:2]] == ready


@pytest.mark.parametrize("scale", [1, pytest.param(10, marks=pytest.mark.slow)])
async def test_three_streams_transfer_both_ways_concurrently(
    hosts: list[TunnelHost], guest: Guest, scale: int
) -> None:
    """Transfers 20 MiB, or 200 MiB in the slow variant."""
    tunnel = await open_tunnel(hosts)
    total = 0

    async def send(writer: asyncio.StreamWriter, count: int) -> bytes:
        digest = hashlib.sha256()
        for _ in range(count):
            chunk = os.urandom(1 << 20)
            digest.update(chunk)
            writer.write(chunk)
            await writer.drain()
        writer.write_eof()  # the other direction stays open
        return digest.digest()

    async def receive(reader: asyncio.StreamReader) -> bytes:
        nonlocal total
        digest = hashlib.sha256()
        while chunk := await reader.read(1 << 20):
            digest.update(chunk)
            total += len(chunk)
        return digest.digest()

    async def exchange(name: str, out: int, back: int) -> None:
        source, target = await open_stream(hosts, guest, name)
        sent, received, answered, reply_received = await asyncio.gather(
            send(source[1], out), receive(target[0]), send(target[1], back), receive(source[0])
        )
        assert (received, reply_received) == (sent, answered)
        source[1].close()
        target[1].close()

    await asyncio.gather(
        exchange("control", scale, 2 * scale),
        exchange("disks", 5 * scale, scale),
        exchange("memory", 11 * scale, 0),
    )
    out, back = 17 * scale << 20, 3 * scale << 20
    assert total == out + back
    await tunnel.close()
    assert await tunnel.wait_ended() == "the tunnel was closed"
    assert hosts[0].bytes_forwarded == {"sent": out, "received": back}
    while hosts[1].bytes_forwarded != {"sent": back, "received": out}:
        await asyncio.sleep(0.01)  # the target sees the close slightly later


async def test_sockets_are_private_and_removed_on_close(
    hosts: list[TunnelHost], guest: Guest
) -> None:
    tunnel = await open_tunnel(hosts)
    directory = hosts[0].vm
    assert stat.S_IMODE(directory.stat().st_mode) == 0o711
    assert {path.name: stat.S_IMODE(path.stat().st_mode) for path in directory.iterdir()} == (
        dict.fromkeys(NAMES, 0o600)
    )
    await tunnel.close()
    assert not directory.exists()


async def test_a_guest_that_listens_late_is_reached(hosts: list[TunnelHost]) -> None:
    guest = Guest(hosts[1])
    tunnel = await open_tunnel(hosts)
    source = await asyncio.open_unix_connection(hosts[0].sockets.disks)
    source[1].write(b"early")
    await guest.listen("disks")
    target = await guest.accepted["disks"].get()
    assert await target[0].readexactly(5) == b"early"
    await tunnel.close()
    await guest.close()


async def test_a_guest_that_does_not_listen_ends_the_tunnel(
    hosts: list[TunnelHost], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tunnels.tunnel_sockets, "CONNECT_TIMEOUT_SECONDS", 0.1)
    tunnel = await open_tunnel(hosts)
    source = await asyncio.open_unix_connection(hosts[0].sockets.memory)
    assert await source[0].read() == b""
    assert (
        "n2: cannot connect the memory stream to its local destination: cannot connect to"
        in await tunnel.wait_ended()
    )


async def test_stalled_stream_does_not_block_the_others(
    hosts: list[TunnelHost], guest: Guest
) -> None:
    tunnel = await open_tunnel(hosts)
    (_, stuck), _ = await open_stream(hosts, guest, "memory")
    source, target = await open_stream(hosts, guest, "control")
    stuck.transport.set_write_buffer_limits(0)
    with pytest.raises(TimeoutError):  # fill all buffers
        while True:
            stuck.write(bytes(1 << 20))
            await asyncio.wait_for(stuck.drain(), 0.5)
    source[1].write(b"ping")
    assert await target[0].readexactly(4) == b"ping"
    target[1].write(b"pong")
    assert await source[0].readexactly(4) == b"pong"
    await tunnel.close()


async def test_frozen_peer_is_detected_and_all_streams_are_closed(
    hosts: list[TunnelHost], guest: Guest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tunnels, "PEER_TIMEOUT_SECONDS", 2.0)
    tunnel = await open_tunnel(hosts)
    ends = [await open_stream(hosts, guest, name) for name in NAMES]
    os.kill(hosts[1].pid, signal.SIGSTOP)
    try:
        assert await tunnel.wait_ended() == "no heartbeat from n2 for 2 seconds"
        for source, _ in ends:
            assert await source[0].read() == b""
        assert not Path(hosts[0].sockets.control).exists()
    finally:
        os.kill(hosts[1].pid, signal.SIGCONT)
    for _, target in ends:
        assert await target[0].read() == b""


@pytest.mark.parametrize("killed", [0, 1])
async def test_killed_tunnel_process_closes_all_streams(
    hosts: list[TunnelHost], guest: Guest, killed: int
) -> None:
    tunnel = await open_tunnel(hosts)
    ends = [await open_stream(hosts, guest, name) for name in NAMES]
    os.kill(hosts[killed].pid, signal.SIGKILL)
    for source, target in ends:
        assert await source[0].read() == await target[0].read() == b""
    expected = ("the tunnel process exited", "the connection to n2 failed")
    assert expected[killed] in await tunnel.wait_ended()
    await (await open_tunnel(hosts)).close()  # starts a new process


async def test_killed_daemon_closes_all_streams(hosts: list[TunnelHost], guest: Guest) -> None:
    """The tunnel process detects that its daemon has exited, whatever the cause."""
    n1, n2, _ = hosts
    offer = await n2.tunnels.admit("n1", "move-1", n2.sockets)
    arguments = pickle.dumps((n1.vm.parents[1], n1.members, n1.credentials, offer))
    daemon = await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", "from tests.support.migration import tunnels; tunnels.be_source()"),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        cwd=ROOT,
    )
    assert daemon.stdin is not None
    assert daemon.stdout is not None
    daemon.stdin.write(arguments)
    daemon.stdin.write_eof()
    try:
        assert await daemon.stdout.readline() == b"open\n"
        ends = [await open_stream(hosts, guest, name) for name in NAMES]
    finally:
        daemon.kill()
    for source, target in ends:
        assert await source[0].read() == await target[0].read() == b""
    await daemon.wait()


async def test_daemon_shutdown_closes_all_streams(hosts: list[TunnelHost], guest: Guest) -> None:
    tunnel = await open_tunnel(hosts)
    ends = [await open_stream(hosts, guest, name) for name in NAMES]
    await hosts[1].tunnels.close()
    assert await tunnel.wait_ended() == "n2: the node is stopping"
    for source, target in ends:
        assert await source[0].read() == await target[0].read() == b""


async def test_tunnels_in_opposite_directions_are_independent(
    hosts: list[TunnelHost], guest: Guest
) -> None:
    n1, n2, _ = hosts
    out = await open_tunnel(hosts)
    other = Guest(n1)
    back_from, back_to = second_guest_sockets(n2), second_guest_sockets(n1)
    Path(back_to.memory).parent.mkdir()
    offer = await n1.tunnels.admit("n2", "move-2", back_to)
    back = await n2.tunnels.open(offer, back_from)
    server = await asyncio.start_unix_server(other.accept_callback("memory"), back_to.memory)
    source, target = await open_stream(hosts, guest, "memory")
    returning = await asyncio.open_unix_connection(back_from.memory)
    source[1].write(b"out")
    returning[1].write(b"back")
    assert await target[0].readexactly(3) == b"out"
    arrived = await other.accepted["memory"].get()
    assert await arrived[0].readexactly(4) == b"back"
    await out.close()
    returning[1].write(b"on")
    assert await arrived[0].readexactly(2) == b"on"
    await back.close()
    server.close()
