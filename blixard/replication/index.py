"""Describes a VM's replica in one small index file, which is replaced atomically.

::

    <data>/standby/<uuid>/
      index
      index-<digest>         empty; its name is the checksum of the index
      disk-<random>.qcow2    a disk, in the same format as the VM's own file
      delta-<random>         pieces that have not been merged into the disks yet
      boot-<digest>          firmware variables and TPM state
      sums-<random>          a disk's block checksums, see `blixard.replication.checksums`
      health                 verification results, see `blixard.replication.health`

The complete replica is the disks with the deltas applied in order. Applying a delta is idempotent.
Files that the index does not refer to are garbage. Every function blocks.

A checkpoint is a point in time of a VM's disks, from which a dirty bitmap tracks changes. A piece
is the unit of transfer: some extents of one disk, with their data and a digest. A run permit is the
fencing token (node and epoch) that allows one node to run a VM.
"""

from __future__ import annotations

from pathlib import Path

import msgspec
from blake3 import blake3
from msgspec import UNSET, UnsetType

from blixard.fileio.sync import sync_directory
from blixard.hypervisor.contract.checkpoints import Extent
from blixard.hypervisor.host.files import PRIVATE_MODE, write_private
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.standby import DAMAGED, StandbyRecord

ROOT_DISK_KEY = "root"
"""The key of the root disk. The key of a volume is its UUID."""
HEALTH_FILE = "health"
_INDEX_FILE = "index"


class ReplicaDamagedError(BlixardError):
    """A file of a replica is missing or corrupt."""

    def __init__(self, path: Path, reason: str) -> None:
        super().__init__(
            Code.FAILED_PRECONDITION, f"{DAMAGED}: {path} {reason}", reason=Reason.REPLICA_DAMAGED
        )
        self.path = path
        self.cause = reason


def checksum_file(disk_file: str) -> str:
    """Return the name of the checksum file of a disk file."""
    return f"sums-{disk_file.removeprefix('disk-').removesuffix('.qcow2')}"


class DiskFile(Value, frozen=True):
    """A stored disk: its file name and virtual size."""

    file: str
    size_bytes: int


class Delta(Value, frozen=True):
    """A file of pieces, of which the first `length` bytes are valid."""

    file: str
    length: int = 0


class ReplicaCheckpoint(Value, frozen=True):
    """A VM at one checkpoint, which was taken under the run permit of `epoch`.

    :param image: the SHA-256 of the root disk's base image.
    :param boot: the digest of the boot state.
    :param ages: the age of each disk, by the UUID of the VM or the volume.
    """

    checkpoint: str
    taken_at_ms: int
    epoch: int
    quiesced: bool
    image: str
    image_format: str
    boot: str
    disks: dict[str, DiskFile]
    ages: dict[str, int] | UnsetType = UNSET

    @property
    def volumes(self) -> tuple[str, ...]:
        """The UUIDs of its volumes, sorted."""
        return tuple(sorted(self.disks.keys() - {ROOT_DISK_KEY}))

    def as_record(self, node: str, size_bytes: int) -> StandbyRecord:
        """Return the record of a replica that has this checkpoint."""
        return StandbyRecord(
            node=node,
            checkpoint=self.checkpoint,
            taken_at_ms=self.taken_at_ms,
            epoch=self.epoch,
            size_bytes=size_bytes,
            volumes=self.volumes,
            ages=UNSET if self.ages is UNSET else tuple(sorted(self.ages.items())),
        )

    def recovery_point_ms(self, record: StandbyRecord | None) -> int:
        """Return the last time at which the VM's disks are known to have had this content.

        While the disks do not change, only the time in the replica's record advances.
        """
        if record is None or record.checkpoint != self.checkpoint:
            return self.taken_at_ms
        return max(self.taken_at_ms, record.taken_at_ms)

    @property
    def boot_file(self) -> str:
        """The name of the file with its boot state."""
        return f"boot-{self.boot}"

    @property
    def files(self) -> set[str]:
        """The names of its disks' files."""
        return {disk.file for disk in self.disks.values()}


class PartialCheckpoint(Value, frozen=True):
    """A partly received checkpoint. `owed` has the missing extents, by disk key.

    If a disk is part of the complete replica, its received data goes to `delta`, so that the
    complete replica stays intact. The data of a new disk goes directly to that disk's file.
    """

    point: ReplicaCheckpoint
    delta: Delta
    owed: dict[str, list[Extent]]


class ReplicaIndex(Value, frozen=True):
    """The contents of a replica: the complete checkpoint, its deltas, and any partial checkpoint.

    When a failover claims the replica, `sealed` is set to the epoch of the VM's new run permit.
    Senders with that epoch or an older epoch may no longer write. `handed` means that the failover
    has moved all files into place as the VM's disks. `lent` lists the disk files that a migration
    may have written; see `blixard.replication.lending`.
    """

    whole: ReplicaCheckpoint | None = None
    deltas: tuple[Delta, ...] = ()
    arriving: PartialCheckpoint | None = None
    sealed: int | None = None
    handed: bool = False
    lent: tuple[str, ...] | UnsetType = UNSET

    @property
    def newest(self) -> ReplicaCheckpoint | None:
        """The checkpoint from which a sender continues."""
        return self.whole if self.arriving is None else self.arriving.point

    @property
    def disk_files(self) -> set[str]:
        """The disk file names of the complete and the partly received checkpoint."""
        return {name for point in (self.whole, self.newest) if point for name in point.files}

    @property
    def files(self) -> set[str]:
        """The names of all files that the replica requires."""
        names = {_INDEX_FILE, *(delta.file for delta in self.deltas)}
        if self.arriving is not None and self.arriving.delta.length:
            names.add(self.arriving.delta.file)
        for point in (self.whole, self.newest):
            if point is not None:
                names |= {*point.files, point.boot_file}
        return names


def read(directory: Path) -> ReplicaIndex:
    """Read the index; a missing index is empty.

    :raises ReplicaDamagedError: if it cannot be decoded.
    """
    try:
        return msgspec.msgpack.decode((directory / _INDEX_FILE).read_bytes(), type=ReplicaIndex)
    except FileNotFoundError:
        return ReplicaIndex()
    except (msgspec.DecodeError, UnicodeError) as error:
        raise ReplicaDamagedError(directory / _INDEX_FILE, f"cannot be read: {error}") from error


def exists(directory: Path) -> bool:
    """Return whether a replica has an index."""
    return (directory / _INDEX_FILE).exists()


def verify(directory: Path) -> None:
    """Compare the index with its checksum, if any. Blixard 0.10.0 wrote no checksum.

    :raises ReplicaDamagedError: if they differ.
    """
    path, markers = directory / _INDEX_FILE, _checksum_markers(directory)
    if markers and path.exists() and _checksum_marker(path.read_bytes()) not in markers:
        raise ReplicaDamagedError(path, "does not match its checksum")


def write(directory: Path, index: ReplicaIndex) -> None:
    """Replace the index durably, then remove the files that it does not refer to."""
    path, content = directory / _INDEX_FILE, msgspec.msgpack.encode(index)
    # Create the checksum files of both the old and the new index before the rename, so that
    # whichever index survives a crash has its checksum.
    if not _checksum_markers(directory) and path.exists():
        (directory / _checksum_marker(path.read_bytes())).touch(PRIVATE_MODE)
    (directory / _checksum_marker(content)).touch(PRIVATE_MODE)
    sync_directory(directory)
    write_private(path, content)
    remove_unreferenced(directory, index)


def remove_unreferenced(directory: Path, index: ReplicaIndex) -> None:
    """Remove the files that the index does not refer to, except checksums and health data."""
    used = index.files | {HEALTH_FILE, *map(checksum_file, index.disk_files)}
    used.add(_checksum_marker(msgspec.msgpack.encode(index)))
    for path in directory.iterdir():
        if path.name not in used:
            path.unlink()


def remove_index(directory: Path) -> None:
    """Remove the index durably, so that a partly deleted replica cannot appear complete."""
    (directory / _INDEX_FILE).unlink(missing_ok=True)
    sync_directory(directory)


def _checksum_marker(content: bytes) -> str:
    return f"{_INDEX_FILE}-{blake3(content).hexdigest(16)}"


def _checksum_markers(directory: Path) -> set[str]:
    return {path.name for path in directory.glob(f"{_INDEX_FILE}-*")}
