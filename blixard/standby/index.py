"""What a holder has of one VM. One small file says it, and is replaced as a whole.

::

    <data>/standby/<uuid>/
      index
      index-<digest>         empty; its name is the checksum of the index
      disk-<drawn>.qcow2     a disk, as the VM's own file would be
      delta-<drawn>          pieces that are still to be written to such disks
      boot-<digest>          firmware variables and TPM state
      sums-<drawn>           the checksums of that disk's blocks, see standby.checksums
      health                 what verification has found, see standby.health

The whole copy is its disks with its deltas written over them, in order. To do that twice does no
harm. A file that the index does not name is of no use. Every function blocks.
"""

from __future__ import annotations

from pathlib import Path

import msgspec
from blake3 import blake3

from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.standby import DAMAGED
from blixard.vm.checkpoints import Extent
from blixard.vm.files import PRIVATE_MODE, fsync_path, write_private

ROOT = "root"
"""The key of the root disk; that of a volume is its UUID."""
HEALTH_FILE = "health"
_NAME = "index"


class Damaged(BlixardError):
    """A file of a copy is missing, or is not what was written."""

    def __init__(self, path: Path, why: str) -> None:
        super().__init__(Code.FAILED_PRECONDITION, f"{DAMAGED}: {path} {why}")
        self.path = path
        self.why = why


def checksum_file(disk_file: str) -> str:
    """The name of the file with the checksums of a disk file."""
    return f"sums-{disk_file.removeprefix('disk-').removesuffix('.qcow2')}"


class Kept(Value, frozen=True):
    """A disk: its file's name, and its size as the guest sees it."""

    file: str
    size_bytes: int


class Delta(Value, frozen=True):
    """A file of pieces, of which so many bytes count."""

    file: str
    length: int = 0


class Point(Value, frozen=True):
    """A VM at one checkpoint, which was taken under the permit of `epoch`.

    :param image: the SHA-256 of what its root disk is built on.
    :param boot: the digest of its boot state.
    """

    checkpoint: str
    taken_at_ms: int
    epoch: int
    quiesced: bool
    image: str
    image_format: str
    boot: str
    disks: dict[str, Kept]

    @property
    def volumes(self) -> tuple[str, ...]:
        """The UUIDs of its volumes, sorted."""
        return tuple(sorted(self.disks.keys() - {ROOT}))

    @property
    def boot_file(self) -> str:
        """The name of the file with its boot state."""
        return f"boot-{self.boot}"

    @property
    def files(self) -> set[str]:
        """The names of its disks' files."""
        return {disk.file for disk in self.disks.values()}


class Arriving(Value, frozen=True):
    """A checkpoint of which the parts `owed` have not come, by the key of each disk.

    What came for a disk of the whole copy waits in `delta`; other disks have it in their files.
    """

    point: Point
    delta: Delta
    owed: dict[str, list[Extent]]


class Index(Value, frozen=True):
    """`sealed` is the epoch up to which nobody may write any more: the copy was asked for as the
    VM's own files. `handed` says that they all are that.
    """

    whole: Point | None = None
    deltas: tuple[Delta, ...] = ()
    arriving: Arriving | None = None
    sealed: int | None = None
    handed: bool = False

    @property
    def newest(self) -> Point | None:
        """The checkpoint from which a sender goes on."""
        return self.whole if self.arriving is None else self.arriving.point

    @property
    def disk_files(self) -> set[str]:
        """The names of the disk files of the complete checkpoint and of the arriving one."""
        return {name for point in (self.whole, self.newest) if point for name in point.files}

    @property
    def files(self) -> set[str]:
        """The names of all files that the replica cannot do without."""
        names = {_NAME, *(delta.file for delta in self.deltas)}
        if self.arriving is not None and self.arriving.delta.length:
            names.add(self.arriving.delta.file)
        for point in (self.whole, self.newest):
            if point is not None:
                names |= {*point.files, point.boot_file}
        return names


def read(directory: Path) -> Index:
    """An empty one where there is none. :raises Damaged: where it cannot be understood."""
    try:
        return msgspec.msgpack.decode((directory / _NAME).read_bytes(), type=Index)
    except FileNotFoundError:
        return Index()
    except (msgspec.DecodeError, UnicodeError) as error:
        raise Damaged(directory / _NAME, f"cannot be read: {error}") from error


def verify(directory: Path) -> None:
    """Compare the index with its checksum; version 0.10.0 wrote none. :raises Damaged:"""
    path, markers = directory / _NAME, _markers(directory)
    if markers and path.exists() and _marker(path.read_bytes()) not in markers:
        raise Damaged(path, "has other content than was written")


def write(directory: Path, index: Index) -> None:
    """Replace it durably, and then remove what it does not name."""
    path, content = directory / _NAME, msgspec.msgpack.encode(index)
    # Both versions have a checksum before the rename, so that a crash leaves a valid pair.
    if not _markers(directory) and path.exists():
        (directory / _marker(path.read_bytes())).touch(PRIVATE_MODE)
    (directory / _marker(content)).touch(PRIVATE_MODE)
    fsync_path(directory)
    write_private(path, content)
    tidy(directory, index)


def tidy(directory: Path, index: Index) -> None:
    """Remove the files that it does not name, except for what is kept to verify the others."""
    used = index.files | {HEALTH_FILE, *map(checksum_file, index.disk_files)}
    used.add(_marker(msgspec.msgpack.encode(index)))
    for path in directory.iterdir():
        if path.name not in used:
            path.unlink()


def forget(directory: Path) -> None:
    """Remove the index before anything else: no part of a copy may pass for the whole."""
    (directory / _NAME).unlink(missing_ok=True)
    fsync_path(directory)


def _marker(content: bytes) -> str:
    return f"{_NAME}-{blake3(content).hexdigest(16)}"


def _markers(directory: Path) -> set[str]:
    return {path.name for path in directory.glob(f"{_NAME}-*")}
