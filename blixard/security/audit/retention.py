"""Removes the oldest files of a hash-chained audit log and maintains ``NAME.start``. Blocking.

The start file holds the sequence number and hash of the last removed record. Verification of the
remaining records starts from that hash. If the removed files were archived elsewhere, their last
record must have that hash.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import msgspec
import structlog

from blixard.fileio.sync import sync_directory
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.security import keyfiles
from blixard.security.audit.chain import GENESIS, BrokenChain, ChainCursor

_log = structlog.get_logger(__name__)


class ChainStart(Value, frozen=True):
    """The last removed record. A `sequence` of 0 means that nothing was removed."""

    sequence: int = 0
    hash: str = GENESIS


def read_start(directory: Path, name: str) -> ChainStart:
    """Return the point at which the retained part of a chain begins.

    :raises BlixardError: FAILED_PRECONDITION if the start file is damaged.
    """
    path = _start_path(directory, name)
    try:
        return msgspec.json.decode(path.read_bytes(), type=ChainStart)
    except FileNotFoundError:
        return ChainStart()
    except msgspec.DecodeError as error:
        raise BlixardError(Code.FAILED_PRECONDITION, f"{path} is damaged: {error}") from error


def first_sequence(path: Path) -> int:
    """Return the sequence number of a chain file's first record, taken from the file name."""
    return int(path.stem.rpartition("-")[2])


def prune(directory: Path, name: str, paths: Sequence[Path], keep_bytes: int) -> None:
    """Remove a chain's oldest files until the rest fits `keep_bytes`. The newest file is kept.

    If removal fails or a file fails verification, the error is logged. The remaining files stay
    part of the chain, and records can still be appended.

    :param paths: the chain's files in order.
    """
    try:
        _prune(directory, name, paths, keep_bytes)
    except (OSError, BlixardError, BrokenChain) as error:
        _log.error("failed to remove the oldest audit records of %s: %s", name, error)


def _prune(directory: Path, name: str, paths: Sequence[Path], keep_bytes: int) -> None:
    sizes = [path.stat().st_size for path in paths]
    total, remove_count = sum(sizes), 0
    while remove_count < len(paths) - 1 and total > keep_bytes:
        total -= sizes[remove_count]
        remove_count += 1
    if not remove_count:
        return
    old = read_start(directory, name)
    cursor = ChainCursor(old.sequence, old.hash)
    for path in paths[:remove_count]:
        _verify_file(cursor, path)
    start = ChainStart(sequence=cursor.sequence, hash=cursor.hash)
    # Write the start file first, so that files left over after a crash are ignored.
    keyfiles.write(_start_path(directory, name), msgspec.json.encode(start))
    for path in paths[:remove_count]:
        path.unlink(missing_ok=True)
    sync_directory(directory)
    _log.warning(
        "removed the oldest audit records: %s up to record %d, hash %s",
        name,
        start.sequence,
        start.hash,
    )


def _verify_file(cursor: ChainCursor, path: Path) -> None:
    """Verify a file before its removal. A file that was edited is evidence and must be kept."""
    with path.open("rb") as file:
        for number, line in enumerate(file, 1):
            try:
                cursor.verify_next(line.removesuffix(b"\n"))
            except BrokenChain as error:
                raise BrokenChain(f"{path.name}, line {number}: {error}") from error


def _start_path(directory: Path, name: str) -> Path:
    return directory / f"{name}.start"
