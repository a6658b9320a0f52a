"""Copies files to and from a guest in pieces. A written file appears atomically."""

from __future__ import annotations

import asyncio
import hashlib
import posixpath
import re
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager

import structlog

from blixard.hypervisor.contract.agent import GuestFile
from blixard.hypervisor.host.keyed_queue import run_uninterrupted
from blixard.hypervisor.qga import shell
from blixard.hypervisor.qga.commands import (
    CLEANUP_SECONDS,
    READ_BYTES,
    close_file,
    open_file,
    read_file,
    write_piece,
)
from blixard.hypervisor.qga.scripts import CLEAN_UP, FINISH_WRITE, HASH, PREPARE_WRITE, STAT
from blixard.hypervisor.qga.session import PIECE_BYTES, AgentSession, malformed_reply_error
from blixard.model.errors import BlixardError, Code

HASH_SECONDS = 600.0

_SIZE_AND_MODE = re.compile(r"([0-9]{1,18}) ([0-7]{1,5})\s*")
_SHA256 = re.compile(r"[0-9a-f]{64}")
_log = structlog.get_logger(__name__)


async def write(
    session: AgentSession, path: str, mode: int, body: AsyncIterator[bytes], token: str
) -> GuestFile:
    """Implement GuestAgentBackend.write_to_guest. `token` makes the temporary name unique."""
    directory = posixpath.dirname(path)
    temporary = posixpath.join(directory, f".blixard-{token}")
    done = False
    try:
        _check_result(
            session, path, await shell.run(session, PREPARE_WRITE, path, directory, temporary)
        )
        size, sha256 = await _write_body(session, temporary, body)
        finish = (temporary, path, f"{mode:o}", sha256)
        result = await shell.run(session, FINISH_WRITE, *finish, timeout_seconds=HASH_SECONDS)
        _check_result(session, path, result)
        done = True
    finally:
        if not done:
            await run_uninterrupted(remove(session, temporary))
    return GuestFile(
        size_bytes=size, mode=mode, sha256=sha256, verified=result.first_word == "verified"
    )


async def _write_body(
    session: AgentSession, temporary: str, body: AsyncIterator[bytes]
) -> tuple[int, str]:
    """Write the entire body, and return its size and SHA-256."""
    hasher, size = hashlib.sha256(), 0
    async with _open_guest_file(session, temporary, "wb") as handle:
        async for piece in _regroup(body):
            hasher.update(piece)
            size += len(piece)
            await write_piece(session, handle, piece)
        await session.execute("guest-file-flush", {"handle": handle}, dict)
    return size, hasher.hexdigest()


async def _regroup(body: AsyncIterator[bytes]) -> AsyncGenerator[bytes, None]:
    """Regroup the body into full-size pieces, because each piece costs an agent round trip."""
    buffer = bytearray()
    async for data in body:
        buffer += data
        while len(buffer) >= PIECE_BYTES:
            yield bytes(buffer[:PIECE_BYTES])
            del buffer[:PIECE_BYTES]
    if buffer:
        yield bytes(buffer)


async def read(session: AgentSession, path: str) -> AsyncGenerator[GuestFile | bytes, None]:
    """Implement GuestAgentBackend.read_from_guest."""
    result = await shell.run(session, STAT, path)
    _check_result(session, path, result)
    match = _SIZE_AND_MODE.fullmatch(result.output)
    if match is None:
        raise malformed_reply_error(session.name, "guest-exec")
    size, mode = int(match[1]), int(match[2], 8) & 0o7777
    yield GuestFile(size_bytes=size, mode=mode)
    hasher, remaining = hashlib.sha256(), size
    async with _open_guest_file(session, path, "rb") as handle:
        while remaining:
            data = await read_file(session, handle, min(remaining, READ_BYTES))
            if not data:
                raise _file_changed_error(session, path)
            remaining -= len(data)
            hasher.update(data)
            yield data
    sha256 = hasher.hexdigest()
    result = await shell.run(session, HASH, path, str(size), timeout_seconds=HASH_SECONDS)
    _check_result(session, path, result)
    if result.first_word and not _SHA256.fullmatch(result.first_word):
        raise malformed_reply_error(session.name, "guest-exec")
    if result.first_word and result.first_word != sha256:
        raise _file_changed_error(session, path)
    yield GuestFile(size_bytes=size, mode=mode, sha256=sha256, verified=bool(result.first_word))


@asynccontextmanager
async def _open_guest_file(session: AgentSession, path: str, mode: str) -> AsyncIterator[int]:
    """Open a file in the guest for the duration of the context.

    The file is closed even if the caller is cancelled, because the agent would leak an unclosed
    handle.
    """
    handles: list[int] = []

    async def open_and_record() -> None:
        handles.append(await open_file(session, path, mode))

    try:
        await run_uninterrupted(open_and_record())
        yield handles[0]
    finally:
        for handle in handles:
            await run_uninterrupted(_close_quietly(session, handle))


async def _close_quietly(session: AgentSession, handle: int) -> None:
    try:
        async with asyncio.timeout(CLEANUP_SECONDS):
            await close_file(session, handle)
    except (BlixardError, TimeoutError) as error:
        _log.warning("failed to close a file in VM %s: %s", session.name, error)


async def remove(session: AgentSession, temporary: str) -> None:
    """Remove a copy's temporary path in the guest, if the guest still responds."""
    try:
        async with asyncio.timeout(CLEANUP_SECONDS):
            await shell.run(session, CLEAN_UP, "", temporary)
    except (BlixardError, TimeoutError) as error:
        _log.warning("failed to remove %s in VM %s: %s", temporary, session.name, error)


def _file_changed_error(session: AgentSession, path: str) -> BlixardError:
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"{path} in VM {session.name} changed during the copy: copy it again",
        field="path",
    )


_SCRIPT_ERRORS = {
    "directory": (
        Code.FAILED_PRECONDITION,
        "is a directory: name a file, or copy it as a directory (-r)",
    ),
    "parent": (Code.FAILED_PRECONDITION, "is in a directory that does not exist"),
    "missing": (Code.NOT_FOUND, "does not exist"),
    "special": (Code.FAILED_PRECONDITION, "is not a regular file"),
    "mismatch": (
        Code.FAILED_PRECONDITION,
        "failed checksum verification after the transfer: nothing was changed, copy it again",
    ),
}


def _check_result(session: AgentSession, path: str, result: shell.ScriptResult) -> None:
    """Raise the error that a script reported, if any."""
    if result.status == 0:
        return
    code, problem = _SCRIPT_ERRORS.get(
        result.first_word,
        (Code.FAILED_PRECONDITION, f"cannot be copied: {shell.describe_failure(result)}"),
    )
    raise BlixardError(code, f"{path} in VM {session.name} {problem}", field="path")
