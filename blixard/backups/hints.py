"""Records which packs hold the chunks of each backup. Every function blocks.

With a backup's *hint*, a restore reads the tables of only those packs. A hint decides nothing: a
reader that misses a chunk searches all packs, and pruning keeps chunks by the manifests alone.

- ``hints/MANIFEST`` lists packs, one per line. The manifest cannot hold that list: it is immutable,
  and earlier versions reject a manifest with unknown fields.

- ``moves/TOKEN`` has a line for each pack that pruning removes although backups need some of its
  chunks. The line names that pack, and then the packs that have those chunks. Pruning writes the
  file before it removes the packs, and deletes the file after it has updated the hints.
"""

from __future__ import annotations

import errno
import os
import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Protocol

from blixard.backups.directory import PACK_NAME, StoreDirectory
from blixard.backups.manifest import BackupLabel, read_label
from blixard.backups.packs import CorruptDataError
from blixard.backups.store_io.path import StorePath

Moves = Mapping[str, Collection[str]]
"""The packs that replace each removed pack."""

_HINTS, _MOVES = "hints", "moves"
_TOKEN = re.compile(r"[0-9a-f]{16}")
_BYTES_MAX = 64 << 20
_UNUSABLE_FILE_ERRORS = {errno.ENOENT, errno.ESTALE, errno.ENOTDIR, errno.EACCES}


class FileWriter(Protocol):
    """Changes the files of a store: a lease on a directory, or the hints of a bucket."""

    def publish(self, path: StorePath, parts: Sequence[bytes | bytearray]) -> None:
        """Write or replace a file."""

    def remove(self, path: StorePath) -> None:
        """Remove a file if it exists."""


def write_hint(
    directory: StoreDirectory, writer: FileWriter, label: BackupLabel, packs: Iterable[str]
) -> None:
    """Write or replace the hint of a backup."""
    text = "\n".join(sorted(packs)).encode()
    writer.publish(
        _hint_path(directory, label), [directory.cipher.encrypt(text, label.file_name.encode())]
    )


def hinted_packs(directory: StoreDirectory, label: BackupLabel) -> dict[str, int]:
    """Return the sizes of the existing packs of a backup; empty if the backup has no hint."""
    packs = _read_hint(directory, label)
    sizes = directory.pack_sizes(packs)
    if len(sizes) < len(packs):
        moves = _read_moves(directory, move_tokens(directory))
        sizes |= directory.pack_sizes(_follow(packs, moves) - packs)
    return sizes


def record_moves(directory: StoreDirectory, writer: FileWriter, moves: Moves) -> None:
    """Record the packs that replace other packs. Packs without a replacement are omitted."""
    if lines := [" ".join((old, *sorted(new))) for old, new in moves.items() if new]:
        writer.publish(directory.path / _MOVES / os.urandom(8).hex(), ["\n".join(lines).encode()])


def move_tokens(directory: StoreDirectory) -> list[str]:
    """Return the names of the files with moves that the hints may not reflect yet."""
    return list(filter(_TOKEN.fullmatch, (directory.path / _MOVES).list_names()))


def apply_moves(directory: StoreDirectory, writer: FileWriter, tokens: Collection[str]) -> None:
    """Update the hints that name a moved pack, and then delete the files of those moves."""
    moves = _read_moves(directory, tokens)
    for label in _hinted_labels(directory) if moves else ():
        packs = _read_hint(directory, label)
        if not moves.keys().isdisjoint(packs):
            write_hint(directory, writer, label, _follow(packs, moves) - moves.keys())
    for token in tokens:
        writer.remove(directory.path / _MOVES / token)


def remove_orphaned_hints(directory: StoreDirectory, writer: FileWriter) -> None:
    """Remove the hints of deleted backups."""
    # A backup writes its hint after its manifest, so list the hints first.
    hinted = _hinted_labels(directory)
    for label in hinted.difference(directory.labels() if hinted else ()):
        directory.heartbeat()
        writer.remove(_hint_path(directory, label))


def _hint_path(directory: StoreDirectory, label: BackupLabel) -> StorePath:
    return directory.path / _HINTS / label.file_name


def _hinted_labels(directory: StoreDirectory) -> set[BackupLabel]:
    return set(filter(None, map(read_label, (directory.path / _HINTS).list_names())))


def _read_hint(directory: StoreDirectory, label: BackupLabel) -> set[str]:
    stored = _read(directory, _hint_path(directory, label))
    text = directory.cipher.decrypt(stored, label.file_name.encode())
    return set(PACK_NAME.findall(text.decode("ascii", "replace")))


def _read_moves(directory: StoreDirectory, tokens: Iterable[str]) -> dict[str, set[str]]:
    moves: dict[str, set[str]] = {}
    for token in tokens:
        text = _read(directory, directory.path / _MOVES / token).decode("ascii", "replace")
        for old, *new in filter(None, map(PACK_NAME.findall, text.splitlines())):
            moves.setdefault(old, set()).update(new)
    return moves


def _read(directory: StoreDirectory, path: StorePath) -> bytes:
    """Return b'' for an unusable file, which must not prevent a restore."""
    try:
        return directory.retry_on_eio(lambda: path.read(_BYTES_MAX))
    except CorruptDataError:
        return b""
    except OSError as error:
        if error.errno not in _UNUSABLE_FILE_ERRORS:
            raise
        return b""


def _follow(packs: set[str], moves: Moves) -> set[str]:
    """Return the packs and their replacements, which may have been replaced in turn."""
    found, added = set(packs), packs
    while added:
        added = {new for old in added for new in moves.get(old, ())} - found
        found |= added
    return found
