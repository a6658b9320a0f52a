"""Simulates a guest's serial console with a shell that supports only ``echo``."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from blixard.hypervisor.host.console import OutputBuffer
from blixard.model.errors import BlixardError, Code

PROMPT = b"$ "
_LINE_MAX = 4096


class Shell:
    """Echoes the input and answers each complete line. No I/O."""

    def __init__(self) -> None:
        self._line = b""

    def type(self, data: bytes) -> bytes:
        """Return the guest's output for the typed bytes."""
        printed = b""
        for at in range(len(data)):
            key = data[at : at + 1]
            if key in {b"\r", b"\n"}:
                printed += b"\r\n" + _run_line(self._line.decode(errors="replace")) + PROMPT
                self._line = b""
            elif len(self._line) < _LINE_MAX:
                self._line += key
                printed += key
        return printed


def _run_line(line: str) -> bytes:
    name, _, rest = line.strip().partition(" ")
    if not name:
        return b""
    text = rest if name == "echo" else f"sh: {name}: not found"
    return text.encode() + b"\r\n"


class FakeConsole:
    """A `ConsoleStream` connected to a `Shell`.

    :param log: appends to the console's log.
    """

    def __init__(self, uuid: str, log: Callable[[bytes], Awaitable[None]]) -> None:
        self._uuid = uuid
        self._log = log
        self._shell = Shell()
        self._output = OutputBuffer()
        self.has_ended = False

    async def read(self) -> bytes:
        return await self._output.read()

    async def write(self, data: bytes) -> None:
        if self.has_ended:
            raise BlixardError(
                Code.FAILED_PRECONDITION, f"the console of domain {self._uuid} is closed"
            )
        printed = self._shell.type(data)
        await self._log(printed)
        self._output.feed(printed)

    async def close(self) -> None:
        self.end()

    def end(self) -> None:
        """End the session, because the guest has stopped or another client has taken over."""
        self.has_ended = True
        self._output.end()
