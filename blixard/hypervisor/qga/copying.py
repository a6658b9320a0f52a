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
from blixard.hypervisor.host.keyed_queue import uninterrupted
from blixard.hypervisor.qga import shell
from blixard.hypervisor.qga.link import PIECE_BYTES, Link, nonsense
from blixard.hypervisor.qga.running import (
    CLEAN_SECONDS,
    READ_BYTES,
    close_file,
    open_file,
    read_file,
    write_piece,
)
from blixard.hypervisor.qga.scripts import CLEAN, FINISH, HASH, LOOK, PREPARE
from blixard.model.errors import BlixardError, Code

HASH_SECONDS = 600.0

_SIZE_AND_MODE = re.compile(r"([0-9]{1,18}) ([0-7]{1,5})\s*")
_SHA256 = re.compile(r"[0-9a-f]{64}")
_log = structlog.get_logger(__name__)


async def write(
    link: Link, path: str, mode: int, body: AsyncIterator[bytes], token: str
) -> GuestFile:
    """Implement GuestAgents.write_to_guest. `token` makes the temporary file's name unique."""
    directory = posixpath.dirname(path)
    temporary = posixpath.join(directory, f".blixard-{token}")
    done = False
    try:
        _check(link, path, await shell.run(link, PREPARE, path, directory, temporary))
        size, sha256 = await _fill(link, temporary, body)
        finish = (temporary, path, f"{mode:o}", sha256)
        result = await shell.run(link, FINISH, *finish, seconds=HASH_SECONDS)
        _check(link, path, result)
        done = True
    finally:
        if not done:
            await uninterrupted(remove(link, temporary))
    return GuestFile(size_bytes=size, mode=mode, sha256=sha256, verified=result.word == "verified")


async def _fill(link: Link, temporary: str, body: AsyncIterator[bytes]) -> tuple[int, str]:
    """Write the entire body, and return its size and SHA-256."""
    hashed, size = hashlib.sha256(), 0
    async with _opened(link, temporary, "wb") as handle:
        async for piece in _pieces(body):
            hashed.update(piece)
            size += len(piece)
            await write_piece(link, handle, piece)
        await link.ask("guest-file-flush", {"handle": handle}, dict)
    return size, hashed.hexdigest()


async def _pieces(body: AsyncIterator[bytes]) -> AsyncGenerator[bytes, None]:
    """Regroup the body into full-size pieces, because each piece costs an agent round trip."""
    held = bytearray()
    async for data in body:
        held += data
        while len(held) >= PIECE_BYTES:
            yield bytes(held[:PIECE_BYTES])
            del held[:PIECE_BYTES]
    if held:
        yield bytes(held)


async def read(link: Link, path: str) -> AsyncGenerator[GuestFile | bytes, None]:
    """Implement GuestAgents.read_from_guest."""
    result = await shell.run(link, LOOK, path)
    _check(link, path, result)
    match = _SIZE_AND_MODE.fullmatch(result.output)
    if match is None:
        raise nonsense(link.name, "guest-exec")
    size, mode = int(match[1]), int(match[2], 8) & 0o7777
    yield GuestFile(size_bytes=size, mode=mode)
    hashed, left = hashlib.sha256(), size
    async with _opened(link, path, "rb") as handle:
        while left:
            data = await read_file(link, handle, min(left, READ_BYTES))
            if not data:
                raise _changed(link, path)
            left -= len(data)
            hashed.update(data)
            yield data
    sha256 = hashed.hexdigest()
    result = await shell.run(link, HASH, path, str(size), seconds=HASH_SECONDS)
    _check(link, path, result)
    if result.word and not _SHA256.fullmatch(result.word):
        raise nonsense(link.name, "guest-exec")
    if result.word and result.word != sha256:
        raise _changed(link, path)
    yield GuestFile(size_bytes=size, mode=mode, sha256=sha256, verified=bool(result.word))


@asynccontextmanager
async def _opened(link: Link, path: str, mode: str) -> AsyncIterator[int]:
    """Open a file in the guest and always close it; the agent would otherwise leak the handle."""
    handles: list[int] = []

    async def remember() -> None:
        handles.append(await open_file(link, path, mode))

    try:
        await uninterrupted(remember())
        yield handles[0]
    finally:
        for handle in handles:
            await uninterrupted(_let_go(link, handle))


async def _let_go(link: Link, handle: int) -> None:
    try:
        async with asyncio.timeout(CLEAN_SECONDS):
            await close_file(link, handle)
    except (BlixardError, TimeoutError) as error:
        _log.warning("failed to close a file in VM %s: %s", link.name, error)


async def remove(link: Link, temporary: str) -> None:
    """Remove a copy's temporary path in the guest, if the guest still responds."""
    try:
        async with asyncio.timeout(CLEAN_SECONDS):
            await shell.run(link, CLEAN, "", temporary)
    except (BlixardError, TimeoutError) as error:
        _log.warning("failed to remove %s in VM %s: %s", temporary, link.name, error)


def _changed(link: Link, path: str) -> BlixardError:
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"{path} in VM {link.name} changed during the copy: copy it again",
        field="path",
    )


_WORDS = {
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


def _check(link: Link, path: str, said: shell.Said) -> None:
    """Raise the error that a script reported, if any."""
    if said.status == 0:
        return
    code, problem = _WORDS.get(
        said.word, (Code.FAILED_PRECONDITION, f"cannot be copied: {shell.why(said)}")
    )
    raise BlixardError(code, f"{path} in VM {link.name} {problem}", field="path")
