"""Waits for the images that a VM needs and its node lacks."""

from __future__ import annotations

import asyncio

from msgspec import UNSET

from blixard.model.errors import BlixardError
from blixard.model.image import ImageFormat
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.image_copies import load_image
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
                    await self._fetch(record, name, sha256)
        except TimeoutError:
            if not waiting.expired():
                raise
            return False
        finally:
            self._cancel_scope = None
        return True

    async def _fetch(self, record: VmRecord, name: str, sha256: str) -> None:
        """Fetch an image from other nodes, or else load the copy in the VM's pool."""
        ports = self._ports
        try:
            progress = ImageProgressReporter(record, name, self._report)
            await ports.images.fetch_if_missing(sha256, progress)
        except BlixardError:
            pool = ports.state().pools.get(record.location.pool)
            if pool is None or not pool.spec.capabilities.files:
                raise
            layout = ports.pools.paths.layout(pool.spec.name)
            image_format = record.image_format if sha256 == record.image_sha256 else ImageFormat.RAW
            if not await load_image(ports.images, ports.pools, pool, layout, sha256, image_format):
                raise
            await ports.images.record(sha256)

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
