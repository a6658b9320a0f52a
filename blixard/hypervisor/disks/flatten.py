"""Merges a disk and its backing chain into one image, using qemu-img in a sandbox."""

from __future__ import annotations

import asyncio
import errno
import os
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import closing_in_thread, in_thread
from blixard.aiokit.tasks import cancel_and_wait
from blixard.hypervisor.bulk.external import run_copy_program
from blixard.hypervisor.contract.backend import ProgressCallback
from blixard.hypervisor.disks.overlay import read_header
from blixard.hypervisor.disks.qemu_img import (
    METADATA_BYTES,
    QEMU_IMG,
    BlockNode,
    block_node,
    json_filename,
    lend_to_sandbox,
)
from blixard.hypervisor.host.files import file_errors
from blixard.model.errors import BlixardError, Code
from blixard.security.sandbox import Limits, RunResult, Sandbox, fd_path, image_sandbox

POLL_SECONDS = 0.25
CHAIN_MAX = 64
_MESSAGE_CHARACTERS = 500
_TIMEOUT_SECONDS = 86_400  # a last resort; callers can cancel earlier through `on_progress`
_WORLD_READABLE = 0o004


async def _ignore_progress(_done_bytes: int, _total_bytes: int) -> bool:
    """Always let the copy continue. Cancelling the calling task still ends the copy."""
    return True


async def flatten(
    source: Path,
    size_bytes: int,
    fd: int,
    *,
    on_progress: ProgressCallback = _ignore_progress,
    format_: str = "qcow2",
    is_own_disk: bool = False,
    target_format: str = "qcow2",
) -> bool:
    """Write a standalone image, qcow2 by default, to an empty file. Return False if cancelled.

    The target is passed as a file descriptor, so the target may be an unlinked file that disappears
    when the process exits. The source and its backing files are passed as descriptors too. qemu-img
    opens only these files, each in an explicit format that is never probed.

    :param source: a disk that is not being written.
    :param size_bytes: the most data that the output can contain. This value limits the output
        file's size, and is reported to `on_progress` as the total.
    :param is_own_disk: True if Blixard manages the disk. The unprivileged user that runs
        qemu-img (the sandbox user) then owns the disk temporarily. If False, the file's owner is
        never changed, because a crash could leave another program's disk with the wrong owner. For
        such a disk, qemu-img runs as this process's user, and only the sandbox's resource limits
        apply.
    :param target_format: the output format.
    :raises BlixardError: RESOURCE_EXHAUSTED if the target's file system is full;
        FAILED_PRECONDITION if qemu-img fails, or if a file of the chain cannot be opened.
    """
    sandbox = image_sandbox() if is_own_disk else Sandbox(None)
    async with AsyncExitStack() as stack:
        fds, image = await _open_chain(stack, source, format_, sandbox)
        await stack.enter_async_context(_lend_to_sandbox(fd, sandbox))
        limits = Limits(wall_seconds=_TIMEOUT_SECONDS, cpu_seconds=_TIMEOUT_SECONDS)
        return await convert(
            image,
            fds,
            fd,
            size_bytes,
            on_progress,
            sandbox=sandbox,
            limits=limits,
            name=str(source),
            target_format=target_format,
        )


async def convert(
    image: BlockNode,
    fds: Sequence[int],
    fd: int,
    size_bytes: int,
    on_progress: ProgressCallback,
    *,
    sandbox: Sandbox,
    limits: Limits,
    name: str,
    target_format: str = "qcow2",
) -> bool:
    """Like `flatten`, for any block node.

    :param fds: the descriptors that `image` refers to.
    :param name: how messages refer to the source.
    """
    arguments = ("convert", "-q", "-O", target_format, json_filename(image), fd_path(fd))
    limits = replace(limits, file_bytes=size_bytes + size_bytes // 64 + METADATA_BYTES)
    # A plain create_task is safe here: every path awaits the task, so no failure is lost.
    run = run_copy_program(
        sandbox, QEMU_IMG, arguments, fds=(*fds, fd), limits=limits, output_fd=fd
    )
    work = asyncio.get_running_loop().create_task(run)
    try:
        while not (await asyncio.wait({work}, timeout=POLL_SECONDS))[0]:
            if not await on_progress(os.fstat(fd).st_blocks * 512, size_bytes):
                return False
        result = await _await_result(work)
    finally:
        await cancel_and_wait(work)
    if result.status:
        stderr = result.stderr.decode("utf-8", "replace")
        raise _exit_error(result.status, stderr.replace(fd_path(fds[0]), name))
    return True


async def flatten_into(path: Path, source: Path, format_: str, size_bytes: int) -> None:
    """Flatten one of this node's disks or images into a new file at `path`."""

    flags = os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
    with file_errors(f"creating {path}"):
        fd = await in_thread(lambda: os.open(path, flags, 0o600), undo=os.close)
    async with closing_in_thread(fd):
        await flatten(source, size_bytes, fd, format_=format_, is_own_disk=True)


async def _open_chain(
    stack: AsyncExitStack, path: Path, format_: str, sandbox: Sandbox
) -> tuple[tuple[int, ...], BlockNode]:
    """Open a disk and its backing chain on `stack`. Return the descriptors and QEMU's options."""
    fds: list[int] = []
    formats: list[str] = []
    while len(fds) < CHAIN_MAX:
        fds.append(await stack.enter_async_context(_open_for_sandbox(path, sandbox)))
        formats.append(format_)
        opened = Path(f"/proc/self/fd/{fds[-1]}")
        header = await in_thread(partial(read_header, opened)) if format_ == "qcow2" else None
        if header is None or not header.backing_path:
            image: BlockNode | None = None
            for fd, driver in zip(reversed(fds), reversed(formats), strict=True):
                image = block_node(fd, driver, image)
            assert image is not None
            return tuple(fds), image
        path, format_ = path.parent / header.backing_path, header.backing_format
        if format_ not in {"raw", "qcow2"}:
            raise _unusable_error(path, f"has an unsupported format ({format_ or 'unknown'})")
    raise _unusable_error(path, f"has a backing chain of more than {CHAIN_MAX} files")


@asynccontextmanager
async def _open_for_sandbox(path: Path, sandbox: Sandbox) -> AsyncIterator[int]:
    flags = os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC
    with file_errors(f"opening {path}"):
        fd = await in_thread(lambda: os.open(path, flags), undo=os.close)
    async with closing_in_thread(fd):
        if sandbox.identity is None or os.fstat(fd).st_mode & _WORLD_READABLE:
            yield fd
        else:
            async with lend_to_sandbox(path, sandbox) as lent_fd:
                yield lent_fd


@asynccontextmanager
async def _lend_to_sandbox(fd: int, sandbox: Sandbox) -> AsyncIterator[None]:
    """Temporarily give the target file to the sandbox user, because qemu-img reopens it."""
    if sandbox.identity is None:
        yield
        return
    before, identity = os.fstat(fd), sandbox.identity
    await in_thread(lambda: os.fchown(fd, identity.uid, identity.gid))
    try:
        yield
    finally:
        await in_thread(lambda: os.fchown(fd, before.st_uid, before.st_gid))


async def _await_result(work: asyncio.Task[RunResult]) -> RunResult:
    try:
        return await work
    except FileNotFoundError as error:
        message = f"{error.args[-1]} is not installed on this host"
        raise BlixardError(Code.FAILED_PRECONDITION, message) from error
    except TimeoutError as error:
        raise BlixardError(
            Code.UNAVAILABLE, f"{QEMU_IMG} did not finish within {_TIMEOUT_SECONDS} s"
        ) from error


def _unusable_error(path: Path, problem: str) -> BlixardError:
    return BlixardError(Code.FAILED_PRECONDITION, f"{path} {problem}")


def _exit_error(status: int, stderr: str) -> BlixardError:
    message = " ".join(stderr.split())[-_MESSAGE_CHARACTERS:]
    # qemu-img reports the cause only as strerror text.
    full = any(os.strerror(number) in message for number in (errno.ENOSPC, errno.EDQUOT))
    return BlixardError(
        Code.RESOURCE_EXHAUSTED if full else Code.FAILED_PRECONDITION,
        f"{QEMU_IMG} exited with status {status}: {message or 'no message'}",
    )
