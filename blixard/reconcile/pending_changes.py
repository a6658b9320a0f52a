"""Orders backups, clones, replica updates and migrations after the earlier changes of a VM.

A request to attach, detach or grow a disk returns once it is committed, and the VM's worker applies
the change later. A copy that began in between would lack a volume, or have a disk's old size.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from blixard.aiokit.watermark import Watermark
from blixard.model.replicated.records import VmRecord

WAIT_SECONDS = 60.0
"""How long a change counts as pending.

A worker can be busy for hours, for example with fetching the image for a CD-ROM drive. The VM must
still be backed up and replicated meanwhile.
"""


class PendingChanges:
    """Tracks the revision up to which each VM's worker has tried to apply the requested changes.

    A failed attempt counts, because some changes stay impossible until the guest restarts.
    """

    def __init__(self) -> None:
        self._attempted: dict[str, int] = {}
        self._deadlines: dict[str, float] = {}
        self._attempts = Watermark()

    def mark_attempted(self, vm: VmRecord) -> None:
        """Record that the worker has applied all changes in this record, or has failed to."""
        self._attempted[vm.uuid] = vm.revision
        self._deadlines.pop(vm.uuid, None)
        self._attempts.advance(self._attempts.value + 1)

    def forget(self, uuid: str) -> None:
        """Drop the entries of a VM that has left this node."""
        self._attempted.pop(uuid, None)
        self._deadlines.pop(uuid, None)

    def is_attempted(self, vm: VmRecord) -> bool:
        """Return whether the worker has attempted the changes in this record."""
        return self._attempted.get(vm.uuid, 0) >= vm.revision

    def is_pending(self, vm: VmRecord) -> bool:
        """Return whether a copy of the disks should wait. The first True starts the time limit."""
        if self.is_attempted(vm):
            return False
        now = asyncio.get_running_loop().time()
        return now < self._deadlines.setdefault(vm.uuid, now + WAIT_SECONDS)

    async def wait(self, vm: VmRecord) -> None:
        """Wait while `is_pending` is true. The caller must not hold the VM's lock."""
        if not self.is_pending(vm):
            return
        with suppress(TimeoutError):
            async with asyncio.timeout_at(self._deadlines[vm.uuid]):
                async for _ in self._attempts.watch():
                    if self.is_attempted(vm):
                        return
