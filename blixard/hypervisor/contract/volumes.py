"""Defines the backend calls for volumes, which are a VM's additional disks."""

from __future__ import annotations

from typing import Protocol


class VolumeBackend(Protocol):
    """Manages the files of additional disks, which exist independently of any domain.

    Paths are absolute. Calls for one file must not overlap. The domain passed to grow_volume() may
    use the file concurrently.
    """

    async def create_volume(self, path: str, size_bytes: int) -> None:
        """Create a volume and any missing directory. An existing file is left unchanged.

        The file appears atomically and is durable on return. Raises RESOURCE_EXHAUSTED if the disk
        is full.
        """

    async def volume_bytes(self, path: str) -> int | None:
        """Return a volume's virtual size; None if the file does not exist.

        Raises FAILED_PRECONDITION if the file is damaged or is not a volume.
        """

    async def grow_volume(self, path: str, size_bytes: int, uuid: str = "") -> None:
        """Grow a volume to `size_bytes`, a multiple of 512, unless it is already as large.

        :param uuid: the domain that the volume is attached to, if any. A running guest sees the new
            size immediately.

        Raises RESOURCE_EXHAUSTED if the disk is full, and FAILED_PRECONDITION if the file is
        missing or damaged.
        """

    async def remove_volume(self, path: str) -> None:
        """Durably remove a volume, if it exists."""
