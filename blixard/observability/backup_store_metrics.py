"""Defines the metrics of the backup stores that are configured on a node."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

from prometheus_client import CollectorRegistry, Gauge

from blixard.model.requests.problem import StoreCondition


class BackupStoreMetrics:
    """Metrics per backup store. Nodes that share a store report the same values.

    A store has no series until it has been read.
    """

    def __init__(self, registry: CollectorRegistry) -> None:
        gauge = partial(Gauge, labelnames=("store",), registry=registry)
        self.damaged_backups = gauge(
            "blixard_backup_store_damaged_backups",
            "Backups in a store that are known to be damaged and cannot be restored.",
        )
        self.damaged_packs = gauge(
            "blixard_backup_store_damaged_packs",
            "Pack files in a store that are known to be damaged.",
        )
        self.scrubbed = gauge(
            "blixard_backup_store_scrub_timestamp_seconds",
            "Unix time at which the last scrub of a store finished; 0 if none has.",
        )
        self._free = gauge(
            "blixard_backup_store_free_bytes", "Free space of a store's file system."
        )
        self._size = gauge("blixard_backup_store_size_bytes", "Size of a store's file system.")

    def set_space(self, stores: Iterable[StoreCondition]) -> None:
        """Replace the series of the space. A store of unknown size has none."""
        self._free.clear()
        self._size.clear()
        for store in stores:
            if store.size_bytes:
                self._free.labels(store.name).set(store.free_bytes)
                self._size.labels(store.name).set(store.size_bytes)
