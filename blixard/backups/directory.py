"""Accesses the files of a backup store. Every function blocks and may raise OSError.

::

    blixard-store.json       marks the directory as a store; holds its format and ID
    backups/NAME.UUID.ID     a manifest, written after all packs that it needs
    packs/ab/ab12...-000000  a pack
    work/                    leases, marks and the scrub's progress; need not be copied

A manifest describes one backup, and a pack holds chunks of backup data. Files outside `work` are
immutable. Files whose names do not follow this layout are ignored.
"""

from __future__ import annotations

import errno
import io
import os
import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from itertools import groupby
from typing import Annotated, TypeVar

import msgspec

from blixard.backups import manifest, packs
from blixard.backups.manifest import BackupLabel, Manifest, ManifestHead
from blixard.backups.packs import CorruptDataError, PackEntry
from blixard.backups.store_io.path import StoreFile, StorePath
from blixard.model.errors import BlixardError, Code

T = TypeVar("T")

FORMAT = 1
MARKER = "blixard-store.json"
PACK_NAME = re.compile(r"[0-9a-f]{16}-[0-9a-f]{6}")
_MARKER_BYTES_MAX = 4096
_INITIAL_READ_BYTES = 8192
_SIZES_BATCH = 64


class _Marker(msgspec.Struct):
    format: int
    id: Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{12}\Z")]


class StoreDirectory:
    """An existing store directory.

    :param heartbeat: called between the steps of long work; it may raise to abort the work.
    :raises BlixardError: FAILED_PRECONDITION if the store is missing or has an unusable marker.
    """

    def __init__(self, name: str, path: StorePath, heartbeat: Callable[[], None]) -> None:
        self.name, self.path, self.heartbeat = name, path, heartbeat
        self.work, self._backups, self._packs = path / "work", path / "backups", path / "packs"
        try:
            marker = msgspec.json.decode((path / MARKER).read(_MARKER_BYTES_MAX), type=_Marker)
        except FileNotFoundError:
            raise self._unusable_error(
                f"has no {MARKER}: mount the store or, if it is new, run 'blixard vm backup init "
                f"{name}'"
            ) from None
        except (CorruptDataError, msgspec.MsgspecError, UnicodeError, RecursionError) as error:
            raise self._unusable_error(
                f"has a damaged {MARKER}: remove that file, then run 'blixard vm backup init "
                f"{name}' to recreate it"
            ) from error
        if marker.format != FORMAT:
            raise self._unusable_error(
                f"has format {marker.format}, but this version supports only format {FORMAT}"
            )
        self.id = marker.id

    def free_bytes(self) -> int | None:
        """Return the free space, or None if the file system does not report it."""
        return self.path.free_bytes()

    def labels(self) -> list[BackupLabel]:
        """Return the label (VM name, VM UUID and backup ID) of each backup, ordered by ID."""
        parsed = (manifest.read_label(name) for name in self._backups.list_names())
        return sorted(filter(None, parsed), key=lambda label: (label.id, label.uuid))

    def manifest_path(self, label: BackupLabel) -> StorePath:
        """Return the path of a backup's manifest, whether or not it exists."""
        return self._backups / label.file_name

    def read_head(self, label: BackupLabel) -> ManifestHead:
        """Read the head of a manifest.

        :raises CorruptDataError: if the stored data is missing or damaged.
        """
        return self._read(self.manifest_path(label), partial(_parse_head, label))

    def read_manifest(self, label: BackupLabel) -> Manifest:
        """Read a complete manifest.

        :raises CorruptDataError: if the stored data is missing or damaged.
        """
        return self._read(self.manifest_path(label), partial(_parse_manifest, label))

    def pack_path(self, pack: str) -> StorePath:
        """Return the path of a pack, whether or not it exists."""
        return self._packs / pack[:2] / pack

    def pack_names(self) -> list[str]:
        """Return the names of all packs, sorted."""
        names: list[str] = []
        for prefix in self._packs.list_names():
            if re.fullmatch("[0-9a-f]{2}", prefix):
                self.heartbeat()
                names += filter(PACK_NAME.fullmatch, (self._packs / prefix).list_names())
        return sorted(names)

    def packs(self) -> dict[str, int]:
        """Return the size of every pack, by name."""
        return self.pack_sizes(self.pack_names())

    def pack_sizes(self, pack_names: Iterable[str]) -> dict[str, int]:
        """Return the sizes of the given packs. Missing packs are omitted."""
        sizes: dict[str, int] = {}
        for prefix, group in groupby(sorted(pack_names), key=lambda pack: pack[:2]):
            names = list(group)
            for start in range(0, len(names), _SIZES_BATCH):
                self.heartbeat()
                sizes |= (self._packs / prefix).sizes(names[start : start + _SIZES_BATCH])
        return sizes

    def read_pack_table(self, pack: str) -> list[PackEntry]:
        """Read a pack's table of chunks.

        :raises CorruptDataError: if the stored data is missing or damaged.
        """
        return self._read(self.pack_path(pack), _parse_pack_table)

    def retry_on_eio(self, read: Callable[[], T]) -> T:
        """Call `read`, and call it again if it fails with EIO.

        EIO can mean a bad sector, but a soft NFS mount also reports a timeout that way. So EIO
        counts as damage only if it occurs twice and the store responds to other requests after each
        failure.

        :raises CorruptDataError: if the EIO counts as damage.
        """
        for _ in range(2):
            self.heartbeat()
            try:
                return read()
            except OSError as error:
                if error.errno != errno.EIO:
                    raise
            self.heartbeat()
            # Check that the store responds. Ask for the free space, because NFS never answers that
            # request from its cache.
            self.path.free_bytes()
            (self.path / MARKER).read(_MARKER_BYTES_MAX)
        raise CorruptDataError(f"cannot be read: {os.strerror(errno.EIO)}")

    def _read(self, path: StorePath, parse: Callable[[StoreFile], T]) -> T:
        def read() -> T:
            with path.open() as file:
                return parse(file)

        return self.retry_on_eio(read)

    def _unusable_error(self, problem: str) -> BlixardError:
        message = f"backup store {self.name} ({self.path}) {problem}"
        return BlixardError(Code.FAILED_PRECONDITION, message, field="store")


def initialise(path: StorePath) -> bool:
    """Make a directory a store; return False if it already is one. The parent must exist."""
    ensure_directory(path)
    if (path / MARKER).exists():
        return False
    marker = _Marker(FORMAT, os.urandom(6).hex())
    draft = path / f".{marker.id}"
    try:
        draft.create([msgspec.json.encode(marker), b"\n"])
        draft.rename(path / MARKER)
    finally:
        draft.unlink(missing_ok=True)
    path.sync()
    return True


def ensure_directory(directory: StorePath) -> None:
    """Durably create a directory if it is missing, but never its parents."""
    with suppress(FileExistsError):
        directory.mkdir()
        directory.parent.sync()


def _parse_pack_table(file: StoreFile) -> list[PackEntry]:
    end = max(0, file.size - packs.TRAILER.size)
    trailer = file.read(end, packs.TRAILER.size)
    length = packs.table_bytes(trailer, file.size)
    return packs.decode_table(file.read(end - length, length), trailer, file.size)


def _parse_manifest(label: BackupLabel, file: StoreFile) -> Manifest:
    head = _parse_head(label, file)
    body = file.read(file.size - head.body_bytes, head.body_bytes)
    return Manifest(head.backup, manifest.read_body(head, body))


def _parse_head(label: BackupLabel, file: StoreFile) -> ManifestHead:
    start = file.read(0, _INITIAL_READ_BYTES)
    if start.count(b"\n") < 2:
        start = file.read(0, 65 + manifest.HEAD_BYTES_MAX)
    lines = io.BytesIO(start)
    first, second = lines.readline(65), lines.readline(manifest.HEAD_BYTES_MAX)
    return manifest.read_head(label, first, second, file.size)
