"""Runs OpenSSH's sshd on loopback, and a proxy in front of it that cuts connections."""

from __future__ import annotations

import asyncio
import getpass
import shutil
import socket
import subprocess
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from pathlib import Path


@dataclass(frozen=True)
class Sshd:
    """A running server, with its host key (``TYPE BASE64``) and an authorized user key."""

    port: int
    user: str
    host_key: str
    key_file: Path

    def known_hosts_line(self, port: int | None = None, host: str = "127.0.0.1") -> str:
        """Return the server's known_hosts line, optionally for another port or host."""
        return f"[{host}]:{port or self.port} {self.host_key}\n"


def find_sshd() -> str | None:
    """Return the path of sshd, or None."""
    return shutil.which("sshd", path="/usr/sbin:/usr/bin")


def make_key(path: Path, kind: str = "ed25519", passphrase: str = "") -> Path:
    """Generate a key pair at `path` and return the private key's path."""
    bits = ("-b", "2048") if kind == "rsa" else ()
    keygen = ["ssh-keygen", "-q", "-t", kind, *bits, "-N", passphrase, "-f", str(path)]
    subprocess.run(keygen, check=True)
    return path


@contextmanager
def sshd(
    home: Path, *options: str, key_kind: str = "ed25519", address: str = "127.0.0.1"
) -> Iterator[Sshd]:
    """Run sshd, with SFTP and no passwords."""
    home.chmod(0o700)
    host, user = make_key(home / "host", key_kind), make_key(home / "user")
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1]
    config = home / "sshd_config"
    lines = (
        *options,
        f"Port {port}",
        f"ListenAddress {address}",
        f"HostKey {host}",
        "PidFile none",
        f"AuthorizedKeysFile {user}.pub",
        "StrictModes no",
        "UsePAM no",
        "PermitRootLogin yes",
        "PasswordAuthentication no",
        "Subsystem sftp internal-sftp",
    )
    config.write_text("\n".join(lines) + "\n")
    Path("/run/sshd").mkdir(mode=0o755, exist_ok=True)
    server = subprocess.Popen(
        [str(find_sshd()), "-D", "-e", "-f", str(config)], stderr=subprocess.PIPE
    )
    assert server.stderr is not None
    while b"Server listening" not in (line := server.stderr.readline()):
        assert line, "sshd ended before it listened"
    public = (home / "host.pub").read_text().split()
    try:
        yield Sshd(port, getpass.getuser(), " ".join(public[:2]), user)
    finally:
        server.terminate()
        server.wait()
        server.stderr.close()


@dataclass
class Proxy:
    """A proxy's state. `cuts` has, per connection, the bytes from the server after which it ends.

    `bytes_forwarded` counts the bytes forwarded from the server, per connection.
    """

    port: int
    cuts: list[int]
    connections: int = 0
    bytes_forwarded: list[int] = field(default_factory=list)
    started: asyncio.Event = field(default_factory=asyncio.Event)
    finished: asyncio.Event = field(default_factory=asyncio.Event)
    _disconnect: asyncio.Event = field(default_factory=asyncio.Event)

    def cut(self) -> None:
        """Close all current connections."""
        self._disconnect.set()
        self._disconnect = asyncio.Event()


@asynccontextmanager
async def proxy(to_port: int, *cuts: int) -> AsyncIterator[Proxy]:
    """Run a proxy on loopback. Connections beyond those listed in `cuts` are not cut."""
    state = Proxy(0, list(cuts))
    async with asyncio.TaskGroup() as group:

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            cut = state.cuts[state.connections] if state.connections < len(state.cuts) else None
            state.connections += 1
            state.bytes_forwarded.append(0)
            server_reader, back = await asyncio.open_connection("127.0.0.1", to_port)
            outward = group.create_task(_pump(reader, back))
            inward = group.create_task(_pump(server_reader, writer, state.bytes_forwarded, cut))
            order = group.create_task(state._disconnect.wait())
            state.started.set()
            await asyncio.wait({outward, inward, order}, return_when=asyncio.FIRST_COMPLETED)
            order.cancel()
            for end in (writer, back):
                end.close()
            await asyncio.wait({outward, inward})
            state.finished.set()

        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        state.port = server.sockets[0].getsockname()[1]
        try:
            yield state
        finally:
            server.close()


async def _pump(
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
    bytes_forwarded: list[int] | None = None,
    remaining: int | None = None,
) -> None:
    """Forward bytes until one end closes or `remaining` bytes have been sent."""
    own = len(bytes_forwarded or ()) - 1
    try:
        while remaining != 0 and (data := await reader.read(min(remaining or 65536, 65536))):
            writer.write(data)
            await writer.drain()
            remaining = None if remaining is None else remaining - len(data)
            if bytes_forwarded is not None:
                bytes_forwarded[own] += len(data)
    except ConnectionError:
        return
