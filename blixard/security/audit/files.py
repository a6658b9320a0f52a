"""Stores one audit chain as ``NAME-SEQUENCE.jsonl`` files and a ``NAME.head`` file. Blocking.

A chain is a sequence of audit records in which each record contains the hash of the previous one.
The head file names the last record. A "log index" is an index in the consensus log.

Lines are appended and flushed to disk before the head file is updated. After a crash the chain can
therefore have more lines than the head file states, but never fewer. Fewer lines mean that the
chain was truncated.
"""

from __future__ import annotations

import os
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec

from blixard.fileio.descriptors import closing_fd
from blixard.fileio.sync import sync_directory
from blixard.model.audit import AuditChain, AuditEvent
from blixard.model.errors import BlixardError, Code
from blixard.security import keyfiles
from blixard.security.audit.chain import BrokenChain, ChainCursor, Head, decode
from blixard.security.audit.retention import ChainStart, first_sequence, prune, read_start

ROTATE_BYTES = 16 * 1024 * 1024
_PRIVATE_MODE = 0o600


class ChainFiles:
    """Appends to a chain. Call `open` first. Supports one writer at a time."""

    def __init__(
        self,
        directory: Path,
        name: str,
        *,
        rotate_bytes: int = ROTATE_BYTES,
        keep_bytes: int | None = None,
    ) -> None:
        """Set up the writer without touching the files.

        :param keep_bytes: at each rotation, the oldest files beyond this total size are removed.
            None keeps all files.
        """
        self._keep_bytes = keep_bytes
        self._directory = directory
        self._name = name
        self._rotate_bytes = rotate_bytes
        self._cursor = ChainCursor()
        self._size = 0
        self._path: Path | None = None

    @property
    def index(self) -> int:
        """The log index up to which the chain is complete."""
        return self._cursor.index

    def open(self) -> None:
        """Find the end of the chain, and truncate a partial line left by a crash.

        :raises BlixardError: FAILED_PRECONDITION if the end of the chain fails verification.
        :raises OSError: if files cannot be read or written.
        """
        head = read_head(self._directory, self._name)
        paths = chain_paths(self._directory, self._name)
        if head is None:
            if paths:
                raise self._damage_error(f"{self._name}.head is missing")
            head = Head()
            self._write_head(head)
        start = read_start(self._directory, self._name)
        cursor = ChainCursor(start.sequence, start.hash, head.index)
        for path in reversed(paths):
            if (line := _recover_last_line(path)) is not None:
                try:
                    event = decode(line)
                except BrokenChain as error:
                    raise self._damage_error(f"{path.name}, last line: {error}") from error
                cursor = ChainCursor(event.sequence, event.hash, max(head.index, event.index))
                break
        if cursor.sequence < head.sequence:
            raise self._damage_error(
                f"the chain ends at record {cursor.sequence} of {head.sequence}"
            )
        self._cursor = cursor
        self._path = paths[-1] if paths else None
        self._size = 0 if self._path is None else self._path.stat().st_size

    def append(self, events: Sequence[AuditEvent], index: int) -> None:
        """Append records durably and mark the chain as complete up to log index `index`.

        :raises OSError: if the write fails. Nothing was appended in that case.
        """
        cursor = ChainCursor(self._cursor.sequence, self._cursor.hash, self._cursor.index)
        first, rotated = cursor.sequence + 1, False
        data = b"".join(cursor.extend(event) for event in events)
        if data:
            rotated = self._path is not None and self._size >= self._rotate_bytes
            if self._path is None or rotated:
                self._path = self._directory / f"{self._name}-{first:020d}.jsonl"
                self._size = 0
            self._write(self._path, data)
        cursor.index = max(cursor.index, index)
        self._write_head(Head(sequence=cursor.sequence, hash=cursor.hash, index=cursor.index))
        self._size += len(data)
        self._cursor = cursor
        if data and rotated and self._keep_bytes is not None:
            paths = chain_paths(self._directory, self._name)
            prune(self._directory, self._name, paths, self._keep_bytes)

    def _write(self, path: Path, data: bytes) -> None:
        with closing_fd(os.open(path, os.O_WRONLY | os.O_CREAT, _PRIVATE_MODE)) as descriptor:
            # Discard any bytes that a failed write left after the end of the chain.
            os.ftruncate(descriptor, self._size)
            os.lseek(descriptor, self._size, os.SEEK_SET)
            view = memoryview(data)
            while view:
                view = view[os.write(descriptor, view) :]
            os.fsync(descriptor)
        if not self._size:
            sync_directory(self._directory)

    def _write_head(self, head: Head) -> None:
        keyfiles.write(_head_path(self._directory, self._name), msgspec.json.encode(head))

    def _damage_error(self, problem: str) -> BlixardError:
        return BlixardError(
            Code.FAILED_PRECONDITION,
            f"{self._directory}: the audit chain {self._name} is broken: {problem}. Keep a copy "
            "and investigate the cause. Then restore the directory from a backup, or move it "
            "away to start a new chain, which records the gap",
        )


def read(directory: Path, name: str, archives: Sequence[Path] = ()) -> Iterator[AuditEvent]:
    """Yield and verify the records of a chain. An incomplete last line is ignored.

    :param archives: directories with older files of the chain, including the file with the chain's
        very first record.
    :raises BrokenChain: if verification fails. A missing file also fails verification. The
        exception is an old file that was removed because of the size limit, as recorded in
        ``NAME.start``.
    """
    start = ChainStart() if archives else read_start(directory, name)
    cursor = ChainCursor(start.sequence, start.hash)
    for path in chain_paths(directory, name, *archives):
        for number, line in enumerate(_read_lines(path), 1):
            try:
                yield cursor.verify_next(line)
            except BrokenChain as error:
                raise BrokenChain(f"{path.name}, line {number}: {error}") from error


def read_from(directory: Path, name: str, index: int) -> Iterator[AuditEvent]:
    """Yield the records from log index `index` on. The first record is found by bisection.

    :raises BrokenChain: if a record that is read fails verification. Earlier records are not
        verified.
    """
    paths = chain_paths(directory, name)
    first_later_file = bisect_left(paths, True, key=lambda path: _has_reached_index(path, 0, index))
    cursor = None
    for path in paths[max(first_later_file - 1, 0) :]:
        offset = 0 if cursor else _offset_of(path, index)
        for line in _read_lines(path, offset):
            if cursor is None:
                first = decode(line)
                cursor = ChainCursor(first.sequence - 1, first.previous)
            # Check the index again, because a record with a lower index may have been appended
            # after the bisection.
            if (event := cursor.verify_next(line)).index >= index:
                yield event


def _offset_of(path: Path, index: int) -> int:
    offsets = range(path.stat().st_size)
    return bisect_left(offsets, True, key=lambda offset: _has_reached_index(path, offset, index))


def _has_reached_index(path: Path, offset: int, index: int) -> bool:
    """Return whether all records from `offset` on have a log index of at least `index`."""
    line = next(_read_lines(path, offset), None)
    return line is None or decode(line).index >= index


def verify(directory: Path, name: str, archives: Sequence[Path] = ()) -> AuditChain:
    """Verify a complete chain and report the first problem.

    :raises OSError: if files cannot be read.
    """
    start = ChainStart() if archives else read_start(directory, name)
    last, problem = AuditEvent(sequence=start.sequence, hash=start.hash), ""
    # Read the head first. If it were read last, it could name a record that was appended during the
    # verification, and the chain would appear truncated.
    head = read_head(directory, name)
    hash_at_head = "" if head is None or head.sequence else head.hash
    try:
        for event in read(directory, name, archives):
            last = event
            if head is not None and event.sequence == head.sequence:
                hash_at_head = event.hash
    except BrokenChain as error:
        problem = str(error)
    else:
        if head is None:
            problem = f"{name}.head is missing: cannot determine whether records are missing"
        elif last.sequence < head.sequence:
            problem = (
                f"record {last.sequence + 1} is missing: the chain was truncated; it had "
                f"{head.sequence} records"
            )
        elif hash_at_head != head.hash:
            problem = f"record {head.sequence} does not match the hash in {name}.head"
    return AuditChain(
        name=name,
        sequence=last.sequence,
        hash=last.hash,
        problem=problem,
        first_sequence=start.sequence + 1,
    )


def read_head(directory: Path, name: str) -> Head | None:
    """Return the content of the head file, or None if the file does not exist.

    :raises BlixardError: FAILED_PRECONDITION if the file is damaged.
    """
    path = _head_path(directory, name)
    try:
        return msgspec.json.decode(path.read_bytes(), type=Head)
    except FileNotFoundError:
        return None
    except msgspec.DecodeError as error:
        raise BlixardError(Code.FAILED_PRECONDITION, f"{path} is damaged: {error}") from error


def chain_paths(directory: Path, name: str, *archives: Path) -> list[Path]:
    """Return a chain's files in order, without duplicates or files before the chain's start."""
    start = ChainStart() if archives else read_start(directory, name)
    by_name: dict[str, Path] = {}
    # If a file is both archived and in `directory`, use the copy in `directory`, which may have
    # grown since it was archived.
    for folder in (*archives, directory):
        by_name |= {path.name: path for path in folder.glob(f"{name}-{'[0-9]' * 20}.jsonl")}
    return [
        by_name[key] for key in sorted(by_name) if first_sequence(by_name[key]) > start.sequence
    ]


def _head_path(directory: Path, name: str) -> Path:
    return directory / f"{name}.head"


def _read_lines(path: Path, offset: int = 0) -> Iterator[bytes]:
    """Yield the complete lines that begin at or after `offset`."""
    with path.open("rb") as file:
        if offset:
            file.seek(offset - 1)
            if not file.readline().endswith(b"\n"):
                return  # the last line is still being written, so no complete line follows
        for line in file:
            if line.endswith(b"\n"):  # skip an incomplete line, which `ChainFiles.open` removes
                yield line[:-1]


def _recover_last_line(path: Path) -> bytes | None:
    """Return the last complete line. Truncate anything after that line and sync the file."""
    with path.open("r+b") as file:
        data = file.read()
        end = data.rfind(b"\n") + 1
        file.truncate(end)
        os.fsync(file.fileno())
    return data[:end].splitlines()[-1] if end else None
