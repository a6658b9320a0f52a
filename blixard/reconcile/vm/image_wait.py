"""Waits for the images that a VM needs and its node lacks."""

from __future__ import annotations

import asyncio

from msgspec import UNSET

from blixard.model.replicated.records import VmRecord
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.image_progress import ImageProgressReporter, ReportCallback


class ImageWaiter:
    """Waits for images on behalf of one VM's worker. `report` receives the transfer progress."""

    def __init__(self, uuid: str, ports: ReconcilePorts, report: ReportCallback) -> None:
        self._uuid = uuid
        self._ports = ports
        self._report = report
        self._cancel_scope: asyncio.Timeout | None = None
        self._config_revision = 0

    async def fetch_images(self, record: VmRecord, *, root: bool, discs: bool) -> bool:
        """Fetch the root disk's image if `root` is set, and the CD-ROM images if `discs` is set.

        Return False if the VM is deleted or redefined first.

        :raises BlixardError: if an image cannot be fetched.
        """
        needed = [(record.image, record.image_sha256)] if root else []
        if discs and record.cdrom_sha256 is not UNSET:
            needed.append((record.spec.cdrom, record.cdrom_sha256))
        if discs and record.drivers_sha256 is not UNSET:
            needed.append((record.spec.drivers, record.drivers_sha256))
        self._config_revision = record.config_revision
        self._cancel_scope = waiting = asyncio.timeout(None)
        try:
            async with waiting:
                self.cancel_if_obsolete()
                for name, sha256 in needed:
                    await self._ports.images.fetch_if_missing(
                        sha256, ImageProgressReporter(record, name, self._report)
                    )
        except TimeoutError:
            if not waiting.expired():
                raise
            return False
        finally:
            self._cancel_scope = None
        return True

    def cancel_if_obsolete(self) -> None:
        """End the wait if the VM is being deleted or redefined. Call this when its record changes.

        The transfer continues, because other VMs may need the image.
        """
        if self._cancel_scope is not None and not self._cancel_scope.expired():
            record = self._ports.state().vms.get(self._uuid)
            if record is not None and (
                record.deleting or record.config_revision != self._config_revision
            ):
                self._cancel_scope.reschedule(0)
