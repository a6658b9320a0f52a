"""The NBD server answers qemu-io and other clients, and survives bad requests."""

from __future__ import annotations

import errno
import random
import socket
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from blixard.fileio import nbd
from blixard.hypervisor.disks.nbd import connect_unix
from blixard.hypervisor.host.unix_listener import listen
from blixard.images.streaming.nbd_server import CONNECTIONS_MAX, NbdServer
from blixard.images.streaming.trace import TraceRecorder
from blixard.model.replicated.boot_traces import CHUNKS_MAX, RUNS_MAX
from tests.support.images.exports import BytesExport

CONTENT = random.Random(5).randbytes((1 << 20) + 100)  # not a multiple of the sector size
SLOW_FROM = 1 << 19


@pytest.fixture
def export() -> BytesExport:
    return BytesExport(CONTENT, SLOW_FROM)


@pytest.fixture
def path(tmp_path: Path, export: BytesExport) -> Iterator[Path]:
    server = NbdServer(listen(tmp_path / "nbd"), export)
    yield tmp_path / "nbd"
    export.arrived.set()
    server.close()


def open_export(path: Path) -> socket.socket:
    client = connect_unix(path)
    nbd.receive_exactly(client, nbd.GREETING.size)
    client.sendall(struct.pack(">I", nbd.FIXED_NEWSTYLE))
    client.sendall(nbd.OPTION.pack(nbd.OPTION_MAGIC, nbd.OPT_GO, 6) + bytes(6))
    nbd.receive_exactly(client, 2 * nbd.OPTION_REPLY.size + 12)
    return client


def send(client: socket.socket, handle: int, offset: int, length: int, command: int = 0) -> None:
    client.sendall(nbd.REQUEST.pack(nbd.REQUEST_MAGIC, 0, command, handle, offset, length))


def receive(client: socket.socket, length: int) -> tuple[int, int | bytes]:
    """Return the next reply's handle, and its data or error number."""
    _, error, handle = nbd.REPLY.unpack(nbd.receive_exactly(client, nbd.REPLY.size))
    return handle, error or nbd.receive_exactly(client, length)


def test_qemu_reads_the_export_and_cannot_write(path: Path, export: BytesExport) -> None:
    export.arrived.set()
    url = f"nbd+unix:///image?socket={path.name}"
    convert = ["qemu-img", "convert", "-f", "raw", "-O", "raw", url, "copy"]
    subprocess.run(convert, check=True, cwd=path.parent, timeout=60)
    assert (path.parent / "copy").read_bytes() == CONTENT + bytes(412)
    write = ["qemu-io", "-f", "raw", "-c", "write 0 512", url]
    assert subprocess.run(write, check=False, cwd=path.parent, capture_output=True).returncode


@pytest.mark.parametrize("is_lost", [False, True])
def test_waiting_read_delays_no_other_read(path: Path, export: BytesExport, is_lost: bool) -> None:
    with open_export(path) as client:
        send(client, 1, SLOW_FROM, 16)
        send(client, 2, 0, 16)
        assert receive(client, 16) == (2, CONTENT[:16])
        export.is_lost = is_lost
        export.arrived.set()
        assert receive(client, 16) == (1, errno.EIO if is_lost else CONTENT[SLOW_FROM:][:16])


@pytest.mark.parametrize(
    ("offset", "length", "command"),
    [(len(CONTENT) + 412, 1, 0), (2**64 - 1, 2, 0), (0, 0, 0), (0, 2**32 - 1, 0), (0, 1, 99)],
)
def test_invalid_request_is_refused(path: Path, offset: int, length: int, command: int) -> None:
    with open_export(path) as client:
        send(client, 1, offset, length, command)
        assert receive(client, 0) == (1, errno.EINVAL)
        send(client, 2, 0, 4)
        assert receive(client, 4) == (2, CONTENT[:4])


def test_excess_connections_are_closed(path: Path) -> None:
    clients = [open_export(path) for _ in range(CONNECTIONS_MAX)]
    with connect_unix(path) as extra:
        assert extra.recv(1) == b""
    for client in clients:
        client.close()


def test_trace_lists_first_reads_in_order_up_to_its_limits() -> None:
    recorder, chunk = TraceRecorder(), 64 << 10
    for offset, length in ((0, 512), (5 * chunk, 2 * chunk), (100, 1), (7 * chunk - 1, 2)):
        recorder.record(offset, length)
    assert recorder.runs == ((0, 1), (5, 3))
    recorder.record(0, 2 * CHUNKS_MAX * chunk)
    assert sum(count for _, count in recorder.runs) == CHUNKS_MAX
    scattered = TraceRecorder()
    for index in range(2 * RUNS_MAX):
        scattered.record(2 * index * chunk, 1)
    assert len(scattered.runs) == RUNS_MAX
