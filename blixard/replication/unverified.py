"""The note that lists the disks of a VM that a failover promoted without reading their data.

The note and the disks' block checksums stay in the VM's directory until the verification has ended.
Every function blocks.
"""

from __future__ import annotations

import msgspec

from blixard.fileio.sync import sync_directory
from blixard.hypervisor.host.files import file_errors, make_directory, write_private
from blixard.hypervisor.host.layout import VmFiles
from blixard.model.base import Value
from blixard.replication.health import FileStamp

CHAIN = "verify"
"""The checkpoint chain that records the writes since the promotion."""


class UnverifiedDisk(Value, frozen=True):
    """A disk as it was at the promotion.

    :param image_bytes: the virtual size of the base image; 0 for a volume.
    :param has_checksums: False if only some blocks have a checksum.
    """

    key: str
    size_bytes: int
    image_bytes: int
    has_checksums: bool


class UnverifiedDisks(Value, frozen=True):
    """The disks to verify. Their checksums describe the content at `checkpoint`.

    :param read_only: the stamp of each read-only volume, by key. No checkpoint tracks such a
        volume, so the stamp is the evidence that the volume is unchanged.
    """

    checkpoint: str
    disks: tuple[UnverifiedDisk, ...]
    total_bytes: int
    read_only: dict[str, FileStamp] = {}


def read(files: VmFiles) -> UnverifiedDisks | None:
    """Return the note, or None if it is missing or corrupt."""
    with file_errors(f"reading {files.verify_note}"):
        try:
            return msgspec.msgpack.decode(files.verify_note.read_bytes(), type=UnverifiedDisks)
        except (FileNotFoundError, msgspec.DecodeError, UnicodeError):
            return None


def write(files: VmFiles, note: UnverifiedDisks) -> None:
    """Replace the note durably."""
    make_directory(files.directory)
    write_private(files.verify_note, msgspec.msgpack.encode(note))


def remove(files: VmFiles) -> None:
    """Durably remove the checksums and the note, if there is a note."""
    with file_errors(f"removing {files.verify_note}"):
        if files.verify_note.exists():
            for path in (*files.directory.glob(files.checksums("*").name), files.verify_note):
                path.unlink()
            sync_directory(files.directory)
