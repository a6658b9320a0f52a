"""Volumes of the fake backend: short text files that say what they stand for. All block."""

from __future__ import annotations

import re
from pathlib import Path

from blixard.model.errors import BlixardError, Code
from blixard.vm import volume_files
from blixard.vm.backend import Domain
from blixard.vm.files import make_directory, translate_os_error, write_private

_HEAD_BYTES = 64
_TEXT = re.compile(r"fake volume of ([0-9]{1,19}) bytes\n")
"""What follows it stands for what a guest has written."""


def create_volume(path: Path, size_bytes: int) -> None:
    """Make the file unless it is there."""
    try:
        make_directory(path.parent)
        if not path.exists():
            _write(path, size_bytes)
    except OSError as error:
        raise translate_os_error(error, f"making the volume {path}") from error


def volume_size(path: Path) -> int | None:
    """What the file stands for; None if there is none."""
    try:
        with path.open("rb") as file:
            head = file.read(_HEAD_BYTES)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise translate_os_error(error, f"reading the volume {path}") from error
    if head.startswith(b"QFI"):  # it came with an imported VM
        return volume_files.volume_size(path)
    found = _TEXT.match(head.decode(errors="replace"))
    if found is None:
        raise BlixardError(Code.FAILED_PRECONDITION, f"{path} is damaged or not a volume of ours")
    return int(found[1])


def usable_size(path: Path) -> int:
    """As volume_size; raises FAILED_PRECONDITION for a missing file as well."""
    size = volume_size(path)
    if size is None:
        raise BlixardError(Code.FAILED_PRECONDITION, f"the volume's file {path} is missing")
    return size


def grow_volume(path: Path, size_bytes: int) -> None:
    """Make it so long, if it is shorter."""
    if usable_size(path) < size_bytes:
        try:
            _write(path, size_bytes)
        except OSError as error:
            raise translate_os_error(error, f"growing the volume {path}") from error


def check_volumes(domain: Domain) -> None:
    """Raises FAILED_PRECONDITION for the first that a guest could not start with."""
    for disk in domain.disks:
        usable_size(Path(disk.path))


def _write(path: Path, size_bytes: int) -> None:
    line, _, written = (path.read_bytes() if path.exists() else b"").partition(b"\n")
    kept = written if line.startswith(b"fake ") else b""
    write_private(path, f"fake volume of {size_bytes} bytes\n".encode() + kept)
