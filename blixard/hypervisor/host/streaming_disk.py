"""Manages the files of a root disk whose base image is streamed. Blocking; raises OSError.

A VM *streams* its base image if the guest reads the image over NBD while the node is still fetching
the image. Once the image has arrived, the root disk switches to the local image file.

libvirt can change a running guest's base image only by copying the overlay to another path. A
streaming guest therefore runs on `VmFiles.streaming_disk`, so that the copy ends up at
`VmFiles.disk`, the path that every other domain uses. Until the copy begins, `streaming_disk` and
`disk` are hard links to one file, whose header already names the local base image.

While `streaming_disk` exists, it holds the guest's data. Removing that file commits the switch to
the local base image.
"""

from __future__ import annotations

from contextlib import suppress

from blixard.fileio.sync import sync_directory
from blixard.hypervisor.host.files import partial_path, write_private
from blixard.hypervisor.host.layout import VmFiles


def is_streaming(files: VmFiles) -> bool:
    """Return whether the root disk streams its base image, or is switching to the local file.

    Reads only the VM's directory, because the mount of the disk's pool may hang.
    """
    signs = VmFiles(files.directory).streaming_disk, files.streaming_note, files.switch_note
    return any(path.exists() for path in signs)


def begin(files: VmFiles) -> None:
    """Make an existing root disk a streaming disk, unless it already is one."""
    with suppress(FileExistsError):
        files.streaming_disk.hardlink_to(files.disk)
        sync_directory(files.disk.parent)
    if files.disk.parent != files.directory:
        write_private(files.streaming_note, b"")


def has_copy(files: VmFiles) -> bool:
    """Return whether `files.disk` has been replaced by a copy, which may be incomplete."""
    return not (files.disk.exists() and files.disk.samefile(files.streaming_disk))


def discard_copy(files: VmFiles) -> None:
    """Make `files.disk` a link to the streaming disk again."""
    if files.streaming_disk.exists() and has_copy(files):
        link = partial_path(files.disk)
        link.unlink(missing_ok=True)
        link.hardlink_to(files.streaming_disk)
        link.rename(files.disk)
        sync_directory(files.disk.parent)


def commit(files: VmFiles) -> None:
    """Durably make `files.disk` the file that holds the guest's data."""
    for path in (files.streaming_disk, files.streaming_note):
        path.unlink(missing_ok=True)
        sync_directory(path.parent)
