"""Runs a command in a guest, streams its output, and reports its exit status."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing

import structlog

from blixard.hypervisor.contract.agent import OUTPUT_BYTES_MAX, GuestCommand, GuestExit, GuestOutput
from blixard.hypervisor.host.keyed_queue import uninterrupted
from blixard.hypervisor.qga import shell
from blixard.hypervisor.qga.link import (
    PIECE_BYTES,
    Link,
    Read,
    Refused,
    Status,
    Written,
    decoded,
    encoded,
    nonsense,
)
from blixard.hypervisor.qga.scripts import CLEAN, MAKE, RUN
from blixard.model.errors import BlixardError, Code

READ_BYTES = 128 * 1024
CLEAN_SECONDS = 20.0

_log = structlog.get_logger(__name__)


async def run_command(
    link: Link, command: GuestCommand, token: str
) -> AsyncGenerator[GuestOutput | GuestExit, None]:
    """Implement GuestAgents.run_in_guest. `token` makes the temporary file names unique."""
    running = _Running(link, command, f"/tmp/.blixard-{token}")  # noqa: S108 - a guest path
    try:
        # Defer cancellation: without the pid, the command could not be killed.
        await uninterrupted(running.start())
        async with aclosing(running.output()) as outputs:
            async for output in outputs:
                yield output
        yield running.ended()
    finally:
        await uninterrupted(running.clean_up())


class _Running:
    def __init__(self, link: Link, command: GuestCommand, directory: str) -> None:
        self._link = link
        self._command = command
        self._directory = directory
        self._streams = tuple(_Stream(link, f"{directory}/{name}") for name in ("out", "err"))
        self._begun = False
        self._pid = 0
        self._status: Status | None = None
        self._truncated = False

    async def start(self) -> None:
        self._begun = True
        made = await shell.run(self._link, MAKE, self._directory)
        if made.status:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"cannot create the command's output files in /tmp in VM {self._link.name}: "
                f"{shell.why(made)}",
                field="command",
            )
        if self._command.stdin:
            await self._write_input()
        self._pid = await shell.start(
            self._link,
            RUN,
            (self._directory, *self._command.argv),
            environment={**shell.ENVIRONMENT, **self._command.environment},
        )

    async def _write_input(self) -> None:
        """Write the command's standard input to a file in the guest."""
        handle = await open_file(self._link, f"{self._directory}/in", "wb")
        for at in range(0, len(self._command.stdin), PIECE_BYTES):
            piece = self._command.stdin[at : at + PIECE_BYTES]
            await write_piece(self._link, handle, piece)
        await close_file(self._link, handle)

    async def output(self) -> AsyncGenerator[GuestOutput, None]:
        """Yield output until the command has ended and all output has been read."""
        loop = asyncio.get_running_loop()
        until = loop.time() + self._command.timeout_seconds
        delays = shell.delays()
        while True:
            ended = await self._look()
            parts = [await stream.read(last=ended) for stream in self._streams]
            if any(parts):
                delays = shell.delays()
                yield GuestOutput(stdout=parts[0], stderr=parts[1])
            elif ended:
                return
            if any(stream.size > OUTPUT_BYTES_MAX for stream in self._streams):
                self._truncated = True
                return
            if loop.time() > until:
                raise self._too_long()
            if not any(parts):
                await asyncio.sleep(min(next(delays), max(until - loop.time(), 0)))

    async def _look(self) -> bool:
        """Return whether the command has ended. Raise if it could not start."""
        if self._status is None:
            status = await shell.poll(self._link, self._pid)
            if not status.exited:
                return False
            self._status = status
            self._check_started(shell.said(self._link, status))
        return True

    def _check_started(self, said: shell.Said) -> None:
        if said.word == "missing":
            raise BlixardError(
                Code.NOT_FOUND,
                f"VM {self._link.name} has no program {self._command.argv[0]!r}",
                field="command",
            )

    def _too_long(self) -> BlixardError:
        return BlixardError(
            Code.DEADLINE_EXCEEDED,
            f"the command in VM {self._link.name} was killed: it ran longer than "
            f"{self._command.timeout_seconds:g} s",
            field="timeout_seconds",
        )

    def ended(self) -> GuestExit:
        status = self._status
        if status is None:
            return GuestExit(signal=9, truncated=True)
        return GuestExit(
            exit_code=status.exitcode & 0xFF,
            signal=max(0, min(status.signal, 64)),
            truncated=self._truncated,
        )

    async def clean_up(self) -> None:
        """Kill the command if it still runs and remove its files, provided the agent responds."""
        if not self._begun:
            return
        try:
            async with asyncio.timeout(CLEAN_SECONDS):
                for stream in self._streams:
                    await stream.close()
                running = self._pid and self._status is None
                pid = str(self._pid) if running else ""
                await shell.run(self._link, CLEAN, pid, self._directory)
                if running:
                    await shell.poll(self._link, self._pid)  # lets the agent forget the process
        except (BlixardError, TimeoutError) as error:
            _log.warning(
                "failed to remove %s in VM %s: %s", self._directory, self._link.name, error
            )


class _Stream:
    """A file in the guest that a command appends to."""

    def __init__(self, link: Link, path: str) -> None:
        self._link = link
        self._path = path
        self._handle: int | None = None
        self.size = 0

    async def read(self, *, last: bool) -> bytes:
        """Return the next appended bytes. With `last`, the file must already exist."""
        if self._handle is None:
            try:
                self._handle = await open_file(self._link, self._path, "rb")
            except Refused:
                if last:
                    raise
                return b""  # the shell has not created the file yet
        data = await read_file(self._link, self._handle, READ_BYTES)
        self.size += len(data)
        return data

    async def close(self) -> None:
        handle, self._handle = self._handle, None
        if handle is not None:
            await close_file(self._link, handle)


async def open_file(link: Link, path: str, mode: str) -> int:
    """Open a file in the guest and return its handle."""
    return await link.ask("guest-file-open", {"path": path, "mode": mode}, int)


async def read_file(link: Link, handle: int, count: int) -> bytes:
    """Read at most `count` bytes; b'' at the current end of the file."""
    answer = await link.ask("guest-file-read", {"handle": handle, "count": count}, Read)
    data = decoded(link, "guest-file-read", answer.buf_b64, count)
    if not data and not answer.eof:
        raise nonsense(link.name, "guest-file-read")  # the caller would otherwise loop forever
    return data


async def write_piece(link: Link, handle: int, piece: bytes) -> None:
    """Append at most PIECE_BYTES."""
    arguments = {"handle": handle, "buf-b64": encoded(piece)}
    written = await link.ask("guest-file-write", arguments, Written)
    if written.count != len(piece):
        raise nonsense(link.name, "guest-file-write")


async def close_file(link: Link, handle: int) -> None:
    """Close a file handle in the guest."""
    await link.ask("guest-file-close", {"handle": handle}, dict)
