"""Runs qemu-img in a sandbox on a file that is passed as a file descriptor.

The sandbox runs QEMU's tools with resource limits, and as an unprivileged user (the *sandbox
user*).
"""

from __future__ import annotations

import asyncio
import errno
import json
import math
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from blixard.aiokit.blocking import closing_in_thread, in_thread
from blixard.fileio.descriptors import closing_fd
from blixard.hypervisor.host.files import PRIVATE_MODE, commit_partial, file_errors, partial_path
from blixard.model.errors import BlixardError, Code, Reason
from blixard.security.sandbox import Limits, Sandbox, fd_path, image_sandbox

QEMU_IMG = "qemu-img"
TIMEOUT_SECONDS = 60.0
METADATA_BYTES = 1 << 30
"""The most that creating or growing a disk may add to its file.

Only tables are added. The largest, the L1 table, has 256 KiB for a 16 TiB disk (QEMU,
docs/interop/qcow2.txt).
"""

_COMMANDS_PER_RUN = 16
"""Few enough commands that one run of qemu-io stays within its limits for time and file growth."""
_MESSAGE_CHARACTERS = 500
_LOCK_ERROR_TEXT = "Is another process using the image"

BlockNode = dict[str, object]


async def create_qcow2(path: Path, size_bytes: int, *options: str) -> None:
    """Create an image that only its owner can access, replacing any existing file.

    :param options: arguments for ``qemu-img create``. With a base image, include ``-u``, because
        the sandbox cannot reach the base.
    :raises BlixardError: the errors of `run_on_file`.
    :raises OSError: if the file cannot be created.
    """
    await in_thread(lambda: _make_empty(path))
    async with lend_to_sandbox(path, image_sandbox()) as fd:
        arguments = ("create", "-q", "-f", "qcow2", *options, fd_path(fd), str(size_bytes))
        await run_on_file(path, fd, arguments)


async def create_qcow2_atomically(path: Path, size_bytes: int, *options: str) -> None:
    """Create a qcow2 file that appears at ``path`` only when it is complete and durable."""
    partial = partial_path(path)
    try:
        await create_qcow2(partial, size_bytes, *options)
        await asyncio.to_thread(commit_partial, path)
    except BaseException:
        await asyncio.to_thread(partial.unlink, missing_ok=True)
        raise


async def create_qcow2_in(fd: int, path: Path, size_bytes: int) -> None:
    """Create an image in a new, open file. The sandbox user owns the file afterwards."""
    await in_thread(lambda: _lend(fd, image_sandbox()))
    arguments = ("create", "-q", "-f", "qcow2", fd_path(fd), str(size_bytes))
    await run_on_file(path, fd, arguments)


async def resize_qcow2(path: Path, size_bytes: int) -> None:
    """Grow an image. Files that are named in the image's header are not opened.

    :raises BlixardError: the errors of `run_on_file` and `lend_to_sandbox`.
    """
    async with lend_to_sandbox(path, image_sandbox()) as fd:
        arguments = ("resize", "-q", qcow2_without_backing(fd), str(size_bytes))
        await run_on_file(path, fd, arguments)


async def write_qcow2(path: Path, commands: list[str]) -> None:
    """Run qemu-io commands that write at most 16 MiB each, without opening backing files.

    :raises BlixardError: the errors of `run_on_file` and `lend_to_sandbox`.
    """
    async with lend_to_sandbox(path, image_sandbox()) as fd:
        for first in range(0, len(commands), _COMMANDS_PER_RUN):
            batch = commands[first : first + _COMMANDS_PER_RUN]
            arguments = (
                *(f"--cmd={command}" for command in batch),
                "-t",
                "writeback",
                qcow2_without_backing(fd),
            )
            await run_on_file(path, fd, arguments, program="qemu-io")


async def rebase_qcow2(path: Path, base_path: str, base_format: str) -> None:
    """Update the path of the base image in an image's header, without opening the base.

    Raises the errors of `run_on_file`.
    """
    async with lend_to_sandbox(path, image_sandbox()) as fd:
        base = ("-u", "-F", base_format, "-b", base_path)
        arguments = ("rebase", "-q", "-f", "qcow2", *base, fd_path(fd))
        await run_on_file(path, fd, arguments)


def _make_empty(path: Path) -> None:
    path.unlink(missing_ok=True)
    os.close(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, PRIVATE_MODE))


@asynccontextmanager
async def lend_to_sandbox(path: Path, sandbox: Sandbox) -> AsyncIterator[int]:
    """Open a file and make the sandbox user its owner for the duration of the context.

    QEMU reopens /dev/fd/N, which needs permission on the file but not on its directory. If blixardd
    crashes inside the context, the sandbox user remains the owner. The exposure is limited, because
    that user cannot list the file's directory. libvirt resets the owner when the guest starts, and
    so does the next call of this function.

    Raises FAILED_PRECONDITION if the file cannot be opened.
    """
    flags = os.O_RDWR | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
    with file_errors(f"opening {path}"):
        fd = await in_thread(lambda: os.open(path, flags), undo=os.close)
    async with closing_in_thread(fd):
        before = os.fstat(fd)
        await in_thread(lambda: _lend(fd, sandbox))
        try:
            yield fd
        finally:
            await in_thread(lambda: _restore_owner(fd, before, sandbox))


@asynccontextmanager
async def open_read_only(path: str) -> AsyncIterator[int]:
    """Open a base image for the duration of the context."""
    fd = await in_thread(lambda: os.open(path, os.O_RDONLY | os.O_CLOEXEC), undo=os.close)
    with closing_fd(fd):
        yield fd


def _lend(fd: int, sandbox: Sandbox) -> None:
    if sandbox.identity is not None:
        os.fchown(fd, sandbox.identity.uid, sandbox.identity.gid)
        os.fchmod(fd, PRIVATE_MODE)


def _restore_owner(fd: int, before: os.stat_result, sandbox: Sandbox) -> None:
    if sandbox.identity is not None:
        left_by_crash = before.st_uid == sandbox.identity.uid
        uid = os.geteuid() if left_by_crash else before.st_uid
        os.fchown(fd, uid, os.getegid() if left_by_crash else before.st_gid)
    os.fchmod(fd, PRIVATE_MODE)


def block_node(fd: int, format_: str, backing: BlockNode | None = None) -> BlockNode:
    """Return QEMU options that open `fd` in `format_`, ignoring files named in its header."""
    node: BlockNode = {"driver": format_, "file": {"driver": "file", "filename": fd_path(fd)}}
    return node | {"backing": backing} if format_ == "qcow2" else node


def json_filename(node: BlockNode) -> str:
    """Return the file name under which QEMU's tools open a block node."""
    return f"json:{json.dumps(node)}"


def qcow2_without_backing(fd: int) -> str:
    """Return a QEMU file name that opens `fd` as qcow2 and ignores its backing file."""
    return json_filename(block_node(fd, "qcow2"))


async def run_on_file(
    path: Path, fd: int, arguments: tuple[str, ...], *, program: str = ""
) -> None:
    """Run qemu-img, or another `program` of QEMU, in the sandbox with one descriptor.

    Raises FAILED_PRECONDITION if the program fails or is not installed, and RESOURCE_EXHAUSTED if
    the disk is full. Raises UNAVAILABLE if the program times out or another process uses the file.
    """
    program, timeout_seconds = program or QEMU_IMG, TIMEOUT_SECONDS
    limits = Limits(
        wall_seconds=timeout_seconds,
        cpu_seconds=math.ceil(timeout_seconds),
        file_bytes=os.fstat(fd).st_size + METADATA_BYTES,
    )
    try:
        result = await image_sandbox().run(program, arguments, fds=(fd,), limits=limits)
    except FileNotFoundError as error:
        raise BlixardError(
            Code.FAILED_PRECONDITION, f"{error.args[-1]} is not installed on this host"
        ) from error
    except TimeoutError as error:
        raise BlixardError(
            Code.UNAVAILABLE, f"{program} did not finish within {timeout_seconds:g} s"
        ) from error
    if result.status != 0:
        stderr = result.stderr.decode("utf-8", "replace").replace(fd_path(fd), str(path))
        raise exit_error(program, result.status, stderr)


def exit_error(program: str, status: int, stderr: str) -> BlixardError:
    """Return the error for a run that ended with this status and error output."""
    message = " ".join(stderr.split())[-_MESSAGE_CHARACTERS:]
    # qemu-img reports the cause only as strerror text.
    full = any(os.strerror(number) in message for number in (errno.ENOSPC, errno.EDQUOT))
    code = Code.RESOURCE_EXHAUSTED if full else Code.FAILED_PRECONDITION
    return BlixardError(
        Code.UNAVAILABLE if _LOCK_ERROR_TEXT in message else code,
        f"{program} exited with status {status}: {message or 'no message'}",
        reason=Reason.DISK_LOCKED if _LOCK_ERROR_TEXT in message else "",
    )
