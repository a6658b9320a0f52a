"""Starts a sidecar (a helper process of blixardd), and wraps the process and its control socket."""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import sys
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Generic, TypeVar

import msgspec
import structlog

from blixard.dataplane.sidecar.messages import MESSAGE_BYTES, Message, encode

MessageT = TypeVar("MessageT")

_log = structlog.get_logger(__name__)

EXIT_TIMEOUT_SECONDS = 45.0
"""How long a sidecar may take to exit before it is killed.

The timeout is long because a kill is costly: if the sidecar was receiving an image, the data
received so far must be hashed again.
"""
ABANDON_SECONDS = 1.0
"""How long to wait for a sidecar with `SidecarKind.may_hang` to exit before abandoning it."""


@dataclass(frozen=True)
class SidecarKind(Generic[MessageT]):
    """Describes a kind of sidecar.

    :param module: the Python module to run. Its argument is the control socket's file descriptor.
    :param name: the name used in log and error messages.
    :param decoder: decodes the messages that the sidecar sends.
    :param may_hang: true if the sidecar accesses a mount that can hang. A hung mount blocks the
        sidecar in the kernel, where even SIGKILL has no effect. If such a sidecar does not exit,
        blixardd stops waiting and leaves the process behind (abandons it). The sidecar must
        therefore not need any cleanup.
    """

    module: str
    name: str
    decoder: msgspec.msgpack.Decoder[MessageT]
    may_hang: bool = False


class Sidecar(Generic[MessageT]):
    """A running sidecar, created by `start`.

    The process exits after `request_stop`, or when blixardd exits.

    `port` is the port on which the sidecar accepts data channels (TLS connections from other
    nodes), or 0 if it accepts none.
    """

    def __init__(
        self,
        kind: SidecarKind[MessageT],
        control: socket.socket,
        process: asyncio.subprocess.Process,
        port: int = 0,
    ) -> None:
        self.kind = kind
        self.port = port
        self._control = control
        self._process = process
        self._write_lock = asyncio.Lock()
        self.is_stopping = False

    @property
    def pid(self) -> int:
        """The process ID."""
        return self._process.pid

    async def send(self, message: Message, files: Sequence[socket.socket] = ()) -> None:
        """Send a message. The sidecar receives duplicates of the sockets in `files`.

        :raises ConnectionError: if the sidecar has exited.
        """
        data, descriptors = [encode(message)], [file.fileno() for file in files]
        async with self._write_lock:
            while True:
                if self._control.fileno() < 0:
                    raise BrokenPipeError(errno.EPIPE, f"{self.kind.name} has exited")
                try:
                    socket.send_fds(self._control, data, descriptors)
                except BlockingIOError:
                    await _wait_writable(self._control)
                else:
                    return

    async def receive(self) -> MessageT | None:
        """Return the next message, or None if the sidecar has exited.

        A sidecar that sends an invalid message is killed, and None is returned.
        """
        try:
            data = await asyncio.get_running_loop().sock_recv(self._control, MESSAGE_BYTES)
        except ConnectionError:
            return None
        if not data:
            return None
        try:
            return self.kind.decoder.decode(data)
        except msgspec.MsgspecError as error:
            # A sidecar parses untrusted input, so an invalid message may mean that it has been
            # compromised.
            _log.error(f"killing {self.kind.name}, which sent an invalid message", why=str(error))
            with suppress(ProcessLookupError):
                self._process.kill()
            return None

    def request_stop(self) -> None:
        """Ask the sidecar to shut down cleanly."""
        self.is_stopping = True
        # A sidecar that hangs never closes its end of the socket. For such a sidecar, shut down
        # both directions, so that `receive` returns anyway.
        with suppress(OSError):  # the sidecar has already exited
            self._control.shutdown(socket.SHUT_RDWR if self.kind.may_hang else socket.SHUT_WR)

    async def wait_exit(self) -> int | None:
        """Wait for the sidecar to exit. Return its exit code, or None if it was abandoned."""
        async with self._write_lock:  # let a blocked sender fail before the socket is closed
            self._control.close()
        try:
            async with asyncio.timeout(
                ABANDON_SECONDS if self.kind.may_hang else EXIT_TIMEOUT_SECONDS
            ):
                return await self._process.wait()
        except TimeoutError:
            with suppress(ProcessLookupError):
                self._process.kill()
            if self.kind.may_hang:
                _log.warning(f"abandoning {self.kind.name}, which did not exit", pid=self.pid)
                return None
            return await self._process.wait()


async def start(
    kind: SidecarKind[MessageT], begin: Message, listen_socket: socket.socket | None
) -> Sidecar[MessageT]:
    """Start a sidecar.

    :param begin: the first message to send.
    :param listen_socket: the socket on which the sidecar accepts data channels. The caller closes
        its own descriptor.
    :raises OSError: if the process cannot be started.
    """
    daemon_end, sidecar_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with sidecar_end:
        daemon_end.setblocking(False)
        daemon_end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 2 * MESSAGE_BYTES)
        try:
            process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-P", "-m", kind.module, str(sidecar_end.fileno())),
                pass_fds=[sidecar_end.fileno()],
                stdin=asyncio.subprocess.DEVNULL,
                env=_environment(),
                cwd="/",
            )
            port = 0 if listen_socket is None else listen_socket.getsockname()[1]
            sidecar = Sidecar(kind, daemon_end, process, port)
            await sidecar.send(begin, [] if listen_socket is None else [listen_socket])
        except BaseException:
            daemon_end.close()
            raise
    return sidecar


def _environment() -> dict[str, str]:
    """Return the sidecar's environment: the import path, and a limit on malloc arenas.

    A sidecar encrypts and hashes for the daemon, so it also inherits the CPU instructions that
    OpenSSL must not use; see OPENSSL_ia32cap(3).
    """
    paths = os.pathsep.join(path for path in sys.path if path)
    inherited = {name: value for name, value in os.environ.items() if name == "OPENSSL_ia32cap"}
    return {"PYTHONPATH": paths, "MALLOC_ARENA_MAX": "2", "LANG": "C.UTF-8", **inherited}


async def _wait_writable(file: socket.socket) -> None:
    loop, ready = asyncio.get_running_loop(), asyncio.Event()
    loop.add_writer(file, ready.set)
    try:
        await ready.wait()
    finally:
        loop.remove_writer(file)
