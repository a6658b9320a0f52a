"""Merges qcow2 files, copies their dirty bitmaps, and manages internal snapshots, using qemu-img.

No guest may be using the files. A rollback point is an internal snapshot that preserves a disk's
content while a migration writes to the disk. libvirt has no metadata for that snapshot. QEMU writes
new data to new clusters, so the snapshot survives a crash at any time.
"""

from __future__ import annotations

import asyncio
import os
from contextlib import AsyncExitStack
from pathlib import Path

from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES
from blixard.hypervisor.disks import bitmap_files
from blixard.hypervisor.disks.overlay import read_header
from blixard.hypervisor.disks.qemu_img import (
    METADATA_BYTES,
    QEMU_IMG,
    block_node,
    exit_error,
    json_filename,
    lend_to_sandbox,
    open_read_only,
    qcow2_without_backing,
)
from blixard.hypervisor.host.files import file_errors, fsync_path
from blixard.model.errors import BlixardError, Code
from blixard.security.sandbox import Limits, image_sandbox

ROLLBACK_POINT = "blixard/rollback"
"""The name of the internal snapshot. No user's snapshot can have a slash in its name."""
NOT_FOUND_TEXTS = ("not found", "does not exist", "Can't find")
"""Parts of QEMU's error messages for a missing internal snapshot."""

_TIMEOUT_SECONDS = 86_400  # a generous limit, because the duration grows with the disk's size


async def commit(changes: Path, disk: Path) -> None:
    """Durably write the blocks of `changes` to `disk`. Idempotent.

    The bitmaps of `disk` record the writes. QEMU copies complete clusters. If `changes` has
    subclusters, it may hold only a part of a cluster, and QEMU reads the rest from `disk` and from
    its base image. Otherwise the base image is not needed.
    """
    async with AsyncExitStack() as stack:
        top, base = [
            await stack.enter_async_context(lend_to_sandbox(path, image_sandbox()))
            for path in (changes, disk)
        ]
        fds, image = [top, base], None
        new, old = [await asyncio.to_thread(read_header, path) for path in (changes, disk)]
        if new and old and new.extended_l2 and old.backing_path:
            with file_errors(f"opening the base image of {disk}"):
                fds.append(await stack.enter_async_context(open_read_only(old.backing_path)))
            image = block_node(fds[-1], old.backing_format)
        chain = block_node(top, "qcow2", block_node(base, "qcow2", image))
        await _run(disk, ("commit", "-q", "-d", json_filename(chain)), *fds)


async def copy_bitmaps(source: Path, destination: Path) -> None:
    """Durably copy the consistent checkpoint bitmaps to a file of the same virtual size."""
    bitmaps = await asyncio.to_thread(bitmap_files.list_bitmaps, source)
    async with AsyncExitStack() as stack:
        old, new = [
            await stack.enter_async_context(lend_to_sandbox(path, image_sandbox()))
            for path in (source, destination)
        ]
        for name, consistent in bitmaps.items():
            if consistent and bitmap_files.is_checkpoint_bitmap(name, consistent):
                add = ("--add", "-g", str(BLOCK_BYTES))
                merge = ("--merge", name, "-b", qcow2_without_backing(old), "-F", "qcow2")
                arguments = ("bitmap", *add, *merge, "--", qcow2_without_backing(new), name)
                await _run(destination, arguments, old, new)


async def create_rollback_point(path: Path) -> None:
    """Implement `ChangesBackend.create_rollback_point`."""
    # libvirt does not migrate a bitmap if the target's disk has a bitmap of that name.
    await bitmap_files.drop(path, bitmap_files.is_checkpoint_bitmap)
    await create_snapshot(path, ROLLBACK_POINT)


async def roll_back(path: Path) -> None:
    """Implement `ChangesBackend.roll_back`."""
    # Drop the bitmaps that the migration brought, because they would not record the blocks that the
    # rollback changes.
    await bitmap_files.drop(path, bitmap_files.is_checkpoint_bitmap)
    await _run_snapshot_command(path, "-a", ROLLBACK_POINT)


async def delete_rollback_point(path: Path) -> None:
    """Implement `ChangesBackend.delete_rollback_point`."""
    await delete_snapshot(path, ROLLBACK_POINT)


async def create_snapshot(path: Path, name: str) -> None:
    """Durably create an internal snapshot, replacing any snapshot of that name."""
    await delete_snapshot(path, name)
    await _run_snapshot_command(path, "-c", name)


async def revert_snapshot(path: Path, name: str) -> None:
    """Durably give a file the content of one of its internal snapshots."""
    await _run_snapshot_command(path, "-a", name)


async def delete_snapshot(path: Path, name: str) -> None:
    """Durably delete an internal snapshot, if the file has it."""
    header = await asyncio.to_thread(read_header, path)
    if header is None or not header.snapshots:
        return
    try:
        await _run_snapshot_command(path, "-d", name)
    except BlixardError as error:
        if not any(text in error.message for text in NOT_FOUND_TEXTS):
            raise


async def rebuild_reference_counts(path: Path) -> None:
    """Durably derive a file's reference counts from its tables, and check the result."""
    async with lend_to_sandbox(path, image_sandbox()) as fd:
        await _run(path, ("check", "-q", "-r", "all", qcow2_without_backing(fd)), fd)


async def _run_snapshot_command(path: Path, option: str, name: str) -> None:
    async with lend_to_sandbox(path, image_sandbox()) as fd:
        await _run(path, ("snapshot", "-q", option, name, qcow2_without_backing(fd)), fd)


async def _run(written: Path, arguments: tuple[str, ...], *fds: int) -> None:
    """Run qemu-img on the file descriptors, and make the file `written` durable."""
    with file_errors(f"changing {written}"):
        limits = Limits(
            wall_seconds=_TIMEOUT_SECONDS,
            cpu_seconds=_TIMEOUT_SECONDS,
            file_bytes=sum(os.fstat(fd).st_size for fd in fds) + METADATA_BYTES,
        )
        try:
            result = await image_sandbox().run(QEMU_IMG, arguments, fds=fds, limits=limits)
        except TimeoutError as error:
            message = f"{QEMU_IMG} did not finish changing {written} within {_TIMEOUT_SECONDS} s"
            raise BlixardError(Code.UNAVAILABLE, message) from error
        if result.status:
            raise exit_error(QEMU_IMG, result.status, result.stderr.decode("utf-8", "replace"))
        await asyncio.to_thread(fsync_path, written)
