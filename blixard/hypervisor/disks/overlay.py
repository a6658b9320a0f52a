"""Creates and grows a domain's root disk: a qcow2 overlay on a cached base image.

The backing format is always written into the overlay. Without the format, QEMU would guess it from
the content of the base image. A guest could have written a qcow2 header into a raw image, and that
header could make QEMU open any file on the host.

qemu-img is told not to open the base image, so this module validates the base image itself.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

from blixard.fileio.qcow2 import HEADER_READ_BYTES, Qcow2Header, parse_header
from blixard.hypervisor.contract.backend import Overlay
from blixard.hypervisor.disks import saved_memory
from blixard.hypervisor.disks.qemu_img import create_qcow2_atomically, resize_qcow2, write_qcow2
from blixard.hypervisor.host.files import fsync_path
from blixard.model.errors import BlixardError, Code


async def ensure_overlay(overlay: Overlay) -> bool:
    """Create the overlay unless it exists. Return True if it was created.

    The file appears atomically, is readable only by its owner, and is durable on return. An
    existing overlay holds guest data and is never replaced, even if it is smaller than requested.

    Raises FAILED_PRECONDITION if the base is missing, malformed or larger than the overlay, or if
    an existing overlay is larger than requested or has a different base image or base format.
    Raises RESOURCE_EXHAUSTED if the disk is full, and UNAVAILABLE if qemu-img times out.
    """
    if await asyncio.to_thread(inspect_overlay, overlay):
        return False
    if overlay.must_exist:
        raise BlixardError(Code.CONFLICT, f"the disk {overlay.path} no longer exists")
    await create_overlay(overlay, overlay.size_bytes)
    return True


async def create_overlay(overlay: Overlay, size_bytes: int) -> None:
    """Create an empty overlay, replacing any existing file. Raises like `ensure_overlay`."""
    await create_qcow2_atomically(Path(overlay.path), size_bytes, *creation_options(overlay))


def creation_options(overlay: Overlay) -> tuple[str, ...]:
    """Return the arguments of ``qemu-img create`` for an overlay.

    With subclusters, the first write to a cluster need not copy the cluster's rest from the base.
    Clusters keep their 64 KiB, which is the unit of dirty bitmaps and of block copies.
    """
    # -u: do not open the base, because it is untrusted.
    base = ("-u", "-F", overlay.base_format, "-b", overlay.base_path)
    return (*base, "-o", "extended_l2=on") if overlay.has_subclusters else base


def inspect_overlay(overlay: Overlay) -> bool:
    """Return whether the overlay exists. Raises FAILED_PRECONDITION like `ensure_overlay`."""
    if not overlay.is_streamed:  # a base that is read over NBD is checked by the NBD server
        check_base(overlay)
    existing = read_header(Path(overlay.path))
    if existing is not None:
        check_existing(overlay, existing)
    return existing is not None


async def grow_overlay(path: Path, size_bytes: int) -> None:
    """Durably grow the overlay of a stopped guest to `size_bytes`.

    QEMU enlarges its tables first and writes the size into the header last, so an interruption at
    any point leaves an image of the old size.

    Raises RESOURCE_EXHAUSTED when the disk is full, UNAVAILABLE when qemu-img did not finish in
    time or another process uses the image.
    """
    if commands := await asyncio.to_thread(saved_memory.erase_commands, path):
        await write_qcow2(path, commands)
    await resize_qcow2(path, size_bytes)
    await asyncio.to_thread(fsync_path, path)


def read_header(path: Path) -> Qcow2Header | None:
    """Return the qcow2 header of a file; None if the file does not exist.

    Raises FAILED_PRECONDITION if the file is not a qcow2 image.
    """
    try:
        with path.open("rb") as file:
            return parse_header(file.read(HEADER_READ_BYTES))
    except FileNotFoundError:
        return None
    except ValueError as error:
        raise BlixardError(
            Code.FAILED_PRECONDITION, f"{path} is damaged or is not a Blixard disk: {error}"
        ) from error


def check_base(overlay: Overlay) -> int:
    """Return the virtual size of the base.

    Raises FAILED_PRECONDITION unless the base is standalone and no larger than the overlay.
    """
    base = Path(overlay.base_path)
    if not base.is_file():
        raise _unusable_base_error(overlay, "is missing or not a regular file")
    if overlay.base_format == "raw":
        size = base.stat().st_size
    else:
        header = read_header(base)
        if header is None:
            raise _unusable_base_error(overlay, "is missing")
        if header.backing_path:
            raise _unusable_base_error(
                overlay, f"has a backing file of its own, {header.backing_path!r}"
            )
        size = header.size_bytes
    if size > overlay.size_bytes:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the disk size of {overlay.size_bytes} bytes is smaller than the base image of "
            f"{size} bytes",
            field="overlay.size_bytes",
        )
    return size


def check_existing(overlay: Overlay, header: Qcow2Header) -> None:
    """Raise FAILED_PRECONDITION unless the existing file matches `overlay`."""
    # A smaller overlay is accepted, because it is about to be grown.
    size_bytes = max(header.size_bytes, overlay.size_bytes)
    for field, actual, expected in (
        ("base_path", header.backing_path, overlay.base_path),
        ("base_format", header.backing_format, overlay.base_format),
        ("size_bytes", size_bytes, overlay.size_bytes),
    ):
        if actual != expected:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"the disk {overlay.path} was created with {actual!r}, not {expected!r}",
                field=f"overlay.{field}",
            )


def _unusable_base_error(overlay: Overlay, problem: str) -> BlixardError:
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"the base image {overlay.base_path} {problem}",
        field="overlay.base_path",
    )
