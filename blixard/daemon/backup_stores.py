"""The stores for backups of VMs, as the settings name them."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from blixard.backups.stores import Stores
from blixard.config.settings import Settings


def backup_stores(
    settings: Settings, cluster_id: Callable[[], str], on_failure: Callable[[BaseException], None]
) -> Stores:
    """None of them is looked at: a node starts whatever their mounts do."""
    return Stores(
        {name: Path(path) for name, path in settings.backup.stores.items()},
        indexes=Path(settings.node.data_dir) / "backup-indexes",
        owner=lambda: f"{cluster_id()}.{settings.node.name}",
        on_failure=on_failure,
        old_keys=[Path(path) for path in settings.backup.old_keys],
    )
