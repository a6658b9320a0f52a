"""Defines the metrics of a node's trash."""

from __future__ import annotations

from collections.abc import Collection
from functools import partial

from prometheus_client import CollectorRegistry, Gauge

from blixard.model.trash import TrashEntry, TrashState


class TrashMetrics:
    """The number and the size of the entries in each state."""

    def __init__(self, registry: CollectorRegistry) -> None:
        gauge = partial(Gauge, labelnames=("state",), registry=registry)
        self._entries = gauge("blixard_trash_entries", "Entries in this node's trash.")
        self._bytes = gauge(
            "blixard_trash_bytes", "Space used by the data of this node's trash entries."
        )

    def update(self, entries: Collection[TrashEntry]) -> None:
        """Set the gauges."""
        for state in TrashState:
            sizes = [entry.size_bytes for entry in entries if entry.state is state]
            self._entries.labels(state.value).set(len(sizes))
            self._bytes.labels(state.value).set(sum(sizes))
