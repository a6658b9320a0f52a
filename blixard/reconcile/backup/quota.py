"""Enforces and reports the backup limits of tenants' quotas.

Usage is counted from the store itself. If usage were tracked in the replicated state instead, the
count would miss the backups that earlier Blixard versions took, and would drift when a store is
restored from a copy or cleaned up by hand.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Sequence
from contextlib import asynccontextmanager
from weakref import WeakKeyDictionary

from blixard.backups.catalog import list_backups, with_verdicts
from blixard.backups.stores import BackupStores
from blixard.model.errors import BlixardError, Code
from blixard.model.governing import BackupAmounts
from blixard.model.replicated.records import VmRecord
from blixard.model.vm_backup import VmBackup
from blixard.model.volume import MIB
from blixard.reconcile.backup.ports import BackupPorts
from blixard.state.access import quotas

USAGE_TIMEOUT_SECONDS = 5.0
"""How long a quota query waits for the stores before it reports the usage as unknown."""

ExpiryPredictor = Callable[[Sequence[VmBackup]], Collection[str]]
"""Takes a VM's backups, and returns the IDs that retention deletes after the next backup."""

_backups_in_progress: WeakKeyDictionary[BackupStores, list[VmBackup]] = WeakKeyDictionary()
"""The backups that passed the quota check and are still running. No store lists them yet."""


class QuotaExceededError(BlixardError):
    """A backup would take its tenant above a limit."""


@asynccontextmanager
async def within_quota(
    ports: BackupPorts,
    vm: VmRecord,
    store: str,
    backup_id: str,
    expiring: ExpiryPredictor | None = None,
) -> AsyncIterator[None]:
    """Check a backup against the quota, and count it as usage while the `with` block runs.

    :raises QuotaExceededError: before the block is entered.
    """
    state = ports.state()
    limits = quotas.backup_limits(state, vm.owner)
    if limits == BackupAmounts():
        yield
        return
    names = (disk.volume for disk in vm.spec.disks if disk.is_backed_up)
    volumes = filter(None, map(state.volumes.get, names))
    new = VmBackup(
        id=backup_id,
        store=ports.stores.resolve_name(store),
        uuid=vm.uuid,
        tenant=vm.owner,
        size_bytes=vm.disk_bytes + sum(volume.size_mib for volume in volumes) * MIB,
        cluster_id=state.cluster_id,
    )
    running = _backups_in_progress.setdefault(ports.stores, [])
    earlier = [backup for backup in running if backup.store == new.store]
    running.append(new)
    try:
        stored = await list_backups(ports.stores, store=new.store)
        # If the store already has this backup ID, the request is a retry and needs no more quota.
        if all(backup.id != backup_id for backup in stored):
            expiring_ids: Collection[str] = ()
            if expiring is not None:
                own = [backup for backup in stored if backup.uuid == vm.uuid]
                judged = await with_verdicts(ports.stores, own, store=new.store, state=state)
                expiring_ids = expiring(judged)
            counted = {
                backup.id: backup for backup in (*earlier, *stored) if backup.id not in expiring_ids
            }
            counted.pop(backup_id, None)
            _check_limits(limits, _tenant_usage(counted.values(), new.tenant, new.cluster_id), new)
        yield
    finally:
        running.remove(new)


async def backup_usage(ports: BackupPorts, tenants: Iterable[str]) -> dict[str, BackupAmounts]:
    """Return the usage of each tenant that has backup limits.

    A tenant's usage is its highest usage in any one of this node's stores.

    The result is empty if a store does not answer in time.
    """
    state = ports.state()
    limited = [name for name in tenants if quotas.backup_limits(state, name) != BackupAmounts()]
    if not limited:
        return {}
    try:
        async with asyncio.timeout(USAGE_TIMEOUT_SECONDS):
            stores = [await list_backups(ports.stores, store=name) for name in ports.stores.paths]
    except (BlixardError, TimeoutError):
        return {}
    usage = {}
    for tenant in limited:
        used = [_tenant_usage(backups, tenant, state.cluster_id) for backups in stores]
        usage[tenant] = BackupAmounts(
            backups=max((amounts.backups for amounts in used), default=0),
            backup_mib=max((amounts.backup_mib for amounts in used), default=0),
        )
    return usage


def _tenant_usage(backups: Iterable[VmBackup], tenant: str, cluster_id: str) -> BackupAmounts:
    """Return a tenant's backup count and size.

    The size of a backup is the size of its disks, not the space that it adds to the store. Because
    of deduplication, that space depends on all other backups, including those of other tenants.
    """
    sizes = [
        -(-backup.size_bytes // MIB)
        for backup in backups
        if (backup.tenant, backup.cluster_id) == (tenant, cluster_id)
    ]
    return BackupAmounts(backups=len(sizes), backup_mib=sum(sizes))


def _check_limits(limits: BackupAmounts, used: BackupAmounts, backup: VmBackup) -> None:
    requested = _tenant_usage([backup], backup.tenant, backup.cluster_id)
    for name in BackupAmounts.__struct_fields__:
        limit, current, added = (getattr(amounts, name) for amounts in (limits, used, requested))
        if limit and current + added > limit:
            raise QuotaExceededError(
                Code.RESOURCE_EXHAUSTED,
                f"quota {name} of tenant {backup.tenant} is {limit}: {current} used in store "
                f"{backup.store}, {added} more requested. Delete backups, or ask for a higher "
                "quota",
                field="name",
            )
