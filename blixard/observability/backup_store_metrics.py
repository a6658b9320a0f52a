"""Defines the metrics of the backup stores that are configured on a node."""

from __future__ import annotations

from functools import partial

from prometheus_client import CollectorRegistry, Gauge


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
