"""Compares the disks of a node's VMs with their newest backups, once after the daemon's start.

If the only voter is rolled back, the state goes back with the disks. Only the stores can tell.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

import structlog

from blixard.aiokit.tasks import spawn
from blixard.backups.manifest import BackupLabel, label_of
from blixard.backups.packs import CorruptDataError
from blixard.backups.store_handle import OpenStore
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.rollbacks import CopyAges
from blixard.model.vm_backup import VmBackup
from blixard.reconcile.backup.ports import BackupPorts

_log = structlog.get_logger(__name__)

ATTEMPTS_MAX = 5
"""The autostart's request can change a VM during its check."""


def start_rollback_checks(
    ports: BackupPorts, on_failure: Callable[[BaseException], None]
) -> list[asyncio.Task[None]]:
    """Start one task per store, so that a hung store delays no other. The caller cancels them."""
    tasks = [
        spawn(_check_against_store(ports, store), name="rollback check", on_failure=on_failure)
        for store in ports.stores.paths
    ]
    ports.captures().hold_starts(tasks)
    return tasks


async def _check_against_store(ports: BackupPorts, store: str) -> None:
    """Record the VMs whose backups are newer than their disks. Each backup repeats the check."""
    noted: list[str] = []
    try:
        state = ports.state()
        # Opening a store claims it, which a recovered site must not do on its own.
        if len(state.voters()) > 1 or state.restore_pause:
            return
        if not (uuids := sorted(state.vms_by_node.get(ports.node, ()))):
            return
        await ports.read_index()
        async with ports.stores.open_store(store) as handle:
            newest = await handle.run(partial(_newest_backups, uuids=uuids))
            for uuid, backups in newest.items():
                if unrecorded := ports.captures().unrecorded(uuid, backups):
                    ages = await handle.run(partial(read_ages, backups=unrecorded))
                    ports.captures().note_backups(uuid, ages)
                    noted.append(uuid)
    except BlixardError as error:
        _log.info("failed to compare the disks with a store", store=store, error=error.message)
        return
    except Exception:  # bad data in a store must not crash the daemon
        _log.exception("unexpected error while comparing the disks with a store", store=store)
        return
    for uuid in noted:
        await _check_vm(ports, uuid)


async def _check_vm(ports: BackupPorts, uuid: str) -> None:
    for _ in range(ATTEMPTS_MAX):
        try:
            await ports.captures().check(uuid)
        except BlixardError as error:
            _log.info("failed to compare disks with a backup", uuid=uuid, error=error.message)
            if error.code is Code.CONFLICT:
                continue
        return


def read_ages(store: OpenStore, backups: Sequence[VmBackup]) -> list[CopyAges]:
    """Return the ages in the newest of the backups that can be read, if any. Blocking."""
    for backup in sorted(backups, key=lambda backup: backup.created_at_ms, reverse=True):
        with suppress(CorruptDataError, FileNotFoundError):
            body = store.directory.read_manifest(label_of(backup)).body
            return [CopyAges(backup.created_at_ms, body.ages())]
    return []


def _newest_backups(store: OpenStore, uuids: Sequence[str]) -> dict[str, list[VmBackup]]:
    """Return the last few backups of each VM, because IDs sort by time only to the second."""
    labels = defaultdict[str, list[BackupLabel]](list)
    for label in store.directory.labels():
        labels[label.uuid].append(label)
    backups = defaultdict[str, list[VmBackup]](list)
    for uuid in uuids:
        for label in labels[uuid][-2:]:
            with suppress(CorruptDataError, FileNotFoundError):
                backups[uuid].append(store.directory.read_head(label).backup)
    return backups
