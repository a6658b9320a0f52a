"""Rewrites a private copy of a disk with qemu-img in a sandbox.

The result is the disk without its snapshots, the content of one snapshot, or an overlay on a base
image. The sandbox never gets access to a guest's own files.
"""

from __future__ import annotations

import asyncio
import os
from contextlib import AsyncExitStack
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import cancel_and_wait
from blixard.hypervisor.bulk.external import run_copy_program
from blixard.hypervisor.contract.backend import Overlay, ProgressCallback
from blixard.hypervisor.disks.flatten import POLL_SECONDS
from blixard.hypervisor.disks.overlay import creation_options, read_header
from blixard.hypervisor.disks.qemu_img import (
    METADATA_BYTES,
    QEMU_IMG,
    block_node,
    create_qcow2,
    exit_error,
    json_filename,
    lend_to_sandbox,
    open_read_only,
    rebase_qcow2,
)
from blixard.hypervisor.host.files import commit_partial, partial_path
from blixard.model.errors import BlixardError, Code
from blixard.security.sandbox import Limits, fd_path, image_sandbox

_TIMEOUT_SECONDS = 86_400  # a last resort; callers can cancel earlier through `on_progress`


async def extract(
    copy: Path,
    target: Path,
    on_progress: ProgressCallback,
    *,
    snapshot: str,
    overlay: Overlay | None,
) -> bool:
    """Write the content of a snapshot in `copy` ('' for the current state) to `target`.

    `target` contains no snapshots. `copy` is deleted on success. Returns False if cancelled.

    :param overlay: for a root disk, the overlay that names the base image of both files; None for
        a volume.
    :raises BlixardError: RESOURCE_EXHAUSTED if the disk is full; FAILED_PRECONDITION with
        qemu-img's message.
    """
    async with AsyncExitStack() as stack:
        size, source_fd, target_fd = await _open_files(stack, copy, target, overlay)
        arguments = ["convert", "-q", "-n", "-O", "qcow2"]
        fds, base = [source_fd, target_fd], None
        if overlay is not None:
            fds.append(await stack.enter_async_context(open_read_only(overlay.base_path)))
            base = block_node(fds[-1], overlay.base_format)
            arguments += ["-B", fd_path(fds[-1]), "-F", overlay.base_format]
        if snapshot:
            arguments += ["-l", f"snapshot.name={snapshot}"]
        arguments += [json_filename(block_node(fd, "qcow2", base)) for fd in (source_fd, target_fd)]
        if not await _run(arguments, fds, size, on_progress):
            return False
    await in_thread(lambda: _finish(copy, target))
    return True


async def create_thin_overlay(copy: Path, overlay: Overlay, on_progress: ProgressCallback) -> bool:
    """Create a root disk that stores the differences between standalone `copy` and the base.

    `copy` is deleted on success. Returns False if cancelled, and raises the same errors as
    `extract`.
    """
    target = Path(overlay.path)
    async with AsyncExitStack() as stack:
        size, source_fd, target_fd = await _open_files(stack, copy, target, overlay)
        base = await stack.enter_async_context(open_read_only(overlay.base_path))
        # The new, empty overlay is opened with `copy` as its backing file, and so has the same
        # content. A safe rebase onto the base image preserves that content by writing the
        # differences into the overlay.
        overlay_name = json_filename(block_node(target_fd, "qcow2", block_node(source_fd, "qcow2")))
        arguments = ["rebase", "-q", "-b", fd_path(base), "-F", overlay.base_format, overlay_name]
        if not await _run(arguments, [source_fd, target_fd, base], size, on_progress):
            return False
    await rebase_qcow2(partial_path(target), overlay.base_path, overlay.base_format)
    await in_thread(lambda: _finish(copy, target))
    return True


async def _open_files(
    stack: AsyncExitStack, copy: Path, target: Path, overlay: Overlay | None
) -> tuple[int, int, int]:
    """Return the virtual size, and descriptors of the copy and of a new disk of that size."""
    header = await asyncio.to_thread(read_header, copy)
    if header is None:
        raise BlixardError(Code.CONFLICT, f"{copy} was removed while a disk was being copied")
    base = () if overlay is None else creation_options(overlay)
    await create_qcow2(partial_path(target), header.size_bytes, *base)
    source_fd = await stack.enter_async_context(lend_to_sandbox(copy, image_sandbox()))
    target_fd = await stack.enter_async_context(
        lend_to_sandbox(partial_path(target), image_sandbox())
    )
    return header.size_bytes, source_fd, target_fd


def _finish(copy: Path, target: Path) -> None:
    copy.unlink()
    commit_partial(target)


async def _run(
    arguments: list[str], fds: list[int], size: int, on_progress: ProgressCallback
) -> bool:
    """Run qemu-img and report progress. `fds` holds the input, the output, then other files."""
    limits = Limits(
        wall_seconds=_TIMEOUT_SECONDS,
        cpu_seconds=_TIMEOUT_SECONDS,
        file_bytes=size + size // 64 + METADATA_BYTES,
    )
    # A plain create_task is safe here: every path awaits the task, so no failure is lost.
    run = run_copy_program(
        image_sandbox(), QEMU_IMG, arguments, fds=fds, limits=limits, output_fd=fds[1]
    )
    work = asyncio.get_running_loop().create_task(run)
    try:
        while not (await asyncio.wait({work}, timeout=POLL_SECONDS))[0]:
            read, written = (os.fstat(fd).st_blocks * 512 for fd in fds[:2])
            if not await on_progress(written, read):
                return False
        result = await work
    except TimeoutError as error:
        message = f"{QEMU_IMG} did not finish within {_TIMEOUT_SECONDS} s"
        raise BlixardError(Code.UNAVAILABLE, message) from error
    finally:
        await cancel_and_wait(work)
    if result.status:
        raise exit_error(QEMU_IMG, result.status, result.stderr.decode("utf-8", "replace"))
    return True
