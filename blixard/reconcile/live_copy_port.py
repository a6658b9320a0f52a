"""What a VM's worker needs from the node's live copies. The worker holds the VM's lock."""

from __future__ import annotations

from typing import Protocol

from blixard.model.replicated.records import VmRecord


class LiveCopies(Protocol):
    """The live copies of a node."""

    async def advance(self, vm: VmRecord) -> None:
        """Start the VM's copy, advance its merge, or wait until an ended copy has stopped."""

    async def wait_if_ended(self, uuid: str) -> None:
        """Wait until a copy that the state no longer lists has stopped writing files."""

    async def prepare_boot(self, vm: VmRecord) -> None:
        """Serve the disks. Raises UNAVAILABLE if the source cannot be read."""
