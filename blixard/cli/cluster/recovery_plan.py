"""Reads a state backup and the backup stores for ``blixard cluster recovery plan``."""

from __future__ import annotations

from collections.abc import Collection
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.backups.search import SearchResult, search_stores
from blixard.backups.stores import BackupStores
from blixard.config.loader import DEFAULT_PATH, load
from blixard.config.settings import Settings
from blixard.model.base import Value
from blixard.model.errors import invalid
from blixard.scheduler.backup.site_forecast import VmForecast, forecast
from blixard.state.cluster import ClusterState
from blixard.state.nodes.state_backup import unpack
from blixard.state.vm.backup_transfers import with_owner

SEARCH_SECONDS = 3600.0


class SitePlan(Value, frozen=True):
    """What a recovery from a state backup would do. `nodes` are the names of the former nodes."""

    cluster_id: str
    state_at_ms: int
    nodes: list[str]
    vms: list[VmForecast]
    warnings: list[str]


async def make_plan(
    file: Path, config: Path | None, lost_pools: Collection[str], *, rehearsal: bool
) -> SitePlan:
    """Return the plan. Nothing is written, and no daemon is needed."""
    try:
        state = unpack(await in_thread(file.read_bytes))
    except OSError as error:
        raise invalid("file", f"cannot read {file}: {error.strerror}") from error
    except ValueError as error:
        raise invalid("file", f"{file} cannot be restored: {error}") from error
    if config is None and not await in_thread(DEFAULT_PATH.exists):
        raise invalid("settings", f"{DEFAULT_PATH} does not exist: name a file with --settings")
    settings = (await in_thread(partial(load, config or DEFAULT_PATH, {}, {}))).settings
    found = await _search(settings, state)
    warnings = [*found.store_warnings, *found.unreadable]
    warnings += (f"the state has no pool {name}" for name in lost_pools if name not in state.pools)
    if rehearsal:
        lost_pools = set(state.pools)
    warnings += (
        f"volume {volume.name} is attached to no VM, and is not restored"
        for volume in state.volumes_sorted()
        if state.vm_by_volume(volume.name) is None
        if not volume.location.is_shared or volume.location.pool in lost_pools
    )
    return SitePlan(
        cluster_id=state.cluster_id,
        state_at_ms=state.clock_ms,
        nodes=sorted(state.nodes),
        vms=forecast(state, found.backups, buckets=settings.backup.buckets, lost_pools=lost_pools),
        warnings=warnings,
    )


async def _search(settings: Settings, state: ClusterState) -> SearchResult:
    directories, buckets, keys = (
        {name: Path(path) for name, path in paths.items()}
        for paths in (settings.backup.stores, settings.backup.buckets, settings.backup.keys)
    )
    stores = BackupStores(
        directories,
        buckets=buckets,
        keys=keys,
        indexes=None,
        owner=lambda: settings.node.name,
        on_failure=lambda error: None,  # The search reports the failure of an IO process.
        is_read_only=lambda: True,
        with_owner=lambda backup: with_owner(state, backup),
    )
    try:
        names = (*directories, *buckets)
        return await search_stores(stores, names, lambda label: True, state, SEARCH_SECONDS)
    finally:
        await stores.close()
