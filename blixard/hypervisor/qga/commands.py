"""Runs a command in a guest, streams its output, and reports its exit status."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing

import structlog

from blixard.hypervisor.contract.agent import OUTPUT_BYTES_MAX, GuestCommand, GuestExit, GuestOutput
from blixard.hypervisor.host.keyed_queue import run_uninterrupted
from blixard.hypervisor.qga import shell
from blixard.hypervisor.qga.scripts import CLEAN_UP, CREATE_STDIO_FILES, RUN
from blixard.hypervisor.qga.session import (
    PIECE_BYTES,
    AgentRefusedError,
    AgentSession,
    ExecStatusReply,
    FileReadReply,
    FileWriteReply,
    decode_base64,
    encode_base64,
    malformed_reply_error,
)
from blixard.model.errors import BlixardError, Code

READ_BYTES = 128 * 1024
CLEANUP_SECONDS = 20.0

_log = structlog.get_logger(__name__)


async def run_command(
    session: AgentSession, command: GuestCommand, token: str
) -> AsyncGenerator[GuestOutput | GuestExit, None]:
    """Implement GuestAgentBackend.run_in_guest. `token` makes the temporary file names unique."""
    process = _GuestProcess(session, command, f"/tmp/.blixard-{token}")  # noqa: S108 - a guest path
    try:
        # Defer cancellation until the agent has returned the pid, which is needed to kill the
        # command.
        await run_uninterrupted(process.start())
        async with aclosing(process.output()) as outputs:
            async for output in outputs:
                yield output
        yield process.exit_status()
    finally:
        await run_uninterrupted(process.clean_up())


class _GuestProcess:
    def __init__(self, session: AgentSession, command: GuestCommand, directory: str) -> None:
        self._session = session
        self._command = command
        self._directory = directory
        self._streams = tuple(
            _OutputFile(session, f"{directory}/{name}") for name in ("out", "err")
        )
        self._started = False
        self._pid = 0
        self._status: ExecStatusReply | None = None
        self._truncated = False

    async def start(self) -> None:
        self._started = True
        result = await shell.run(self._session, CREATE_STDIO_FILES, self._directory)
        if result.status:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"cannot create the command's output files in /tmp in VM {self._session.name}: "
                f"{shell.describe_failure(result)}",
                field="command",
            )
        if self._command.stdin:
            await self._write_input()
        self._pid = await shell.start(
            self._session,
            RUN,
            (self._directory, *self._command.argv),
            environment={**shell.ENVIRONMENT, **self._command.environment},
        )

    async def _write_input(self) -> None:
        """Write the command's standard input to a file in the guest."""
        handle = await open_file(self._session, f"{self._directory}/in", "wb")
        for offset in range(0, len(self._command.stdin), PIECE_BYTES):
            piece = self._command.stdin[offset : offset + PIECE_BYTES]
            await write_piece(self._session, handle, piece)
        await close_file(self._session, handle)

    async def output(self) -> AsyncGenerator[GuestOutput, None]:
        """Yield output until the command has ended and all output has been read."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + self._command.timeout_seconds
        delays = shell.poll_delays()
        while True:
            ended = await self._poll()
            parts = [await stream.read(last=ended) for stream in self._streams]
            if any(parts):
                delays = shell.poll_delays()
                yield GuestOutput(stdout=parts[0], stderr=parts[1])
            elif ended:
                return
            if any(stream.size > OUTPUT_BYTES_MAX for stream in self._streams):
                self._truncated = True
                return
            if loop.time() > deadline:
                raise self._timeout_error()
            if not any(parts):
                await asyncio.sleep(min(next(delays), max(deadline - loop.time(), 0)))

    async def _poll(self) -> bool:
        """Return whether the command has ended. Raise if it could not start."""
        if self._status is None:
            status = await shell.poll(self._session, self._pid)
            if not status.exited:
                return False
            self._status = status
            self._check_started(shell.decode_result(self._session, status))
        return True

    def _check_started(self, result: shell.ScriptResult) -> None:
        if result.first_word == "missing":
            raise BlixardError(
                Code.NOT_FOUND,
                f"VM {self._session.name} has no program {self._command.argv[0]!r}",
                field="command",
            )

    def _timeout_error(self) -> BlixardError:
        return BlixardError(
            Code.DEADLINE_EXCEEDED,
            f"the command in VM {self._session.name} was killed: it ran longer than "
            f"{self._command.timeout_seconds:g} s",
            field="timeout_seconds",
        )

    def exit_status(self) -> GuestExit:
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
        if not self._started:
            return
        try:
            async with asyncio.timeout(CLEANUP_SECONDS):
                for stream in self._streams:
                    await stream.close()
                is_running = self._pid and self._status is None
                pid = str(self._pid) if is_running else ""
                await shell.run(self._session, CLEAN_UP, pid, self._directory)
                if is_running:
                    await shell.poll(self._session, self._pid)  # lets the agent forget the process
        except (BlixardError, TimeoutError) as error:
            _log.warning(
                "failed to remove %s in VM %s: %s", self._directory, self._session.name, error
            )


class _OutputFile:
    """A file in the guest that a command appends to."""

    def __init__(self, session: AgentSession, path: str) -> None:
        self._session = session
        self._path = path
        self._handle: int | None = None
        self.size = 0

    async def read(self, *, last: bool) -> bytes:
        """Return the bytes that follow those already read.

        `last` means that the command has ended. A missing file is then an error.
        """
        if self._handle is None:
            try:
                self._handle = await open_file(self._session, self._path, "rb")
            except AgentRefusedError:
                if last:
                    raise
                return b""  # the shell has not created the file yet
        data = await read_file(self._session, self._handle, READ_BYTES)
        self.size += len(data)
        return data

    async def close(self) -> None:
        handle, self._handle = self._handle, None
        if handle is not None:
            await close_file(self._session, handle)


async def open_file(session: AgentSession, path: str, mode: str) -> int:
    """Open a file in the guest and return its handle."""
    return await session.execute("guest-file-open", {"path": path, "mode": mode}, int)


async def read_file(session: AgentSession, handle: int, count: int) -> bytes:
    """Read at most `count` bytes; b'' at the current end of the file."""
    reply = await session.execute(
        "guest-file-read", {"handle": handle, "count": count}, FileReadReply
    )
    data = decode_base64(session, "guest-file-read", reply.buf_b64, count)
    if not data and not reply.eof:
        # Reject an empty reply that does not report the end of the file, because the caller would
        # loop forever on such replies.
        raise malformed_reply_error(session.name, "guest-file-read")
    return data


async def write_piece(session: AgentSession, handle: int, piece: bytes) -> None:
    """Append at most PIECE_BYTES."""
    arguments = {"handle": handle, "buf-b64": encode_base64(piece)}
    written = await session.execute("guest-file-write", arguments, FileWriteReply)
    if written.count != len(piece):
        raise malformed_reply_error(session.name, "guest-file-write")


async def close_file(session: AgentSession, handle: int) -> None:
    """Close a file handle in the guest."""
    await session.execute("guest-file-close", {"handle": handle}, dict)
