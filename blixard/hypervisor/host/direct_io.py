"""Decides whether QEMU opens a disk with O_DIRECT. Every function blocks.

See docs/design/storage.md#cache-modes.
"""

from __future__ import annotations

import tempfile
from pathlib import Path

from blixard.hypervisor.host.files import file_errors, supports_direct_io
from blixard.hypervisor.host.layout import is_shared, is_shared_file
from blixard.hypervisor.host.mounts import read_mount
from blixard.model.errors import BlixardError, Code

CHECKSUMMING_FILE_SYSTEMS = frozenset({"btrfs", "zfs"})
"""The file systems that accept O_DIRECT, but fail if a guest changes a buffer during a request."""


def needs_page_cache(disk: str, *, directory: str, base: str = "") -> bool:
    """Return whether a disk must be opened without O_DIRECT. The files need not exist yet.

    :param directory: the VM's directory, where a migration puts temporary overlays on local disks.
    :param base: the disk's base image, if any. libvirt uses one cache mode for all of these files.
    :raises BlixardError: FAILED_PRECONDITION if no mode suits both the disk and its base image.
    """
    if not is_shared(disk):
        paths = filter(None, (disk, directory, base))
        return any(has_data_checksums(path) or _rejects_direct_io(path) for path in paths)
    if not is_shared_file(disk):
        return False
    if has_data_checksums(disk):
        return True  # This host exports the pool, so the other hosts read through its page cache.
    if base and _rejects_direct_io(base):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            "a VM on a shared pool needs O_DIRECT for its image: keep the images on a file system "
            "that supports it",
        )
    return False


def has_data_checksums(path: str) -> bool:
    """Return whether a path is, or would be, on one of the `CHECKSUMMING_FILE_SYSTEMS`."""
    with file_errors(f"examining the file system of {path}"):
        return read_mount(_nearest_directory(path)).file_system in CHECKSUMMING_FILE_SYSTEMS


def _rejects_direct_io(path: str) -> bool:
    try:
        if Path(path).is_file():
            return not supports_direct_io(Path(path))
        with tempfile.TemporaryFile(dir=_nearest_directory(path)) as probe:
            return not supports_direct_io(Path(f"/proc/self/fd/{probe.fileno()}"))
    except OSError:
        return False  # A full or read-only file system is reported when the disk is used.


def _nearest_directory(path: str) -> Path:
    resolved = Path(path).resolve()
    return next(filter(Path.is_dir, (resolved, *resolved.parents)))
