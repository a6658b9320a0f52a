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
from blixard.hypervisor.host.files import file_errors, make_directory, remove_directory
from blixard.hypervisor.host.layout import Layout, VmFiles

_STAT_BLOCK_BYTES = 512  # the unit of st_blocks, regardless of the file system's block size


class OldDisks(NamedTuple):
    """The paths of the kept disks, and the space used by all files in their directories."""

    paths: tuple[str, ...]
    size_bytes: int


def set_aside(
    layouts: Sequence[Layout], key: str, uuid: str, volumes: Mapping[str, str]
) -> OldDisks:
    """Durably move a VM's disks to directories named after `key`. Safe to repeat after a crash.

    If any of the `layouts` contains a disk, the VM's other files are kept in all layouts, because a
    disk in a storage pool also needs files from the data directory, such as the UEFI variables. If
    no disk is found, the other files are removed.

    :param layouts: the data directory and the local pools.
    :param volumes: the name of each volume, by UUID.
    """
    files: list[Path] = []
    with file_errors("setting old disks aside"):
        for layout in layouts:
            vm_directory, volume_directory = layout.old_disk_directories(key)
            _rename(layout.vm(uuid).directory, vm_directory)
            for volume, name in volumes.items():
                if layout.volume(volume).exists():
                    make_directory(volume_directory)
                    _rename(layout.volume(volume), volume_directory / f"{name}.qcow2")
            files += [*sorted(vm_directory.glob("*")), *sorted(volume_directory.glob("*"))]
        paths = tuple(str(path) for path in files if path.suffix == ".qcow2")
        if not paths:
            for layout in layouts:
                remove(layout, key)
            return OldDisks((), 0)
        return OldDisks(paths, sum(path.lstat().st_blocks for path in files) * _STAT_BLOCK_BYTES)


def identify(key: str, paths: Sequence[str], volumes: Mapping[str, str]) -> dict[str, Path]:
    """Return the `paths` from `set_aside` by volume UUID. The root disk has the key ''."""
    vm_directory, volume_directory = Layout(Path()).old_disk_directories(key)
    endings = {"": VmFiles(vm_directory).disk}
    endings |= {volume: volume_directory / f"{name}.qcow2" for volume, name in volumes.items()}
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
