"""Reading a file over SFTP: a judged address, a known host key, a key of ours, and no more.

paramiko speaks SSH and blocks, so each connection has a thread of its own; a caller that leaves
shuts the socket, which ends every call on it.
"""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from ipaddress import ip_address
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
from yarl import URL

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.own_thread import OwnThread
from blixard.images.remote.addresses import Network
from blixard.images.remote.known_hosts import SSH_PORT, KnownKeys, known_keys
from blixard.images.remote.replies import Again, Body, Position
from blixard.images.remote.resolving import Interrupted, Resolve, permitted_addresses
from blixard.images.remote.urls import sftp_path
from blixard.model.errors import BlixardError, Code

if TYPE_CHECKING:
    from blixard.images.remote.sftp_file import SftpFile
    from blixard.images.remote.ssh_session import Key

KNOWN_HOSTS_BYTES_MAX = 16 << 20


class SftpAccess(msgspec.Struct, frozen=True, kw_only=True):
    """How this node logs in to SFTP servers; without both files it does not.

    :param known_hosts_file: the host keys that are accepted, as OpenSSH's known_hosts.
    :param key_file: the private key that this node shows.
    """

    known_hosts_file: Path | None = None
    key_file: Path | None = None


class Sftp:
    """Opens files on SFTP servers; the parameters are those of `connect.Connector`."""

    def __init__(
        self,
        access: SftpAccess,
        *,
        allowed: tuple[Network, ...],
        resolve: Resolve,
        connect_seconds: float,
        idle_seconds: float,
    ) -> None:
        self._access = access
        self._allowed = allowed
        self._resolve = resolve
        self._connect_seconds = connect_seconds
        self._idle_seconds = idle_seconds

    @asynccontextmanager
    async def read(
        self, url: URL, position: Position
    ) -> AsyncIterator[tuple[AsyncIterator[bytes], Body | Again]]:
        """A file's bytes from a position on, or why to begin anew; closes the connection.

        :raises Interrupted: from the bytes too, where the connection breaks or falls silent, or
            the file is another in the end than in the beginning.
        :raises BlixardError: field ``url``: PERMISSION_DENIED for an address that may not be
            connected to; NOT_FOUND; FAILED_PRECONDITION where this node has no access, the
            host's key is not known, or the path leads to no file to read.
        """
        host, port = url.raw_host, url.port or SSH_PORT
        assert host is not None
        connect, key, known = await self._prepare(host, port)
        found = await permitted_addresses(
            host,
            port,
            allowed=self._allowed,
            resolve=self._resolve,
            seconds=self._connect_seconds,
        )
        sock = await _connected(found, port, self._connect_seconds)
        thread = OwnThread("sftp", lambda: _shut(sock))
        try:
            file = await thread.run(
                lambda: connect(
                    sock,
                    url,
                    known=known,
                    key=key,
                    connect_seconds=self._connect_seconds,
                    idle_seconds=self._idle_seconds,
                )
            )
            try:
                await thread.run(lambda: file.open(sftp_path(url)))
                answer = _judged(file, position)
                if isinstance(answer, Body):
                    at = answer.position
                    await thread.run(lambda: file.begin(at.offset, at.total))
                yield _chunks(thread, file), answer
            finally:
                _shut(sock)  # closing waits for nobody then
                await thread.run(file.close)
        finally:
            thread.close()
            await in_thread(sock.close)

    async def _prepare(
        self, host: str, port: int
    ) -> tuple[Callable[..., SftpFile], Key, KnownKeys]:
        """What is needed before anything goes out."""
        known_file, key_file = self._access.known_hosts_file, self._access.key_file
        if known_file is None or key_file is None:
            raise _no_access(
                "sftp needs the settings images.sftp_known_hosts_file and images.sftp_key_file"
            )
        try:
            # An extra: who imports over http alone does without.
            from blixard.images.remote import ssh_session  # noqa: PLC0415
        except ImportError as error:
            raise _no_access(
                f"sftp needs the Python package paramiko ({error}): pip install paramiko"
            ) from error
        text = await in_thread(lambda: _text(known_file))
        key = await in_thread(lambda: ssh_session.private_key(key_file))
        return ssh_session.connect, key, known_keys(text, host, port)


def _judged(file: SftpFile, position: Position) -> Body | Again:
    """Where to begin."""
    if position.offset and not position.verified:
        # A time in whole seconds does not prove that a prefix belongs to the rest.
        position = Position()
    size = file.facts.size
    if size is None and not position.verified:
        raise BlixardError(
            Code.INVALID_ARGUMENT,
            "missing: the server does not tell the file's length, so only its hash can show that "
            "all of it has arrived",
            field="sha256",
        )
    if position.offset and (size != position.total or position.offset > (size or 0)):
        return Again(reason="the content changed while it was fetched", restart=True)
    return Body(position=msgspec.structs.replace(position, total=size))


async def _chunks(thread: OwnThread, file: SftpFile) -> AsyncIterator[bytes]:
    while data := await thread.run(file.read):
        yield data
    await thread.run(file.check_unchanged)


async def _connected(addresses: list[str], port: int, seconds: float) -> socket.socket:
    """A connection to the first address that answers, ready for blocking use."""
    loop = asyncio.get_running_loop()
    reason = "the host did not answer"
    for address in addresses:
        family = socket.AF_INET6 if ip_address(address).version == 6 else socket.AF_INET
        sock = socket.socket(family, socket.SOCK_STREAM)
        try:
            sock.setblocking(False)
            async with asyncio.timeout(seconds):
                await loop.sock_connect(sock, (address, port))
        except BaseException as error:
            sock.close()
            if not isinstance(error, OSError):  # TimeoutError is one
                raise
            reason = os.strerror(error.errno) if error.errno else reason
            continue
        sock.setblocking(True)
        return sock
    raise Interrupted(f"no connection: {reason}")


def _shut(sock: socket.socket) -> None:
    with suppress(OSError):  # the peer was faster
        sock.shutdown(socket.SHUT_RDWR)


def _text(path: Path) -> str:
    try:
        if not path.is_file():
            raise _no_access(f"images.sftp_known_hosts_file {path} is not there")
        with path.open("rb") as file:
            return file.read(KNOWN_HOSTS_BYTES_MAX).decode("utf-8", "replace")
    except OSError as error:
        raise _no_access(
            f"images.sftp_known_hosts_file {path} cannot be read: {error.strerror}"
        ) from error


def _no_access(message: str) -> BlixardError:
    return BlixardError(Code.FAILED_PRECONDITION, message, field="url")
