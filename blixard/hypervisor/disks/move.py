"""Copies the file of a disk that no guest is using to another storage pool."""

from __future__ import annotations

from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.backend import ProgressCallback
from blixard.hypervisor.contract.pools import DiskMove
from blixard.hypervisor.disks.copy import copy_file
from blixard.hypervisor.host.files import file_errors, make_directory


async def copy_idle_disk(move: DiskMove, on_progress: ProgressCallback) -> bool:
    """Implement `PoolBackend.move_disk` for a disk that is not open."""
    if not (move.may_start and await on_progress(0, 1)):
        return False
    with file_errors(f"copying {move.source}"):
        await in_thread(lambda: make_directory(Path(move.target).parent))
        return await copy_file(Path(move.source), Path(move.target), on_progress)
