"""Keeps QEMU from mistaking the name of an internal snapshot for the ID of another snapshot.

QEMU numbers the snapshots in each qcow2 file. For a revert, QEMU looks the given name up among
these IDs first, so a revert to the snapshot named "2" would restore the snapshot with ID 2. QEMU
has no command to rename a snapshot or change an ID, so this module edits the file. Format: QEMU,
docs/interop/qcow2.txt, "Snapshots".
"""

from __future__ import annotations

import os
import string
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from blixard.fileio.descriptors import closing_fd
from blixard.fileio.qcow2 import HEADER_READ_BYTES, parse_header
from blixard.hypervisor.host.files import file_errors
from blixard.model.errors import BlixardError, Code

_ENTRY = struct.Struct(">QIHH20xI")  # the L1 table; the lengths of the ID, name and extra data


class _Entry(NamedTuple):
    id_offset: int
    id: bytes
    name: bytes
    l1_table: tuple[int, int]


def release_id(path: Path, name: str) -> None:
    """If a snapshot has the ID `name` but a different name, durably change that ID.

    This call blocks.

    No process may have the file open. Only the first byte of the ID is replaced, which is atomic.
    The new byte is a punctuation mark, so the new ID cannot equal the name of any snapshot.
    """
    flags = os.O_RDWR | os.O_NOFOLLOW | os.O_CLOEXEC
    with file_errors(f"changing {path}"), closing_fd(os.open(path, flags)) as fd:
        entries = _entries(path, fd)
        for entry in entries:
            if entry.id == name.encode() != entry.name:
                os.pwrite(fd, _unused_id(path, entry, entries), entry.id_offset)
                os.fsync(fd)


def list_names(path: Path) -> list[str]:
    """Return the names of a file's internal snapshots. This call blocks."""
    with file_errors(f"reading {path}"), path.open("rb") as file:
        return [entry.name.decode(errors="replace") for entry in _entries(path, file.fileno())]


def list_l1_tables(path: Path, fd: int) -> list[tuple[str, tuple[int, int]]]:
    """Return each snapshot's name, and the offset and entries of its L1 table. This call blocks."""
    return [(entry.name.decode(errors="replace"), entry.l1_table) for entry in _entries(path, fd)]


def _entries(path: Path, fd: int) -> list[_Entry]:
    try:
        return list(_read_table(fd))
    except (ValueError, struct.error) as error:
        message = f"{path} is damaged or is not a Blixard disk: {error}"
        raise BlixardError(Code.FAILED_PRECONDITION, message) from error


def _unused_id(path: Path, entry: _Entry, entries: list[_Entry]) -> bytes:
    """Return a first byte that makes the entry's ID unique."""
    used = {other.id for other in entries}
    # Skip "+" and "-", because QEMU would parse such an ID as a number when it chooses the next ID.
    for mark in string.punctuation.encode().translate(None, b"+-"):
        if bytes([mark]) + entry.id[1:] not in used:
            return bytes([mark])
    other_name = entry.name.decode(errors="replace")
    raise BlixardError(
        Code.FAILED_PRECONDITION,
        f"QEMU would revert {path} to snapshot {other_name} instead: delete that snapshot first",
        field="snapshot",
    )


def _read_table(fd: int) -> Iterator[_Entry]:
    header = parse_header(os.pread(fd, HEADER_READ_BYTES, 0))
    offset = header.snapshots_offset
    for _ in range(header.snapshots):
        fields = _ENTRY.unpack(os.pread(fd, _ENTRY.size, offset))
        id_bytes, name_bytes, extra_bytes = fields[2:]
        id_offset = offset + _ENTRY.size + extra_bytes
        text = os.pread(fd, id_bytes + name_bytes, id_offset)
        yield _Entry(id_offset, text[:id_bytes], text[id_bytes:], fields[:2])
        offset = (id_offset + id_bytes + name_bytes + 7) // 8 * 8
