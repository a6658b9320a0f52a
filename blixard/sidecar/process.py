"""A sidecar as the daemon has it: a child process and the socket to it."""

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

from blixard.sidecar.messages import MESSAGE_BYTES, Message, encode

Heard = TypeVar("Heard")

_log = structlog.get_logger(__name__)

ENDING_SECONDS = 45.0
"""After this it is killed. What arrived of an image is hashed again then."""
ABANDON_SECONDS = 1.0
"""How long to wait for the end of a sidecar that may hang."""


@dataclass(frozen=True)
class Kind(Generic[Heard]):
    """One kind of sidecars.

    :param module: what is run; it gets the number of its socket to the daemon.
    :param name: for people.
    :param heard: reads what it says.
    :param may_hang: it works on a mount that can block it in the kernel, where even SIGKILL has no
        effect. Such a sidecar must have nothing to finish: it is abandoned if it does not end.
    """

    module: str
    name: str
    heard: msgspec.msgpack.Decoder[Heard]
    may_hang: bool = False


class Sidecar(Generic[Heard]):
    """One running sidecar, made by `start`. It ends when it is let go, or when the daemon ends.

    `port` is where it accepts lanes; 0: nowhere.
    """

    def __init__(
        self,
        kind: Kind[Heard],
        control: socket.socket,
        process: asyncio.subprocess.Process,
        port: int = 0,
    ) -> None:
        self.kind = kind
        self.port = port
        self._control = control
        self._process = process
        self._writing = asyncio.Lock()
        self.is_let_go = False

    @property
    def pid(self) -> int:
        """Its process id."""
        return self._process.pid

    async def say(self, message: Message, files: Sequence[socket.socket] = ()) -> None:
        """Send a message, with open sockets that the sidecar gets its own copies of.

        :raises ConnectionError: when it has ended.
        """
        data, numbers = [encode(message)], [file.fileno() for file in files]
        async with self._writing:
            while True:
                if self._control.fileno() < 0:
                    raise BrokenPipeError(errno.EPIPE, f"{self.kind.name} has ended")
                try:
                    socket.send_fds(self._control, data, numbers)
                except BlockingIOError:
                    await _writable(self._control)
                else:
                    return

    async def hear(self) -> Heard | None:
        """Its next message; None when it has ended, also because it was killed for nonsense."""
        try:
            data = await asyncio.get_running_loop().sock_recv(self._control, MESSAGE_BYTES)
        except ConnectionError:
            return None
        if not data:
            return None
        try:
            return self.kind.heard.decode(data)
        except msgspec.MsgspecError as error:  # it reads what strangers send, and may be theirs now
            _log.error(f"{self.kind.name} makes no sense: it is killed", why=str(error))
            with suppress(ProcessLookupError):
                self._process.kill()
            return None

    def let_go(self) -> None:
        """Have it end, once it has left in order what it works on."""
        self.is_let_go = True
        # A process that is stuck never closes its end, so `hear` must not wait for that.
        with suppress(OSError):  # it has ended
            self._control.shutdown(socket.SHUT_RDWR if self.kind.may_hang else socket.SHUT_WR)

    async def ended(self) -> int | None:
        """Wait for its end: its exit code, or None if it was abandoned."""
        async with self._writing:  # who waits for room learns first that there will be none
            self._control.close()
        try:
            async with asyncio.timeout(ABANDON_SECONDS if self.kind.may_hang else ENDING_SECONDS):
                return await self._process.wait()
        except TimeoutError:
            with suppress(ProcessLookupError):
                self._process.kill()
            if self.kind.may_hang:
                _log.warning(f"{self.kind.name} has not ended: it is left behind", pid=self.pid)
                return None
            return await self._process.wait()


async def start(
    kind: Kind[Heard], begin: Message, listening: socket.socket | None
) -> Sidecar[Heard]:
    """Start a sidecar.

    :param begin: what it is told first.
    :param listening: what it accepts lanes on; the caller closes its own copy.
    :raises OSError: when there can be no process.
    """
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with theirs:
        ours.setblocking(False)
        ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 2 * MESSAGE_BYTES)
        try:
            process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-P", "-m", kind.module, str(theirs.fileno())),
                pass_fds=[theirs.fileno()],
                stdin=asyncio.subprocess.DEVNULL,
                env=_environment(),
                cwd="/",
            )
            port = 0 if listening is None else listening.getsockname()[1]
            sidecar = Sidecar(kind, ours, process, port)
            await sidecar.say(begin, [] if listening is None else [listening])
        except BaseException:
            ours.close()
            raise
    return sidecar


def _environment() -> dict[str, str]:
    """Where the program is, and few pools of memory for many threads (mallopt(3))."""
    paths = os.pathsep.join(path for path in sys.path if path)
    return {"PYTHONPATH": paths, "MALLOC_ARENA_MAX": "2", "LANG": "C.UTF-8"}


async def _writable(file: socket.socket) -> None:
    loop, ready = asyncio.get_running_loop(), asyncio.Event()
    loop.add_writer(file, ready.set)
    try:
        await ready.wait()
    finally:
        loop.remove_writer(file)
