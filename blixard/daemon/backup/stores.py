"""Sets up the VM backup stores, their scrubs (periodic verification) and their metrics."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

from blixard.aiokit.supervision import spawn_restarting
from blixard.backups.claims import Claim
from blixard.backups.scrub import Scrubber
from blixard.backups.stores import BackupStores
from blixard.config.settings import Settings
from blixard.model.data_version import DataVersion
from blixard.model.volume import MIB
from blixard.observability.metrics import Metrics
from blixard.scheduler.backup.offsite import offsite_status
from blixard.state.cluster import ClusterState
from blixard.state.vm.backup_transfers import with_owner


def make_backup_stores(
    settings: Settings,
    state: Callable[[], ClusterState],
    log_position: Callable[[], DataVersion],
    on_failure: Callable[[BaseException], None],
) -> BackupStores:
    """Build the store objects without any I/O, so that a hung mount cannot block startup."""
    return BackupStores(
        {name: Path(path) for name, path in settings.backup.stores.items()},
        buckets={name: Path(path) for name, path in settings.backup.buckets.items()},
        indexes=Path(settings.node.data_dir) / "backup-indexes",
        owner=lambda: f"{state().cluster_id}.{settings.node.name}",
        on_failure=on_failure,
        keys={name: Path(path) for name, path in settings.backup.keys.items()},
        threads=settings.backup.threads,
        node=settings.node.name,
        old_keys=[Path(path) for path in settings.backup.old_keys],
        is_read_only=lambda: settings.backup.read_only or state().is_rehearsal,
        claim=lambda: Claim(state().cluster_id, log_position().incarnation),
        with_owner=lambda backup: with_owner(state(), backup),
    )


def start_scrubs(
    settings: Settings,
    stores: BackupStores,
    now_ms: Callable[[], int],
    on_failure: Callable[[BaseException], None],
) -> list[asyncio.Task[None]]:
    """Start one task per store, so that a hung store does not delay the other scrubs.

    The caller cancels the tasks.
    """
    return [
        spawn_restarting(
            Scrubber(
                stores,
                name,
                interval_ms=settings.backup.scrub_interval_hours * 3_600_000,
                bytes_per_second=settings.backup.scrub_rate_mib * MIB,
                now_ms=now_ms,
            ).run,
            name=f"scrub backup store {name}",
            on_failure=on_failure,
        )
        for name in stores.paths
        if not stores.is_read_only()
    ]


def update_backup_store_gauges(metrics: Metrics, stores: BackupStores) -> None:
    """Set the gauges from each store's cached health status.

    The stores are not accessed, because a metrics scrape must not wait for a hung store.
    """
    gauges = metrics.backup_stores
    for name, health in stores.health.items():
        gauges.damaged_backups.labels(name).set(len(health.damaged_backups))
        gauges.damaged_packs.labels(name).set(len(health.damaged_packs))
        gauges.scrubbed.labels(name).set(health.scrub.finished_at_ms / 1000)


def update_offsite_gauges(metrics: Metrics, state: ClusterState, now_ms: int) -> None:
    """Set the gauges of the off-site copies."""
    metrics.offsite.set(offsite_status(record, now_ms) for record in state.offsite_copies.values())
