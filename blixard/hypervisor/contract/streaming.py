"""Defines the backend calls for a root disk whose base image the node is still fetching.

A domain *streams* from the first define() with `Overlay.is_streamed` until end_streaming() has
returned True. Meanwhile the guest reads the base image from an NBD export, and pauses with
`Observation.has_disk_error` if a read fails. Callers must not snapshot, copy, checkpoint, rename or
migrate a streaming domain.
"""

from __future__ import annotations

from typing import Protocol

from blixard.hypervisor.contract.domain import Overlay


class StreamingBackend(Protocol):
    """Connects a guest to an NBD export of its base image, and later to the local file."""

    async def listen_for_image(self, uuid: str) -> int:
        """Listen on the socket where QEMU expects the NBD export. Return the file descriptor.

        The socket replaces any earlier socket of the domain. The caller closes the descriptor.
        """

    async def end_streaming(self, uuid: str, overlay: Overlay, *, resume_after_error: bool) -> bool:
        """Switch the base image to the file `overlay.base_path`. Return True once switched.

        For an active guest, the overlay must first be copied to a new overlay on that file. The
        copy runs in the background, so the caller repeats the call until it returns True. The disk
        must not grow meanwhile. The guest pauses briefly for the switch itself. A domain with saved
        memory cannot switch until it has been started.

        After a crash or an error, call end_streaming() again before making any other change to the
        domain. That call continues or undoes the switch, and no write of the guest is lost.

        :param resume_after_error: also resume a guest that a disk error has paused.

        Raises RESOURCE_EXHAUSTED if the disk has no space for the copy.
        """
