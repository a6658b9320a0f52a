"""Creates the disks of a clone as a unit, so that an incomplete set is never used.

The root disk is renamed into place last. Its presence therefore proves that the volumes are
complete and from the same point in time. If the root disk is missing, any files from an earlier
attempt are recreated.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.bulk.budget import current_job
from blixard.hypervisor.bulk.space import describe_claims
from blixard.hypervisor.contract.backend import Domain, ProgressCallback
from blixard.hypervisor.contract.clone_source import CloneSource
from blixard.hypervisor.contract.snapshots import check_snapshot_name
from blixard.hypervisor.disks.copy import OverlayInspector
from blixard.hypervisor.disks.volume_files import remove_volume
from blixard.hypervisor.host.check import check_disk_path, check_uuid
from blixard.hypervisor.host.files import make_directory, remove_directory, translate_os_error
from blixard.model.errors import BlixardError, Code

CloneStep = Callable[[ProgressCallback], Awaitable[bool]]
"""One step of copying the disks. The step reports its progress and returns False if cancelled."""

_MIB = 1 << 20


def check_clone_source(clone_source: CloneSource) -> None:
    """Raise INVALID_ARGUMENT for a clone source that no backend accepts."""
    check_uuid(clone_source.uuid)
    if clone_source.snapshot:
        check_snapshot_name(clone_source.snapshot)
    for path in (*clone_source.volumes, *clone_source.volumes.values()):
        check_disk_path("volumes", path)


def missing_snapshot_error(clone_source: CloneSource) -> BlixardError:
    """Return the error for a snapshot that the hypervisor does not have."""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"domain {clone_source.uuid} has no snapshot {clone_source.snapshot!r} to copy",
        field="snapshot",
    )


def check_files(
    root: Path, domain: Domain, clone_source: CloneSource, inspect: OverlayInspector
) -> None:
    """Raise FAILED_PRECONDITION if a source file is missing or `inspect` rejects it.

    This call blocks.
    """
    root_exists = inspect(replace(domain.overlay, path=str(root)))
    missing = [path for path in clone_source.volumes if not Path(path).exists()]
    if missing or not root_exists:
        path = missing[0] if root_exists else root
        raise BlixardError(Code.FAILED_PRECONDITION, f"the disk to copy, {path}, is missing")


def allocated_bytes(path: Path) -> int:
    """Return the space allocated to a file. This call blocks."""
    return path.stat().st_blocks * 512


def check_free_space(directory: Path, needed_bytes: int, reserve_bytes: int) -> None:
    """Raise RESOURCE_EXHAUSTED unless `needed_bytes` fit and leave `reserve_bytes` free.

    Otherwise, claim the space for the current job. This call blocks.

    Free space is checked before copying. If a copy filled the host's file system, the guests with
    disks on that file system would pause.
    """
    stats = os.statvfs(directory)
    free = stats.f_bavail * stats.f_frsize
    claimed = current_job().claim(directory.stat().st_dev, needed_bytes, free - reserve_bytes)
    if free < needed_bytes + reserve_bytes + claimed:
        raise BlixardError(
            Code.RESOURCE_EXHAUSTED,
            f"not enough free space to copy the disks: {-(-needed_bytes // _MIB)} MiB more are "
            f"needed, {free // _MIB} MiB are free in {directory}, and {reserve_bytes // _MIB} MiB "
            f"must remain free{describe_claims(claimed)}",
        )


async def create_atomically(
    domain: Domain, clone_source: CloneSource, work: Callable[[], Awaitable[bool]]
) -> bool:
    """Empty the clone's directory and run `work`. Remove the copies unless `work` returns True."""
    directory = Path(domain.directory)
    copies = [Path(path) for path in (*clone_source.volumes.values(), domain.overlay.path)]
    root_directory = copies[-1].parent  # differs from `directory` if the disk is in a pool

    def clear() -> None:
        for copy in copies:
            remove_volume(copy)
        for own_directory in {directory, root_directory}:
            remove_directory(own_directory)

    def prepare() -> None:
        clear()
        for needed_directory in {directory, *(copy.parent for copy in copies)}:
            make_directory(needed_directory)

    complete = False
    try:
        await in_thread(prepare)
        complete = await work()
    except OSError as error:
        raise translate_os_error(
            error, f"copying the disks of domain {clone_source.uuid}"
        ) from error
    finally:
        if not complete:
            await in_thread(clear)
    return complete


async def run_steps(steps: Sequence[tuple[int, CloneStep]], on_progress: ProgressCallback) -> bool:
    """Run the steps, each weighted by its size in bytes, and report overall progress."""
    total, finished_bytes = sum(size for size, _ in steps), 0
    for size, step in steps:

        async def report_progress(
            done: int, step_total: int, size: int = size, finished_bytes: int = finished_bytes
        ) -> bool:
            return await on_progress(
                finished_bytes + size * min(done, step_total) // max(step_total, 1), total
            )

        if not await report_progress(0, 1) or not await step(report_progress):
            return False
        finished_bytes += size
    return True


async def clone_exists(domain: Domain, inspect: OverlayInspector) -> bool:
    """Return whether the disks of a clone exist."""
    return await asyncio.to_thread(inspect, domain.overlay)
