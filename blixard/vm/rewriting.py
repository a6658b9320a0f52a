"""A private copy of a disk, written anew by qemu-img in its sandbox: without its snapshots, as one
of them has it, or as what differs from a base. The files of a guest are never lent to it.
"""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.model.errors import BlixardError, Code
from blixard.security.sandbox import Limits, fd_path, image_sandbox
from blixard.vm.backend import Overlay, Proceed
from blixard.vm.files import commit_partial, partial_path
from blixard.vm.flatten import POLL_SECONDS
from blixard.vm.overlay import read_header
from blixard.vm.qemu_img import METADATA_BYTES, QEMU_IMG, create_qcow2, failed, lent, rebase_qcow2

_SECONDS = 86_400  # `proceed` decides; this only bounds what nobody watches

_Node = dict[str, object]


async def extract(
    copy: Path, target: Path, proceed: Proceed, *, snapshot: str, on: Overlay | None
) -> bool:
    """Write what a snapshot in `copy` holds ('': the disk itself), and no snapshot, to `target`.

    `copy` is used up. False where told to stop.

    :param on: a root disk's base, which both files lie on; None for a volume.
    :raises BlixardError: RESOURCE_EXHAUSTED when the disk is full; FAILED_PRECONDITION with what
        qemu-img says.
    """
    async with AsyncExitStack() as stack:
        size, old, new = await _begin(stack, copy, target, on)
        words = ["convert", "-q", "-n", "-O", "qcow2"]
        fds, base = [old, new], None
        if on is not None:
            fds.append(await stack.enter_async_context(_read_only(on.base_path)))
            base = _node(fds[-1], on.base_format)
            words += ["-B", fd_path(fds[-1]), "-F", on.base_format]
        if snapshot:
            words += ["-l", f"snapshot.name={snapshot}"]
        words += [_named(_node(fd, "qcow2", base)) for fd in (old, new)]
        if not await _run(words, fds, size, proceed):
            return False
    await in_thread(lambda: _finish(copy, target))
    return True


async def thin(copy: Path, on: Overlay, proceed: Proceed) -> bool:
    """Make a root disk that holds what `copy`, which stands alone, has other than the base.

    Otherwise as `extract`.
    """
    target = Path(on.path)
    async with AsyncExitStack() as stack:
        size, old, new = await _begin(stack, copy, target, on)
        base = await stack.enter_async_context(_read_only(on.base_path))
        # An empty disk on top of the copy reads like it, and qemu-img keeps that so on a new base.
        above = _named(_node(new, "qcow2", _node(old, "qcow2")))
        words = ["rebase", "-q", "-b", fd_path(base), "-F", on.base_format, above]
        if not await _run(words, [old, new, base], size, proceed):
            return False
    await rebase_qcow2(partial_path(target), on.base_path, on.base_format)
    await in_thread(lambda: _finish(copy, target))
    return True


async def _begin(
    stack: AsyncExitStack, copy: Path, target: Path, on: Overlay | None
) -> tuple[int, int, int]:
    """The disk's size, and descriptors of the copy and of an empty disk of that size."""
    header = await asyncio.to_thread(read_header, copy)
    if header is None:
        raise BlixardError(Code.CONFLICT, f"{copy} went away while a disk was copied")
    base = () if on is None else ("-u", "-F", on.base_format, "-b", on.base_path)
    await create_qcow2(partial_path(target), header.size_bytes, *base)
    old = await stack.enter_async_context(lent(copy, image_sandbox()))
    new = await stack.enter_async_context(lent(partial_path(target), image_sandbox()))
    return header.size_bytes, old, new


def _finish(copy: Path, target: Path) -> None:
    copy.unlink()
    commit_partial(target)


@asynccontextmanager
async def _read_only(path: str) -> AsyncIterator[int]:
    fd = await in_thread(lambda: os.open(path, os.O_RDONLY | os.O_CLOEXEC), undo=os.close)
    try:
        yield fd
    finally:
        os.close(fd)


def _node(fd: int, format_: str, backing: _Node | None = None) -> _Node:
    """What makes QEMU open a descriptor in that format, and no file that its header names."""
    node: _Node = {"driver": format_, "file": {"driver": "file", "filename": fd_path(fd)}}
    return node | {"backing": backing} if format_ == "qcow2" else node


def _named(node: _Node) -> str:
    return f"json:{json.dumps(node)}"


async def _run(words: list[str], fds: list[int], size: int, proceed: Proceed) -> bool:
    """:param fds: what is read, what is written, and others."""
    limits = Limits(
        wall_seconds=_SECONDS, cpu_seconds=_SECONDS, file_bytes=size + size // 64 + METADATA_BYTES
    )
    # The loop's own create_task: awaited on every path, so its failure is always seen.
    run = image_sandbox().run(QEMU_IMG, words, fds=fds, limits=limits)
    work = asyncio.get_running_loop().create_task(run)
    try:
        while not (await asyncio.wait({work}, timeout=POLL_SECONDS))[0]:
            read, written = (os.fstat(fd).st_blocks * 512 for fd in fds[:2])
            if not await proceed(written, read):
                return False
        ended = await work
    except TimeoutError as error:
        message = f"{QEMU_IMG} did not finish within {_SECONDS} s"
        raise BlixardError(Code.UNAVAILABLE, message) from error
    finally:
        work.cancel()
        await asyncio.wait({work})
    if ended.status:
        raise failed(QEMU_IMG, ended.status, ended.errors.decode("utf-8", "replace"))
    return True
