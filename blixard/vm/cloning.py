"""The files of a clone with several disks: all of them are there, or none counts.

The root disk takes its name last. So one that is there says that the volumes are whole too, and of
the same moment; without it, whatever an earlier attempt left is made anew.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.model.errors import BlixardError, Code
from blixard.vm.backend import Domain, Proceed
from blixard.vm.check import check_path, check_uuid
from blixard.vm.copying import Inspect
from blixard.vm.files import make_directory, remove_directory, translate_os_error
from blixard.vm.original import Original
from blixard.vm.snapshots import check_snapshot
from blixard.vm.volume_files import remove_volume

Step = Callable[[Proceed], Awaitable[bool]]
"""A part of the work, which tells how far it is; False where it was told to end."""

_MIB = 1 << 20


def check_original(original: Original) -> None:
    """Raises INVALID_ARGUMENT for one that no backend accepts."""
    check_uuid(original.uuid)
    if original.snapshot:
        check_snapshot(original.snapshot)
    for path in (*original.volumes, *original.volumes.values()):
        check_path("volumes", path)


def no_snapshot(original: Original) -> BlixardError:
    """The refusal of a snapshot that the hypervisor does not have."""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"domain {original.uuid} has no snapshot {original.snapshot!r} to copy",
        field="snapshot",
    )


def check_files(root: Path, domain: Domain, original: Original, inspect: Inspect) -> None:
    """Raises FAILED_PRECONDITION for a file that is missing, and as `inspect`. Blocks."""
    there = inspect(replace(domain.overlay, path=str(root)))
    missing = [path for path in original.volumes if not Path(path).exists()]
    if missing or not there:
        path = missing[0] if there else root
        raise BlixardError(Code.FAILED_PRECONDITION, f"the disk to copy, {path}, is missing")


def taken_bytes(path: Path) -> int:
    """How much of its file system a file takes. Blocks."""
    return path.stat().st_blocks * 512


def check_room(directory: Path, needed: int, spare: int) -> None:
    """Raises RESOURCE_EXHAUSTED where `needed` bytes more would leave less than `spare`. Blocks.

    Asked first, since guests stand still on a disk that a copy has filled.
    """
    room = os.statvfs(directory)
    free = room.f_bavail * room.f_frsize
    if free < needed + spare:
        raise BlixardError(
            Code.RESOURCE_EXHAUSTED,
            f"the copies take {-(-needed // _MIB)} MiB more; {free // _MIB} MiB are free in "
            f"{directory}, and {spare // _MIB} MiB have to stay so",
        )


async def all_or_none(
    domain: Domain, original: Original, work: Callable[[], Awaitable[bool]]
) -> bool:
    """Let `work` make the disks in an empty place; unless it returns True, nothing stays."""
    directory = Path(domain.directory)
    copies = [Path(path) for path in original.volumes.values()]

    def clear() -> None:
        for copy in copies:
            remove_volume(copy)
        remove_directory(directory)

    def prepare() -> None:
        clear()
        for one in {directory, *(copy.parent for copy in copies)}:
            make_directory(one)

    whole = False
    try:
        await in_thread(prepare)
        whole = await work()
    except OSError as error:
        raise translate_os_error(error, f"copying the disks of domain {original.uuid}") from error
    finally:
        if not whole:
            await in_thread(clear)
    return whole


async def in_turn(steps: Sequence[tuple[int, Step]], proceed: Proceed) -> bool:
    """Take the steps, each of about so many bytes; `proceed` is told how far all of them are."""
    total, before = sum(size for size, _ in steps), 0
    for size, step in steps:

        async def told(done: int, of: int, size: int = size, before: int = before) -> bool:
            return await proceed(before + size * min(done, of) // max(of, 1), total)

        if not await told(0, 1) or not await step(told):
            return False
        before += size
    return True


async def is_made(domain: Domain, inspect: Inspect) -> bool:
    """Whether the disks of a clone are there."""
    return await asyncio.to_thread(inspect, domain.overlay)
