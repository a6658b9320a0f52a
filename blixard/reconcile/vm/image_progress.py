"""The status message of a VM that waits for an image from other nodes."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable

from msgspec.structs import replace

from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.syntax.sizes import format_bytes
from blixard.model.transfer import Transfer, TransferPhase

PROGRESS_SECONDS = 5.0
"""How often the message is updated. Each update is a log entry."""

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


def describe_transfer(image: str, transfer: Transfer) -> str:
    """Return a one-line description of a transfer's progress. Pure."""
    size = format_bytes(transfer.total_bytes)
    if transfer.phase is TransferPhase.WAITING:
        return f"waiting for image {image} ({size})"
    if transfer.phase is TransferPhase.VERIFYING:
        return f"verifying image {image} ({size})"
    senders = " and ".join(
        peer.node for peer in transfer.sources if peer.bytes and not peer.problem
    )
    remaining = "" if transfer.eta_seconds is None else f", {transfer.eta_seconds} s remaining"
    source = f" from {senders}" if senders else ""
    return (
        f"fetching image {image}{source}: {format_bytes(transfer.done_bytes)} of {size}{remaining}"
    )
