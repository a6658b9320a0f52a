"""The tunnel limits the unsent data of the memory stream."""

from __future__ import annotations

import os
import socket
from pathlib import Path

import pytest

from blixard import syscalls
from blixard.fileio.descriptors import closing_fd
from tests.support.migration.tunnels import Guest, TunnelHost, open_stream, open_tunnel


def count_limited_sockets(pid: int) -> int:
    count = 0
    with closing_fd(syscalls.pidfd_open(pid)) as pidfd:
        for path in filter(Path.is_socket, Path(f"/proc/{pid}/fd").iterdir()):
            with socket.socket(fileno=syscalls.pidfd_getfd(pidfd, int(path.name))) as duplicate:
                if duplicate.proto == socket.IPPROTO_TCP:
                    count += duplicate.getsockopt(duplicate.proto, syscalls.TCP_NOTSENT_LOWAT) > 0
    return count


@pytest.mark.skipif(os.geteuid() != 0, reason="inspecting the tunnel process needs root")
async def test_only_the_memory_stream_is_limited(hosts: list[TunnelHost], guest: Guest) -> None:
    await open_tunnel(hosts)
    data = bytes(1 << 20)
    for stream, expected in (("disks", 0), ("memory", 1)):
        (_, writer), (reader, _) = await open_stream(hosts, guest, stream)
        writer.write(data)
        assert await reader.readexactly(len(data)) == data
        assert count_limited_sockets(hosts[0].pid) == expected
        writer.close()
