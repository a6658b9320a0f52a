"""Renames the disks that something replaces, so that they become an old disk."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.fileio.sync import sync_directory
from blixard.hypervisor.disks import disk_files
from blixard.hypervisor.disks.old_disks import kept_path
from blixard.hypervisor.host.files import file_errors, make_directory
from blixard.hypervisor.host.layout import VmFiles, is_file
from blixard.model.vm_recovery import OldDiskRecord
from blixard.reconcile.deletion.ports import GatePorts
from blixard.reconcile.pools.paths import DiskPaths
from blixard.replication.promotion import move_file


class Move(NamedTuple):
    """A disk or a VM's directory, which need not exist, and its path in the old disk.

    :param is_directory: the disk, if there is one, is the root disk in that directory.
    """

    source: Path
    target: Path
    pool: str = ""
    is_directory: bool = False


def former_disks(paths: DiskPaths, plan: OldDiskRecord, directory: str) -> list[Move]:
    """Return the moves of a planned old disk, except those in a deleted pool.

    :param directory: the name of the VM's directory, in the data directory and in its pool.
    """
    assert plan.origin, "a plan has the pools of its disks"
    uuids = {name: uuid for uuid, name in plan.volumes.items()}
    kept = paths.data.old_disk_directories(plan.id)[0]
    moves = [Move(paths.data.vms / directory, kept, is_directory=True)]
    for name, pool in plan.origin.pools.items():
        if pool not in paths.state.pools and (pool or not name):
            continue
        layout = paths.disk_layout(pool)
        source = layout.volume(uuids[name]) if name else layout.root_disk(directory)
        target = kept_path(layout, plan.id, name)
        if name or not is_file(source):
            moves.append(Move(source, target, pool))
        else:
            moves.append(Move(source.parent, target.parent, pool, is_directory=True))
    return moves


async def complete_plan(
    ports: GatePorts, plan: OldDiskRecord, moves: Sequence[Move]
) -> OldDiskRecord:
    """Return the record with the paths and the size that the old disk has after the moves."""
    paths, size_bytes = [], 0
    for move in moves:
        if (found := await _find(ports, move.target, move.source)) is None:
            continue
        if is_file(found):
            size_bytes += await in_thread(partial(disk_files.used_bytes, found))
        else:
            size_bytes += await ports.storage().backend.storage(str(found)).used_bytes(str(found))
        if not move.is_directory:
            paths.append(str(move.target))
        elif await _find(ports, VmFiles(found).disk):
            paths.append(str(VmFiles(move.target).disk))
    return replace(plan, paths=tuple(paths), size_bytes=size_bytes)


async def rename_all(ports: GatePorts, moves: Sequence[Move]) -> None:
    """Make the moves that have not been made yet. Nothing is overwritten."""
    for source, target, *_ in moves:
        if await _find(ports, target, source) != source:
            continue
        if is_file(source):
            with file_errors(f"keeping {source}"):
                await in_thread(partial(_move, source, target))
        else:
            await ports.storage().backend.storage(str(source)).rename(str(source), str(target))


async def _find(ports: GatePorts, *paths: Path) -> Path | None:
    """Return the first path that exists."""
    for path in paths:
        if is_file(path):
            with file_errors(f"looking for {path}"):
                exists = await in_thread(path.exists)
        else:
            exists = await ports.storage().backend.storage(str(path)).exists(str(path))
        if exists:
            return path
    return None


def _move(source: Path, target: Path) -> None:
    for directory in (target.parent.parent, target.parent):
        if not directory.exists():
            make_directory(directory)
    # Only a replica on a file system of its own is copied, as in a failover.
    move_file(source, target, lambda count: None)
    for directory in (target.parent, source.parent):
        sync_directory(directory)
