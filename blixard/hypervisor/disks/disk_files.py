"""Examines the disks in a file or a directory. Functions block, and may raise OSError."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from blixard.hypervisor.disks.clone import allocated_bytes
from blixard.hypervisor.disks.overlay import read_header
from blixard.hypervisor.host import locks
from blixard.hypervisor.host.layout import VmFiles, is_in_pool
from blixard.model.errors import BlixardError

_DISK_SUFFIXES = {".qcow2", ".copy"}


def find(paths: Iterable[str]) -> dict[str, list[Path]]:
    """Return the disks of each path that exists. A directory can be without disks."""
    found = {}
    for path in map(Path, paths):
        try:
            found[str(path)] = [file for file in path.iterdir() if file.suffix in _DISK_SUFFIXES]
        except NotADirectoryError:
            found[str(path)] = [path]
        except FileNotFoundError:
            continue
    return found


def is_open(disks: Iterable[Path], *, by_readers: bool) -> bool:
    """Return whether QEMU or one of its tools has a disk open for writing, or also for reading."""
    offset = locks.QEMU_READ_LOCK if by_readers else locks.QEMU_WRITE_LOCK
    for disk in disks:
        with suppress(OSError):  # A missing or unreadable disk must remain deletable.
            # A replica and a VM can share their files. Removing one of the links loses nothing.
            if disk.stat().st_nlink == 1 and (
                locks.is_locked([disk], offset)
                if is_in_pool(disk)
                else locks.is_locked_locally(disk, offset)
            ):
                return True
    return False


def used_bytes(path: Path) -> int:
    """Return the space of a file, or of the files in a directory."""
    total = 0
    for file in path.glob("*") if path.is_dir() else [path]:
        with suppress(FileNotFoundError):
            total += allocated_bytes(file)
    return total


def base_images(path: Path) -> set[str]:
    """Return the SHA-256 of each image on which the disks at a path are overlays."""
    images = set()
    with suppress(FileNotFoundError, NotADirectoryError):  # Only a root disk in a pool has a note.
        images.add(VmFiles(path).base_note.read_text(errors="replace"))
    for disk in find([str(path)]).get(str(path), ()):
        with suppress(BlixardError, OSError):  # A damaged disk no longer needs its image.
            if (header := read_header(disk)) and header.backing_path:
                images.add(Path(header.backing_path).name)
    return images
