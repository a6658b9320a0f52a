"""Turns the hypervisor's reports on a transfer into the progress of the operation."""

from __future__ import annotations

import time

from blixard.hypervisor.contract.migration import MigrationProgress, MigrationStage
from blixard.model.operation import Progress

_STAGE_MESSAGES = {
    MigrationStage.STARTING: "starting QEMU on the target",
    MigrationStage.DISKS: "copying disks",
    MigrationStage.MEMORY: "copying memory",
    MigrationStage.SWITCHING: "",
}


class TransferProgress:
    """The progress of one attempt to send a VM."""

    def __init__(self) -> None:
        self._last = MigrationProgress(stage=MigrationStage.STARTING)
        self._paused_since = 0.0
        self._rate = 0  # The last measured rate, used to predict how long later migrations take.

    def update(self, progress: MigrationProgress) -> None:
        """Record a report of the hypervisor."""
        if progress.stage is MigrationStage.SWITCHING and not self._paused_since:
            self._paused_since = time.monotonic()
        self._rate = progress.bytes_per_second or self._rate
        self._last = progress

    @property
    def is_switching(self) -> bool:
        """Whether the guest is paused for the switchover."""
        return self._last.stage is MigrationStage.SWITCHING

    @property
    def message(self) -> str:
        """The operation's message for the current stage."""
        return _STAGE_MESSAGES[self._last.stage]

    def current(self) -> Progress:
        """Return the progress of the running transfer."""
        return Progress(
            bytes_done=self._last.bytes_done,
            bytes_total=self._last.bytes_total,
            bytes_per_second=self._last.bytes_per_second,
            downtime_ms=self._last.downtime_ms,
        )

    def final(self) -> Progress:
        """Return the progress of the finished transfer, with the downtime until now."""
        paused_seconds = time.monotonic() - self._paused_since if self._paused_since else 0
        total = max(self._last.bytes_total, self._last.bytes_done)
        return Progress(
            bytes_done=total,
            bytes_total=total,
            bytes_per_second=self._rate,
            downtime_ms=round(paused_seconds * 1000),
        )
