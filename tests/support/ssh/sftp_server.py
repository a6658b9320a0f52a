"""A paramiko SFTP server that can report wrong sizes, stall and return short reads."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import paramiko


@dataclass(frozen=True)
class Behaviour:
    """How the server presents its only file.

    `size` is the reported size (None: not reported, -1: the true size). `part` is the maximum size
    of a read. Reads at or beyond the offset `stall_at` are never answered.
    """

    content: bytes
    size: int | None = -1
    part: int = 1 << 20
    stall_at: int | None = None
    mode: int | None = 0o100644


class _Handle(paramiko.SFTPHandle):
    def __init__(self, behaviour: Behaviour, released: threading.Event) -> None:
        super().__init__()
        self._behaviour = behaviour
        self._released = released

    def read(self, offset: int, length: int) -> bytes | int:
        if self._behaviour.stall_at is not None and offset >= self._behaviour.stall_at:
            self._released.wait()
        data = self._behaviour.content[offset : offset + min(length, self._behaviour.part)]
        return data or paramiko.SFTP_EOF

    def stat(self) -> paramiko.SFTPAttributes:
        return _attributes(self._behaviour)

    def close(self) -> None:
        """Do nothing, because no real file is open."""


def _attributes(behaviour: Behaviour) -> paramiko.SFTPAttributes:
    attributes = paramiko.SFTPAttributes()
    attributes.st_mode = behaviour.mode
    attributes.st_size = len(behaviour.content) if behaviour.size == -1 else behaviour.size
    return attributes


@dataclass
class SftpServer:
    """The server's port, its known_hosts line, and the number of connections so far."""

    port: int
    known: str
    connections: int = 0


@contextmanager
def sftp_server(behaviour: Behaviour, home: Path) -> Iterator[SftpServer]:
    """Run a server that accepts any public key. `home` is the path of its private host key."""
    key = paramiko.Ed25519Key.from_private_key_file(str(home))
    released = threading.Event()

    class Files(paramiko.SFTPServerInterface):
        def stat(self, path: str) -> paramiko.SFTPAttributes:
            return _attributes(behaviour)

        def open(self, path: str, flags: int, attr: object) -> _Handle:
            return _Handle(behaviour, released)

    class AcceptAll(paramiko.ServerInterface):
        def check_auth_publickey(self, username: str, key: object) -> int:
            return paramiko.AUTH_SUCCESSFUL

        def check_channel_request(self, kind: str, chanid: int) -> int:
            return paramiko.OPEN_SUCCEEDED

    listener = socket.create_server(("127.0.0.1", 0))
    port = listener.getsockname()[1]
    state = SftpServer(port, f"[127.0.0.1]:{port} {key.get_name()} {key.get_base64()}\n")
    transports: list[paramiko.Transport] = []

    def accept() -> None:
        while True:
            try:
                sock, _ = listener.accept()
            except OSError:
                return
            state.connections += 1
            transport = paramiko.Transport(sock)
            transports.append(transport)
            transport.add_server_key(key)
            transport.set_subsystem_handler("sftp", paramiko.SFTPServer, Files)
            transport.start_server(event=threading.Event(), server=AcceptAll())

    thread = threading.Thread(target=accept)
    thread.start()
    try:
        yield state
    finally:
        released.set()
        listener.shutdown(socket.SHUT_RDWR)
        listener.close()
        thread.join()
        for transport in transports:
            transport.close()


@contextmanager
def raw_server(first: bytes) -> Iterator[int]:
    """Run a server that sends `first` to each client and nothing more. Yield its port."""
    listener = socket.create_server(("127.0.0.1", 0))
    peers: list[socket.socket] = []

    def accept() -> None:
        while True:
            try:
                sock, _ = listener.accept()
            except OSError:
                return
            peers.append(sock)
            sock.settimeout(5)
            try:
                sock.sendall(first)
            except OSError:
                continue

    thread = threading.Thread(target=accept)
    thread.start()
    try:
        yield listener.getsockname()[1]
    finally:
        listener.shutdown(socket.SHUT_RDWR)
        listener.close()
        thread.join()
        for peer in peers:
            peer.close()
