"""Tracks one image transfer in the daemon and notifies the callers that watch its progress."""

from __future__ import annotations

import time
from collections.abc import AsyncGenerator

from msgspec.structs import replace

from blixard.aiokit.watermark import Watermark
from blixard.images.mover.messages import Fetched
from blixard.images.mover.process import MoverProcess
from blixard.images.ports import FetchOrder
from blixard.model.errors import Code
from blixard.model.transfer import Transfer, TransferPhase

_FINAL_PHASES = {None: TransferPhase.DONE, Code.CONFLICT: TransferPhase.CANCELLED}


class TrackedFetch:
    """The state of one image fetch. `result` is set when the transfer has finished or failed.

    `mover` is the image transfer process that last received the request (`order`). `is_cancelled`
    means that the transfer is being stopped for good. `is_interrupted` means that it is being
    stopped to restart with an updated `order`. `crashes` counts the consecutive mover exits without
    any progress.

    :param now_ms: Unix time in milliseconds.
    """

    def __init__(self, order: FetchOrder, node: str, now_ms: int) -> None:
        self.order = order
        self.result: Fetched | None = None
        self.ended_at = 0.0
        self.is_cancelled = False
        self.is_interrupted = False
        self.mover: MoverProcess | None = None
        self.crashes = 0
        self.transfer = Transfer(
            sha256=order.sha256,
            node=node,
            priority=order.priority,
            total_bytes=order.size_bytes,
            started_at_ms=now_ms,
        )
        self._updates = Watermark()

    def record_progress(self, transfer: Transfer) -> None:
        """Record new progress and notify the callers of `follow`."""
        if self.is_interrupted and transfer.phase is TransferPhase.CANCELLED:
            return  # the transfer restarts immediately
        if transfer.done_bytes > self.transfer.done_bytes:
            self.crashes = 0
        # Keep the original start time, even if the transfer was restarted in a new mover process.
        self.transfer = replace(transfer, started_at_ms=self.transfer.started_at_ms)
        self._updates.advance(self._updates.value + 1)

    def should_restart(self, result: Fetched) -> bool:
        """Return whether the transfer stopped only to restart. If so, clear `mover`."""
        restarts = self.is_interrupted and result.code is Code.CONFLICT
        self.is_interrupted = False
        if restarts:
            self.mover = None
        return restarts

    def end(self, result: Fetched) -> None:
        """Record the final result of the transfer."""
        self.result = result
        self.ended_at = time.monotonic()
        phase = _FINAL_PHASES.get(result.code, TransferPhase.FAILED)
        self.record_progress(
            replace(
                self.transfer,
                phase=phase,
                problem=result.message,
                bytes_per_second=0,
                eta_seconds=0 if phase is TransferPhase.DONE else None,
            )
        )
        self._updates.close()

    async def follow(self) -> AsyncGenerator[Transfer, None]:
        """Yield the progress after each change, until the transfer ends.

        :raises BlixardError: if the transfer failed or was cancelled.
        """
        async for _ in self._updates.watch():
            yield self.transfer
        assert self.result is not None
        self.result.check()
