"""The daemon limits the unsent data in the migration sockets of another process."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from structlog.testing import capture_logs

from blixard import syscalls
from blixard.dataplane.send_queue import UNSENT_BYTES_MAX, UNSENT_BYTES_MIN, unsent_limit
from blixard.hypervisor.contract.migration import NativeEndpoint
from blixard.hypervisor.host import send_queue_process
from blixard.hypervisor.libvirt.domain import observe
from blixard.hypervisor.libvirt.migration import send_queues
from blixard.hypervisor.libvirt.migration.progress import MIB, JobStats

UUID = "7147a9df-2d1f-44fa-b05b-d6b38f9112b4"
ADDRESS, NOBODY = "127.0.0.1", 65534

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="switching users needs root")
_YAMA = Path("/proc/sys/kernel/yama/ptrace_scope")
needs_tracing = pytest.mark.skipif(
    _YAMA.exists() and int(_YAMA.read_text()) > 0, reason="Yama forbids pidfd_getfd"
)


class SocketOwner(NamedTuple):
    """A process in the place of QEMU, and the test's duplicates of its TCP sockets."""

    pid: int
    target: NativeEndpoint
    memory: list[socket.socket]
    unrelated: list[socket.socket]


@pytest.fixture
def qemu(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[SocketOwner]:
    with ExitStack() as stack:
        keep = stack.enter_context
        memory_server, disks_server = (keep(socket.create_server((ADDRESS, 0))) for _ in range(2))
        port, disks_port = memory_server.getsockname()[1], disks_server.getsockname()[1]
        other_host = keep(socket.create_server(("127.0.0.2", port)))
        servers = (memory_server, memory_server, disks_server, other_host)
        tcp = [keep(socket.create_connection(server.getsockname())) for server in servers]
        tcp.append(memory_server)
        fds = [inherited.fileno() for inherited in (*tcp, *map(keep, socket.socketpair()))]
        user: dict[str, Any] = {"user": NOBODY, "group": NOBODY} if os.geteuid() == 0 else {}
        command, pipe = ["sh", "-c", "echo; read line", UUID], subprocess.PIPE
        process = keep(subprocess.Popen(command, stdin=pipe, stdout=pipe, pass_fds=fds, **user))
        assert process.stdout is not None and process.stdout.readline()
        (tmp_path / "web.pid").write_text(str(process.pid))
        monkeypatch.setattr(observe, "RUNTIME_DIRECTORY", tmp_path)
        target = NativeEndpoint(
            address=ADDRESS, disks_port=disks_port, memory_port=port, server_name="target"
        )
        yield SocketOwner(process.pid, target, tcp[:2], tcp[2:])


def limits_of(sockets: list[socket.socket]) -> set[int]:
    return {tcp.getsockopt(socket.IPPROTO_TCP, syscalls.TCP_NOTSENT_LOWAT) for tcp in sockets}


@needs_tracing
async def test_only_the_memory_connections_are_limited(qemu: SocketOwner) -> None:
    with capture_logs() as logs:
        await send_queues.shorten("web", UUID, qemu.target)
    assert limits_of(qemu.memory) == {logs[0]["bytes"]} != {0}
    assert limits_of(qemu.unrelated) == {0}
    assert all(os.get_blocking(connection.fileno()) for connection in qemu.memory)


@needs_root
@needs_tracing
def test_child_needs_only_the_capabilities_to_switch_users(qemu: SocketOwner) -> None:
    confined = ["setpriv", "--inh-caps=-all", "--bounding-set=-all,+setuid,+setgid,+dac_override"]
    child = [sys.executable, "-m", send_queue_process.__name__]
    arguments = [str(qemu.pid), ADDRESS, str(qemu.target.memory_port)]
    limit = int(subprocess.check_output([*confined, *child, *arguments]))
    assert limits_of(qemu.memory) == {limit} != {0}


async def test_failure_is_only_logged(qemu: SocketOwner) -> None:
    target = NativeEndpoint(address="::1", disks_port=1, memory_port=2, server_name="target")
    with capture_logs() as logs:
        await send_queues.shorten("web", UUID, target)
    assert f"process {qemu.pid}" in logs[0]["error"]
    assert limits_of(qemu.memory) == {0}


@pytest.mark.parametrize(
    ("delivered_bytes", "busy_microseconds", "limit"),
    [
        (125_000_000, 10_000_000, 312_500),
        (250_000, 1_000_000, UNSENT_BYTES_MIN),
        (MIB, 0, UNSENT_BYTES_MAX),
    ],
)
def test_limit_follows_the_rate(delivered_bytes: int, busy_microseconds: int, limit: int) -> None:
    assert unsent_limit(delivered_bytes, busy_microseconds) == limit


@pytest.mark.parametrize(
    ("earlier_mib", "sent_mib", "remaining_mib", "expected"),
    [
        pytest.param(500, 6, 60, True, id="near the end"),
        pytest.param(500, 6, 70, False, id="far from the end"),
        pytest.param(500, 100, 60, False, id="fast link"),
        pytest.param(0, 6, 60, False, id="rate unknown"),
        pytest.param(500, 6, 0, False, id="all sent"),
    ],
)
def test_queues_are_shortened_near_the_end_of_a_slow_migration(
    earlier_mib: int, sent_mib: int, remaining_mib: int, expected: bool
) -> None:
    previous = JobStats(time_elapsed=9000, memory_processed=earlier_mib * MIB)
    stats = JobStats(
        time_elapsed=9500,
        memory_processed=(earlier_mib + sent_mib) * MIB,
        memory_remaining=remaining_mib * MIB,
    )
    assert send_queues.should_shorten(stats, previous) is expected
