"""Manages the fake backend's root disks: placeholder files that state a size and a base image."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path

from blixard.fileio import sparse
from blixard.hypervisor.contract.backend import Overlay
from blixard.hypervisor.contract.storage import BlockingRunner
from blixard.hypervisor.host.files import file_errors, write_private
from blixard.hypervisor.host.layout import is_shared
from blixard.hypervisor.storage.directory import DirectoryDriver
from blixard.model.errors import BlixardError, Code


class PlaceholderDriver(DirectoryDriver):
    """The directory driver for disks that have a header line in place of a qcow2 header."""

    async def size_and_image(self, path: str, run: BlockingRunner) -> tuple[int | None, str]:
        line: str = await run(partial(_first_line, Path(path)))
        return int(line.split()[3]), line.partition(" bytes on ")[2]

    async def measure_snapshots(self, path: str, run: BlockingRunner) -> dict[str, int]:
        return {}  # The fake backend stores snapshots outside the disks.


async def make_placeholder(overlay: Overlay) -> bool:
    if await asyncio.to_thread(is_placeholder, overlay):
        return False
    await asyncio.to_thread(write_placeholder, overlay)
    return True


def is_placeholder(overlay: Overlay) -> bool:
    """Return whether the overlay's file exists.

    Raises FAILED_PRECONDITION if the existing disk is larger than `overlay` specifies, or has a
    different base image.
    """
    path = Path(overlay.path)
    if not path.exists():
        return False
    size = placeholder_bytes(path)
    base = _first_line(path).partition(" bytes on ")[2]
    # For a disk on shared storage, compare only the base image's file name. Fake nodes run on the
    # same host, so each node keeps its images in a different directory.
    if is_shared(path) and Path(base).name == Path(overlay.base_path).name:
        base = overlay.base_path
    for field, actual, expected in (
        ("size_bytes", max(size, overlay.size_bytes), overlay.size_bytes),
        ("base_path", base, overlay.base_path),
    ):
        if actual != expected:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"the disk {path} was created with {actual!r}, not {expected!r}",
                field=f"overlay.{field}",
            )
    return True


def write_placeholder(overlay: Overlay) -> None:
    text = f"fake overlay of {overlay.size_bytes} bytes on {overlay.base_path}\n"
    with file_errors(f"writing {overlay.path}"):
        path = Path(overlay.path)
        written = path.read_bytes().partition(b"\n")[2] if path.exists() else b""
        write_private(path, text.encode() + written)


def with_base(content: bytes, base_path: str) -> bytes:
    """Return a disk file's content with another path of its image. A volume is unchanged.

    A copy of a shared disk needs this, because that disk may name the image of another fake node.
    """
    line, _, written = content.partition(b"\n")
    size, separator, _ = line.partition(b" bytes on ")
    return size + separator + f"{base_path}\n".encode() + written if separator else content


def placeholder_bytes(path: Path) -> int:
    return int(_first_line(path).split()[3])


def _first_line(path: Path) -> str:
    """Return the header line. The rest of the file holds the guest's writes."""
    with path.open("rb") as file:
        return file.readline().decode().rstrip("\n")


def write_all(fd: int, content: bytes) -> None:
    with file_errors("exporting a disk"):
        sparse.write_all(fd, content, 0)
