"""The child process that limits the unsent data in the sockets of a QEMU process.

Neither libvirt nor QEMU has a parameter for that, so this process duplicates QEMU's descriptors.
Root would need CAP_SYS_PTRACE for the duplication, but QEMU's own user needs no capability.
"""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path

from blixard import syscalls
from blixard.dataplane.send_queue import limit_unsent
from blixard.dataplane.sidecar.confinement import switch_user


def main() -> None:
    """Take QEMU's PID and the target's address and port as arguments, and print the limit."""
    pid, address, port = int(sys.argv[1]), sys.argv[2], int(sys.argv[3])
    try:
        owner = Path(f"/proc/{pid}").stat()
        if (owner.st_uid, owner.st_gid) != (os.getuid(), os.getgid()):
            # Switching after the exec leaves this process undumpable, so QEMU cannot trace it.
            switch_user(owner.st_uid, owner.st_gid)
        connections = [found for found in _sockets_of(pid) if _has_peer(found, address, port)]
        if not connections:
            sys.exit(f"process {pid} has no connection to port {port} of {address}")
        sys.stdout.write(str(limit_unsent(connections)))
    except OSError as error:
        sys.exit(f"cannot access the sockets of process {pid}: {error.strerror}")


def _sockets_of(pid: int) -> Iterator[socket.socket]:
    pidfd = syscalls.pidfd_open(pid)
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):  # QEMU has just closed the descriptor
            # Do not follow the link, which can lead to a disk on a hung mount.
            if str(descriptor.readlink()).startswith("socket:"):
                yield socket.socket(fileno=syscalls.pidfd_getfd(pidfd, int(descriptor.name)))


def _has_peer(candidate: socket.socket, address: str, port: int) -> bool:
    if candidate.proto != socket.IPPROTO_TCP:
        return False
    try:
        peer_address, peer_port, *_ = candidate.getpeername()
    except OSError:  # not connected
        return False
    return (ip_address(peer_address).packed, peer_port) == (ip_address(address).packed, port)


if __name__ == "__main__":
    main()
