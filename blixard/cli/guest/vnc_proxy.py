"""Opens local listening sockets for programs such as VNC viewers."""

from __future__ import annotations

import ipaddress
import os
import re
import socket
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import typer

_OPTION = "--listen"
_TCP = re.compile(r"(?:\[(?P<six>[0-9a-fA-F:]+)\]|(?P<four>[0-9.]+)):(?P<port>[0-9]{1,5})")
_PORT_MAX = 65535


@dataclass(frozen=True)
class Listener:
    """A bound socket, its address in --listen syntax, and the same address for a VNC viewer."""

    socket: socket.socket
    address: str
    viewer: str


@dataclass(frozen=True)
class UnixAddress:
    """A Unix socket path. An empty path means a socket in a new private directory."""

    path: str
    name: str

    @contextmanager
    def listener(self) -> Iterator[Listener]:
        """Bind a socket that only the caller can use, and remove its file on exit.

        :raises OSError: if the socket cannot be created. An existing file is not replaced.
        """
        if self.path:
            with _bind_unix(Path(self.path)) as listener:
                yield listener
        else:
            with (
                tempfile.TemporaryDirectory(prefix="blixard-") as directory,
                _bind_unix(Path(directory, f"{self.name}.vnc")) as listener,
            ):
                yield listener


@contextmanager
def _bind_unix(path: Path) -> Iterator[Listener]:
    with socket.socket(socket.AF_UNIX) as sock:
        previous_umask = os.umask(0o177)  # so that other users can never connect, even briefly
        try:
            sock.bind(str(path))
        finally:
            os.umask(previous_umask)
        try:
            yield Listener(sock, f"unix:{path}", str(path))
        finally:
            path.unlink(missing_ok=True)


@dataclass(frozen=True)
class TcpAddress:
    """A loopback address and port. Port 0 selects any free port."""

    host: str
    port: int

    @contextmanager
    def listener(self) -> Iterator[Listener]:
        """Bind the socket, or raise OSError if the port is in use."""
        is_ipv6 = ":" in self.host
        with socket.socket(socket.AF_INET6 if is_ipv6 else socket.AF_INET) as sock:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            sock.bind((self.host, self.port))
            port = sock.getsockname()[1]
            host = f"[{self.host}]" if is_ipv6 else self.host
            yield Listener(sock, f"{host}:{port}", f"{host}::{port}")


def parse_listen_address(text: str, name: str) -> UnixAddress | TcpAddress:
    """Parse the value of ``--listen``. `name` is used for the default socket's file name.

    :raises typer.BadParameter: unless the address is a Unix socket or a loopback address.
    """
    if not text:
        return UnixAddress("", name)
    if text.startswith("unix:") and len(text) > len("unix:"):
        return UnixAddress(text.removeprefix("unix:"), name)
    match = _TCP.fullmatch(text)
    if match is None or int(match["port"]) > _PORT_MAX:
        raise typer.BadParameter("use unix:PATH or 127.0.0.1:PORT", param_hint=_OPTION)
    host = match["six"] or match["four"]
    try:
        loopback = ipaddress.ip_address(host).is_loopback
    except ValueError:
        loopback = False
    if not loopback:
        raise typer.BadParameter(
            "must be a loopback address, because the viewer's connection is neither "
            "authenticated nor encrypted. To connect from another machine, use ssh -L",
            param_hint=_OPTION,
        )
    return TcpAddress(host, int(match["port"]))
