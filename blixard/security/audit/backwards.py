"""Reads the hash-chained audit log backwards, to find the newest records without a full scan."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from pathlib import Path

from blixard.model.audit import AuditEvent
from blixard.security.audit.chain import BrokenChain, decode
from blixard.security.audit.files import chain_paths

BLOCK_BYTES = 256 * 1024


def read_backwards(
    directory: Path, name: str, select: Callable[[bytes], bool] | None = None
) -> Iterator[AuditEvent]:
    """Yield the records of a chain, newest first. Blocking.

    :param select: returns false for each line to skip. Skipping a line is much faster than
        decoding.
    :raises BrokenChain: if a record does not match its own hash, or if the record written after it
        has another hash as `previous`. Skipped lines are not verified.
    """
    expected_hash = None
    for path in reversed(chain_paths(directory, name)):
        for line in _lines_backwards(path):
            if select is not None and not select(line):
                expected_hash = None
                continue
            event = decode(line)
            if expected_hash not in {None, event.hash}:
                raise BrokenChain(
                    f"{path.name}: the record after record {event.sequence} does not contain that "
                    "record's hash"
                )
            expected_hash = event.previous
            yield event


def _lines_backwards(path: Path) -> Iterator[bytes]:
    """Yield the complete lines of a file, last line first."""
    with path.open("rb") as file:
        end, rest, has_line_end = file.seek(0, os.SEEK_END), b"", False
        while end:
            start = file.seek(max(end - BLOCK_BYTES, 0))
            rest, *lines = (file.read(end - start) + rest).split(b"\n")
            end = start
            if lines and not has_line_end:
                lines.pop()  # what follows the last newline is empty, or is still being written
                has_line_end = True
            yield from reversed(lines)
        if has_line_end:
            yield rest
