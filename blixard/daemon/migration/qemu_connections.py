"""Watches and aborts the TCP connections between the two QEMU processes of a migration.

QEMU does not notice a dead peer for many minutes. During the switchover, QEMU does not even respond
to a request to abort the migration, because QEMU holds its global lock while it sends. The only way
to unblock QEMU is to reset its connections from outside the process. libvirt then resumes the guest
on the source.
"""

from __future__ import annotations

import uuid
from contextlib import suppress
from pathlib import Path

import msgspec
import structlog

from blixard.hypervisor.host import tcp_sockets

_log = structlog.get_logger(__name__)


class QemuConnections(msgspec.Struct, frozen=True, kw_only=True):
    """The connections of one migration attempt, as one of the two hosts sees them.

    :param ports: the ports on the target.
    :param target_address: on the source, the target's IP address. On the target, ''.
    """

    ports: tuple[int, ...]
    target_address: str = ""

    def has_started(self) -> bool:
        """Return whether QEMU listens (target) or connects (source).

        QEMU has then loaded its certificates.
        """
        try:
            if self.target_address:
                return bool(self._open_sockets())
            return any(tcp_sockets.is_listening(port) for port in self.ports)
        except OSError:
            return False

    def abort(self) -> None:
        """Reset the connections that are open."""
        try:
            for connection in self._open_sockets():
                tcp_sockets.abort(connection)
        except OSError as error:
            _log.warning("cannot abort the connections of a migration", error=str(error))

    def record(self, directory: Path) -> Path:
        """Write a file for `abort_recorded`, and return its path. Raises OSError."""
        directory.mkdir(exist_ok=True)
        path = directory / f"{uuid.uuid4()}.json"
        path.write_bytes(msgspec.json.encode(self))
        return path

    def _open_sockets(self) -> list[tcp_sockets.TcpSocket]:
        address = self.target_address
        return [
            connection
            for port in self.ports
            for connection in (
                tcp_sockets.outgoing(address, port) if address else tcp_sockets.incoming(port)
            )
        ]


def abort_recorded(directory: Path) -> None:
    """Abort the QEMU connections that the previous daemon recorded before it was killed.

    That daemon monitored the other node with heartbeats. If the connections stayed open, nothing
    would detect a dead peer on them.
    """
    for path in directory.glob("*.json"):
        # The file is incomplete if the daemon was killed while writing it.
        with suppress(OSError, msgspec.MsgspecError):
            msgspec.json.decode(path.read_bytes(), type=QemuConnections).abort()
        path.unlink(missing_ok=True)
