"""Measures the progress of a fetch and reports it as `Transfer` values."""

from __future__ import annotations

import time

from blixard.images.ports import FetchOrder
from blixard.model.transfer import Carrier, Source, Transfer, TransferPhase

SMOOTHING_SECONDS = 3.0


class Rate:
    """A rate in bytes per second, smoothed over `SMOOTHING_SECONDS`."""

    def __init__(self) -> None:
        self.total = 0
        self.per_second = 0.0
        self._counted = 0

    def advance(self, seconds: float) -> None:
        """Update the rate, given the time since the last call."""
        current_rate = (self.total - self._counted) / seconds
        self.per_second += (current_rate - self.per_second) * min(1.0, seconds / SMOOTHING_SECONDS)
        self._counted = self.total


class ProgressTracker:
    """Counts the received bytes per source and builds the `Transfer` reports."""

    def __init__(self, order: FetchOrder, node: str) -> None:
        self.phase = TransferPhase.WAITING
        self.done_bytes = 0
        self.reused_bytes = 0
        self._order = order
        self._node = node
        self._started_at_ms = time.time_ns() // 1_000_000
        self._total_rate = Rate()
        self._sources: dict[str, Rate] = {}
        self._carriers: dict[str, Carrier] = {}
        self._advanced_at = time.monotonic()

    def record_link(self, node: str, carrier: Carrier) -> None:
        """Record which transport a new link to a source node uses."""
        self._carriers[node] = carrier

    def record_received(self, node: str, network_bytes: int) -> None:
        """Count verified bytes received from a node."""
        self._total_rate.total += network_bytes
        self._sources.setdefault(node, Rate()).total += network_bytes

    def transfer(self, problems: dict[str, str], problem: str = "") -> Transfer:
        """Return the current progress.

        :param problems: by node name, the reason why that node is not delivering.
        """
        now = time.monotonic()
        if (seconds := now - self._advanced_at) >= 0.1:
            self._advanced_at = now
            for rate in (self._total_rate, *self._sources.values()):
                rate.advance(seconds)
        per_second = int(self._total_rate.per_second)
        remaining_bytes = self._order.size_bytes - self.done_bytes
        return Transfer(
            sha256=self._order.sha256,
            node=self._node,
            phase=self.phase,
            priority=self._order.priority,
            total_bytes=self._order.size_bytes,
            done_bytes=self.done_bytes,
            reused_bytes=self.reused_bytes,
            wire_bytes=self._total_rate.total,
            bytes_per_second=per_second,
            eta_seconds=-(-remaining_bytes // per_second) if per_second else None,
            started_at_ms=self._started_at_ms,
            sources=tuple(
                Source(
                    node=node,
                    carrier=self._carriers.get(node, Carrier.LANE),
                    bytes=self._sources[node].total if node in self._sources else 0,
                    bytes_per_second=int(self._sources[node].per_second)
                    if node in self._sources
                    else 0,
                    problem=problems.get(node, ""),
                )
                for node in sorted({*self._sources, *self._carriers, *problems})
            ),
            problem=problem,
        )
