"""Downloads a file over SFTP.

The server must have a permitted address and a known host key. This node logs in with a private key.

paramiko blocks, so each connection has its own thread. When the caller is cancelled, the socket is
shut down, which interrupts every blocked call.
"""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import KW_ONLY, dataclass
from ipaddress import ip_address
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
from yarl import URL

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.dedicated_thread import DedicatedThread
from blixard.images.remote.addresses import Network
from blixard.images.remote.known_hosts import SSH_PORT, KnownKeys, known_keys
from blixard.images.remote.replies import Body, Position, Retry, download_error
from blixard.images.remote.resolving import DownloadInterruptedError, Resolver, permitted_addresses
from blixard.images.remote.urls import sftp_path
from blixard.model.errors import BlixardError, Code

if TYPE_CHECKING:
    from blixard.images.remote.sftp_file import SftpFile
    from blixard.images.remote.ssh_session import Key

KNOWN_HOSTS_BYTES_MAX = 16 << 20


class SftpCredentials(msgspec.Struct, frozen=True, kw_only=True):
    """This node's SFTP credentials. SFTP imports are refused unless both files are set.

    :param known_hosts_file: the accepted host keys, in OpenSSH's known_hosts format.
    :param key_file: the private key with which this node logs in.
    """

    known_hosts_file: Path | None = None
    key_file: Path | None = None


@dataclass(frozen=True)
class SftpClient:
    """Opens files on SFTP servers. See `blixard.images.remote.connect.Connector` for parameters."""

    credentials: SftpCredentials
    _: KW_ONLY
    allowed: tuple[Network, ...]
    resolve: Resolver
    connect_seconds: float
    idle_seconds: float

    @asynccontextmanager
    async def read(
        self, url: URL, position: Position
    ) -> AsyncIterator[tuple[AsyncIterator[bytes], Body | Retry]]:
        """Open a file for reading from `position`, and disconnect on exit.

        Yields an iterator over the bytes and an outcome. The outcome is either a `Body`, which
        gives the file offset of the first byte, or a `Retry` if the download must start again.

        :raises DownloadInterruptedError: also during iteration, if the connection breaks or times
            out, or if the file changes while it is read.
        :raises BlixardError: with field ``url``: PERMISSION_DENIED for a forbidden address;
            NOT_FOUND; FAILED_PRECONDITION if this node has no SFTP credentials, the host key is
            unknown, or the path is not a readable file.
        """
        host, port = url.raw_host, url.port or SSH_PORT
        assert host is not None
        connect, key, known = await self._load_credentials(host, port)
        addresses = await permitted_addresses(
            host,
            port,
            allowed=self.allowed,
            resolve=self.resolve,
            timeout_seconds=self.connect_seconds,
        )
        sock = await _connect(addresses, port, self.connect_seconds)
        thread = DedicatedThread("sftp", lambda: _shut_down(sock))
        try:
            file = await thread.run(
                lambda: connect(
                    sock,
                    url,
                    known=known,
                    key=key,
                    connect_seconds=self.connect_seconds,
                    idle_seconds=self.idle_seconds,
                )
            )
            try:
                await thread.run(lambda: file.open(sftp_path(url)))
                outcome = _plan_resume(file, position)
                if isinstance(outcome, Body):
                    start = outcome.position
                    await thread.run(lambda: file.set_range(start.offset, start.total))
                yield _chunks(thread, file), outcome
            finally:
                _shut_down(sock)  # so that closing does not wait for the server
                await thread.run(file.close)
        finally:
            thread.close()
            await in_thread(sock.close)

    async def _load_credentials(
        self, host: str, port: int
    ) -> tuple[Callable[..., SftpFile], Key, KnownKeys]:
        """Load the SSH code, the private key and the host's known keys, before any network use."""
        known_file, key_file = self.credentials.known_hosts_file, self.credentials.key_file
        if known_file is None or key_file is None:
            raise download_error(
                "sftp needs the settings images.sftp_known_hosts_file and images.sftp_key_file"
            )
        try:
            # paramiko is an optional dependency that HTTP imports do not need.
            from blixard.images.remote import ssh_session  # noqa: PLC0415
        except ImportError as error:
            raise download_error(
                f"sftp needs the Python package paramiko ({error}): pip install paramiko"
            ) from error
        text = await in_thread(lambda: _read_known_hosts(known_file))
        key = await in_thread(lambda: ssh_session.load_private_key(key_file))
        return ssh_session.connect, key, known_keys(text, host, port)


def _plan_resume(file: SftpFile, position: Position) -> Body | Retry:
    """Decide whether to resume at `position` or to start from the beginning."""
    if position.offset and not position.verified:
        # No expected hash is known, so start from the beginning. The mtime cannot prove that the
        # file is unchanged, because the mtime's resolution is one second.
        position = Position()
    size = file.attributes.size
    if size is None and not position.verified:
        raise BlixardError(
            Code.INVALID_ARGUMENT,
            "missing: the server does not report the file's length, so a checksum is required to "
            "verify that the download is complete",
            field="sha256",
        )
    if position.offset and (size != position.total or position.offset > (size or 0)):
        return Retry(reason="the file changed during the download", restart=True)
    return Body(position=msgspec.structs.replace(position, total=size))


async def _chunks(thread: DedicatedThread, file: SftpFile) -> AsyncIterator[bytes]:
    while data := await thread.run(file.read):
        yield data
    await thread.run(file.check_unchanged)


async def _connect(addresses: list[str], port: int, timeout_seconds: float) -> socket.socket:
    """Return a blocking socket connected to the first address that accepts."""
    loop = asyncio.get_running_loop()
    reason = "the host did not respond"
    for address in addresses:
        family = socket.AF_INET6 if ip_address(address).version == 6 else socket.AF_INET
        sock = socket.socket(family, socket.SOCK_STREAM)
        try:
            sock.setblocking(False)
            async with asyncio.timeout(timeout_seconds):
                await loop.sock_connect(sock, (address, port))
        except BaseException as error:
            sock.close()
            if not isinstance(error, OSError):  # TimeoutError is a subclass of OSError
                raise
            reason = os.strerror(error.errno) if error.errno else reason
            continue
        sock.setblocking(True)
        return sock
    raise DownloadInterruptedError(f"connection failed: {reason}")


def _shut_down(sock: socket.socket) -> None:
    with suppress(OSError):  # the server has already closed the connection
        sock.shutdown(socket.SHUT_RDWR)


def _read_known_hosts(path: Path) -> str:
    try:
        if not path.is_file():
            raise download_error(
                f"images.sftp_known_hosts_file {path} does not exist or is not a file"
            )
        with path.open("rb") as file:
            return file.read(KNOWN_HOSTS_BYTES_MAX).decode("utf-8", "replace")
    except OSError as error:
        raise download_error(
            f"images.sftp_known_hosts_file {path} cannot be read: {error.strerror}"
        ) from error
