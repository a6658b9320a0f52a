"""The files of a store. Everything here blocks, and raises OSError.

::

    blixard-store.json       that this is a store, its format and its id
    backups/NAME.UUID.ID     a manifest, written after all that it needs
    packs/ab/ab12...-000000  a pack
    work/                    who is at work, see `lease`, and marks on packs; worth no copy

No file outside `work` ever changes. Files with other names are left alone.
"""

from __future__ import annotations

import errno
import os
import re
import stat
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Annotated, BinaryIO

import msgspec

from blixard.backups import manifest, packs
from blixard.backups.manifest import Head, Label, Manifest
from blixard.backups.packs import Damaged, Entry
from blixard.model.errors import BlixardError, Code

FORMAT = 1
MARKER = "blixard-store.json"
PACK = re.compile(r"[0-9a-f]{16}-[0-9a-f]{6}")
_MARKER_BYTES_MAX = 4096


class _Marker(msgspec.Struct):
    format: int
    id: Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{12}\Z")]


class Directory:
    """A store that is there.

    :param tick: called between any two steps of long work, which it may end by raising.
    :raises BlixardError: FAILED_PRECONDITION where it is not, or cannot be understood.
    """

    def __init__(self, name: str, path: Path, tick: Callable[[], None]) -> None:
        self.name, self.path, self.tick = name, path, tick
        self.work, self._backups, self._packs = path / "work", path / "backups", path / "packs"
        try:
            with reading(path / MARKER) as file:
                marker = msgspec.json.decode(file.read(_MARKER_BYTES_MAX), type=_Marker)
        except FileNotFoundError:
            raise self._unusable(
                f"has no {MARKER}: mount it or, if it is new, say 'blixard vm backup init {name}'"
            ) from None
        except (Damaged, msgspec.MsgspecError, UnicodeError, RecursionError) as error:
            raise self._unusable(
                f"has a damaged {MARKER}: remove that file, and 'blixard vm backup init {name}' "
                "writes it anew"
            ) from error
        if marker.format != FORMAT:
            raise self._unusable(f"has format {marker.format}, and this version reads {FORMAT}")
        self.id = marker.id

    def free_bytes(self) -> int | None:
        """None where the file system does not say."""
        facts = os.statvfs(self.path)
        return facts.f_bavail * facts.f_frsize if facts.f_blocks else None

    def labels(self) -> list[Label]:
        """The backups, in the order of their ids."""
        found = (manifest.read_label(name) for name in names(self._backups))
        return sorted(filter(None, found), key=lambda one: (one.id, one.uuid))

    def manifest_path(self, label: Label) -> Path:
        """Where it is, or would be."""
        return self._backups / label.file

    def head(self, label: Label) -> Head:
        """:raises Damaged:"""
        self.tick()
        with reading(self.manifest_path(label)) as file:
            return _head(label, file)

    def manifest(self, label: Label) -> Manifest:
        """:raises Damaged:"""
        self.tick()
        with reading(self.manifest_path(label)) as file:
            head = _head(label, file)
            return Manifest(head.backup, manifest.read_body(head, file.read(head.body_bytes)))

    def pack_path(self, pack: str) -> Path:
        """Where it is, or would be."""
        return self._packs / pack[:2] / pack

    def packs(self) -> dict[str, int]:
        """The size of each."""
        found = {}
        for part in names(self._packs):
            for name in names(self._packs / part) if re.fullmatch("[0-9a-f]{2}", part) else ():
                self.tick()
                if PACK.fullmatch(name) and (size := self.pack_bytes(name)) is not None:
                    found[name] = size
        return found

    def pack_bytes(self, pack: str) -> int | None:
        """Its size; None where it is gone."""
        try:
            return self.pack_path(pack).lstat().st_size
        except FileNotFoundError:
            return None

    def entries(self, pack: str) -> list[Entry]:
        """What it holds. :raises Damaged:"""
        self.tick()
        with reading(self.pack_path(pack)) as file:
            fd, size = file.fileno(), os.fstat(file.fileno()).st_size
            end = max(0, size - packs.TRAILER.size)
            trailer = os.pread(fd, packs.TRAILER.size, end)
            length = packs.table_bytes(trailer, size)
            return packs.entries_of(os.pread(fd, length, end - length), trailer, size)

    def _unusable(self, problem: str) -> BlixardError:
        message = f"backup store {self.name} ({self.path}) {problem}"
        return BlixardError(Code.FAILED_PRECONDITION, message, field="store")


def initialise(path: Path) -> bool:
    """Make a directory a store; whether it was none. Its parent has to be there."""
    make(path)
    if os.path.lexists(path / MARKER):
        return False
    marker = _Marker(FORMAT, os.urandom(6).hex())
    draft = path / f".{marker.id}"
    try:
        write(draft, [msgspec.json.encode(marker), b"\n"])
        draft.rename(path / MARKER)
    finally:
        draft.unlink(missing_ok=True)
    sync(path)
    return True


def names(directory: Path) -> list[str]:
    """What is in a directory. Tools that copy a store leave empty ones out."""
    try:
        return os.listdir(directory)  # noqa: PTH208 - no Path for each of very many
    except FileNotFoundError:
        return []


def make(directory: Path) -> None:
    """Make a directory that is missing, durably; never its parents."""
    with suppress(FileExistsError):
        directory.mkdir(mode=0o700)
        sync(directory.parent)


def write(path: Path, parts: Iterable[bytes | bytearray]) -> None:
    """A new file, on stable storage, for its owner alone."""
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        file.writelines(parts)
        file.flush()
        os.fsync(file.fileno())


def sync(directory: Path) -> None:
    """Make its entries durable. Some file systems do that by themselves, and refuse."""
    fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(fd)
    except OSError as error:
        if error.errno not in {errno.EINVAL, errno.ENOTSUP}:
            raise
    finally:
        os.close(fd)


def opened(path: Path) -> int:
    """A descriptor to read a plain file by: a link could lead to any file of the host, and a pipe
    never answer. :raises Damaged:
    """
    if not stat.S_ISREG(path.lstat().st_mode):
        raise Damaged("is no plain file")
    return os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)


@contextmanager
def reading(path: Path) -> Iterator[BinaryIO]:
    """As `opened`."""
    with os.fdopen(opened(path), "rb") as file:
        yield file


def _head(label: Label, file: BinaryIO) -> Head:
    first, second = file.readline(65), file.readline(manifest.HEAD_BYTES_MAX)
    return manifest.read_head(label, first, second, os.fstat(file.fileno()).st_size)
