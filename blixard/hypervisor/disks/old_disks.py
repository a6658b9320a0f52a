"""Keeps the disks that a VM left on this host when it failed over to another node.

These *old disks* may hold writes that never reached the replica from which the VM restarted. The
disks are renamed, not copied. Root disks and volumes go to separate directories, because they may
be on different file systems. Every function blocks.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from blixard.fileio.sync import sync_directory
from blixard.hypervisor.host import live_disks, streaming_disk
from blixard.hypervisor.host.files import file_errors, make_directory, remove_directory
from blixard.hypervisor.host.layout import (
    DiskLayout,
    Layout,
    VmFiles,
    is_file,
    marker_path,
)
from blixard.model.errors import BlixardError, Code

_STAT_BLOCK_BYTES = 512  # the unit of st_blocks, regardless of the file system's block size


class OldDisks(NamedTuple):
    """The paths of the kept disks, and the space used by all files in their directories."""

    paths: tuple[str, ...]
    size_bytes: int


_NONE = OldDisks((), 0)


def set_aside(
    layouts: Sequence[Layout],
    key: str,
    uuid: str,
    volumes: Mapping[str, str],
    elsewhere: OldDisks = _NONE,
) -> OldDisks:
    """Durably move a VM's disks to directories named after `key`. Safe to repeat after a crash.

    If any of the `layouts` contains a disk, the VM's other files are kept in all layouts, because a
    disk in a storage pool also needs files from the data directory, such as the UEFI variables. If
    no disk is found, the other files are removed.

    :param layouts: the data directory and the pools.
    :param volumes: the name of each volume, by UUID.
    :param elsewhere: the old disk's part that is not in the `layouts`.
    """
    files: list[Path] = []
    with file_errors("setting old disks aside"):
        for layout in layouts:
            vm_directory, volume_directory = layout.old_disk_directories(key)
            live_disks.withdraw_unmerged(layout.root_disk(uuid))
            _rename(layout.vm(uuid).directory, vm_directory)
            for volume, name in volumes.items():
                _set_volume_aside(layout.volume(volume), kept_path(layout, key, name))
            files += [*sorted(vm_directory.glob("*")), *sorted(volume_directory.glob("*"))]
        paths = tuple(str(path) for path in files if path.suffix == ".qcow2") + elsewhere.paths
        if not paths:
            for layout in layouts:
                remove(layout, key)
            return _NONE
        size_bytes = sum(path.lstat().st_blocks for path in files) * _STAT_BLOCK_BYTES
        return OldDisks(paths, size_bytes + elsewhere.size_bytes)


def _set_volume_aside(path: Path, kept: Path) -> None:
    marker_path(path).unlink(missing_ok=True)  # An old disk has its time in its description.
    live_disks.withdraw_unmerged(path)
    of_live_copy = (live_disks.draft_path, live_disks.overlay_path)
    for source, destination in ((path, kept), *((file(path), file(kept)) for file in of_live_copy)):
        if source.exists():
            make_directory(kept.parent)
            _rename(source, destination)


class ReturningDisk(NamedTuple):
    """A disk to put back, in the layout of its pool.

    For the root disk, `uuid` is the VM's UUID and `volume` is ''.
    """

    layout: Layout
    uuid: str
    volume: str

    @property
    def path(self) -> Path:
        """The path at which the VM uses the disk."""
        return self.layout.volume(self.uuid) if self.volume else self.layout.root_disk(self.uuid)


def kept_path(layout: DiskLayout, key: str, volume: str) -> Path:
    """Return the path that `set_aside` gives to a volume, or to the root disk if `volume` is ''."""
    return layout.old_disk(key, volume)


def put_back(
    layouts: Sequence[Layout], key: str, files: VmFiles, disks: Sequence[ReturningDisk]
) -> None:
    """Durably undo `set_aside` for the `disks`. Other volumes stay in the old disk.

    After a crash, either this function or `set_aside` with the same key completes the work.

    :param layouts: the data directory, and the pools that hold files of the old disk.
    """
    with file_errors("putting the old disks back"):
        for disk in disks:
            kept = kept_path(disk.layout, key, disk.volume)
            if not (kept.exists() or disk.path.exists()):
                raise BlixardError(Code.FAILED_PRECONDITION, f"the file {kept} is missing")
        for disk in disks:
            if disk.volume:
                _rename(kept_path(disk.layout, key, disk.volume), disk.path)
            else:
                kept = disk.layout.old_disk_directories(key)[0]
                _rename(kept, disk.layout.vm(disk.uuid).directory)
        _rename(layouts[0].old_disk_directories(key)[0], files.directory)
        _discard_interrupted_work(files)
        # Any other file of these disks is the unused copy of an interrupted move between pools.
        for layout in layouts:
            vm_directory, volume_directory = layout.old_disk_directories(key)
            remove_directory(vm_directory)
            for disk in disks:
                kept_path(layout, key, disk.volume).unlink(missing_ok=True)
            if not any(volume_directory.glob("*")):
                remove_directory(volume_directory)


def _discard_interrupted_work(files: VmFiles) -> None:
    """Remove the files that refer to the domain and the snapshots of the VM's earlier stay."""
    make_directory(files.directory)
    if is_file(files.disk):
        streaming_disk.discard_copy(files)
        streaming_disk.commit(files)
    unused_root = {VmFiles(files.directory).disk} - {files.disk}
    notes = files.move_note, files.rollback_note, files.snapshot_note, files.switch_note
    unused_root |= set(map(marker_path, unused_root))
    for path in (*unused_root, *notes, files.switch_scratch, *files.snapshot_states()):
        path.unlink(missing_ok=True)
    sync_directory(files.directory)


def identify(key: str, paths: Sequence[str], volumes: Mapping[str, str]) -> dict[str, Path]:
    """Return the `paths` from `set_aside` by volume UUID. The root disk has the key ''."""
    names = {"": "", **volumes}
    endings = {volume: kept_path(Layout(Path()), key, name) for volume, name in names.items()}
    return {
        volume: Path(path)
        for volume, ending in endings.items()
        for path in paths
        if path.endswith(f"/{ending}")
    }


def remove(layout: Layout, key: str) -> None:
    """Durably remove the disks that were set aside under `key`, if any."""
    with file_errors("removing old disks"):
        for directory in layout.old_disk_directories(key):
            remove_directory(directory)


def _rename(source: Path, destination: Path) -> None:
    """Rename without overwriting. rename(2) would replace a file or an empty directory."""
    if source.exists():
        if destination.exists():
            raise FileExistsError(0, "the destination already exists:", str(destination))
        source.rename(destination)
    for directory in {source.parent, destination.parent}:
        if directory.exists():
            sync_directory(directory)
