"""Reads and writes small, human-readable, checksummed files: one line of JSON and its SHA-256."""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import TypeVar

import msgspec

from blixard.consensus.storage.durable import atomic_write
from blixard.consensus.storage.files import write_all

T = TypeVar("T")


def write_checksummed(path: Path, value: msgspec.Struct) -> None:
    """Write ``value`` to ``path`` atomically and durably. See `atomic_write` for the errors."""
    line = msgspec.json.encode(value) + b"\n"
    with atomic_write(path) as fd:
        write_all(fd, line + f"sha256 {hashlib.sha256(line).hexdigest()}\n".encode())


def read_checksummed(path: Path, kind: type[T]) -> T | str | None:
    """Return the file's value, None if the file is missing, or a description of the problem.

    Raises OSError if the file cannot be read.
    """
    try:
        content = path.read_bytes()
    except FileNotFoundError:
        return None
    line, newline, checksum_line = content.partition(b"\n")
    line += newline
    if checksum_line != f"sha256 {hashlib.sha256(line).hexdigest()}\n".encode():
        return "its checksum does not match"
    try:
        return msgspec.json.decode(line, type=kind)
    except msgspec.MsgspecError as error:
        return f"it cannot be decoded ({error}): it may have been written by a newer version"
