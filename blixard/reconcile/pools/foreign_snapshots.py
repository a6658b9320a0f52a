"""Protects the snapshots that an operator has taken with the storage's own tools."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from functools import partial

import msgspec

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.backend import Backend
from blixard.hypervisor.host.files import file_errors, write_private
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.snapshots import SnapshotRecord
from blixard.reconcile.pools.paths import DiskPaths
from blixard.state.pools.capabilities import capabilities_of
from blixard.state.pools.disks import StoredDisk, disks_of

_NAMES_SHOWN = 5


async def refuse_foreign_snapshots(
    backend: Backend,
    paths: DiskPaths,
    disks: Iterable[StoredDisk],
    operation: str,
    is_at_risk: Callable[[str], bool] = lambda name: True,
    *,
    remedy: str = "",
) -> None:
    """Raise FAILED_PRECONDITION if `operation` would destroy a snapshot of one of the disks."""
    for disk in disks:
        pool = paths.state.pools.get(disk.location.pool)
        if pool is None or pool.spec.capabilities.files:
            continue
        path, driver = str(paths.disk(disk)), backend.drivers.of_network_pool(pool.spec)
        if names := list(filter(is_at_risk, await driver.snapshots(path))):
            more = f" and {len(names) - _NAMES_SHOWN} more" if len(names) > _NAMES_SHOWN else ""
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{operation} would destroy snapshots of {disk.description} that were taken "
                f"outside Blixard ({', '.join(names[:_NAMES_SHOWN])}{more}): "
                + (remedy or f"remove them from {path} first"),
            )


@asynccontextmanager
async def claim_snapshot_name(
    backend: Backend, paths: DiskPaths, vm: VmRecord, snapshot: SnapshotRecord
) -> AsyncIterator[None]:
    """Enclose the creation of a snapshot, which replaces any snapshot of that name in the disks.

    A note records that the name was free for this request. A repeated attempt therefore does not
    mistake the remains of an interrupted attempt for an operator's snapshot.
    """
    disks = disks_of(paths.state, vm)
    if all(capabilities_of(paths.state, disk.location.pool).files for disk in disks):
        yield
        return
    note, claim = paths.files(vm).claim_note, msgspec.json.encode(snapshot)
    with file_errors(f"updating {note}"):
        if not await in_thread(lambda: note.exists() and note.read_bytes() == claim):
            await refuse_foreign_snapshots(
                backend,
                paths,
                disks,
                "using this name",
                lambda name: name == snapshot.name,
                remedy="delete the VM's failed snapshot, and choose another name",
            )
            await in_thread(partial(write_private, note, claim))
        yield
        await in_thread(partial(note.unlink, missing_ok=True))


async def retire_copy(backend: Backend, paths: DiskPaths, pool: str, path: str) -> None:
    """Call this before removing a replaced disk, which may have been snapshotted meanwhile."""
    if not capabilities_of(paths.state, pool).files:
        await backend.drivers.of_network_pool(paths.state.pools[pool].spec).retire(path)
