"""The status message of a VM that waits for an image from other nodes."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable

from msgspec.structs import replace

from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.transfer import Transfer
from blixard.reconcile.images.progress import PROGRESS_SECONDS, describe_transfer

ReportCallback = Callable[[VmRecord, VmReport], Awaitable[None]]


class ImageProgressReporter:
    """Reports a transfer's progress in a VM's status: at once, and then periodically."""

    def __init__(self, record: VmRecord, image: str, report: ReportCallback) -> None:
        self._record = record
        self._image = image
        self._report = report
        self._last_report_at = float("-inf")

    async def __call__(self, transfer: Transfer) -> None:
        """Report the transfer's progress, unless the last report was too recent."""
        if time.monotonic() - self._last_report_at < PROGRESS_SECONDS:
            return
        self._last_report_at = time.monotonic()
        message = describe_transfer(self._image, transfer)
        await self._report(self._record, replace(self._record.report, message=message))
