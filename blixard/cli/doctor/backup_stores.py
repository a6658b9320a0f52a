"""Checks the backup stores.

The stores' state comes from blixardd, because the daemon's systemd unit may see different mounts
than this command.
"""

from __future__ import annotations

from collections.abc import Iterator

from blixard.cli.doctor.facts import Facts, Finding, Level
from blixard.model.syntax.sizes import format_bytes
from blixard.model.vm_backup import VmBackupStore

LOW_BYTES = 1 << 30


def check_backup_stores(facts: Facts) -> Iterator[Finding]:
    """Yield findings for each store. Problems are only warnings, because VMs run without stores."""
    if facts.daemon.stores_problem:
        message = (
            "the daemon cannot report the state of its backup stores: "
            f"{facts.daemon.stores_problem}"
        )
        yield Finding(
            check="backups", level=Level.WARN, message=message, remedy="blixard vm backup stores"
        )
    for store in facts.daemon.stores:
        usage = f"store {store.name} ({store.path}) has {format_bytes(store.free_bytes)} free"
        if store.problem:
            yield Finding(check="backups", level=Level.WARN, message=store.problem)
        elif store.free_bytes < LOW_BYTES:
            remedy = "delete backups, or add space to the store"
            yield Finding(check="backups", level=Level.WARN, message=usage, remedy=remedy)
        elif not (store.damaged_backups or store.damaged_packs):
            yield Finding(check="backups", level=Level.OK, message=usage)
        yield from _check_damage(store)


def _check_damage(store: VmBackupStore) -> Iterator[Finding]:
    if store.damaged_backups:
        message = f"store {store.name} has damaged backups: {store.damaged_backups}"
        remedy = (
            f"list them with blixard vm backup list --store {store.name}; back up their VMs "
            "with --full, and delete the backups that stay damaged"
        )
        yield Finding(check="backups", level=Level.WARN, message=message, remedy=remedy)
    elif store.damaged_packs:
        message = f"store {store.name} has damaged pack files: {store.damaged_packs}"
        remedy = f"check the store's disks; blixard vm backup prune --store {store.name}"
        yield Finding(check="backups", level=Level.WARN, message=message, remedy=remedy)
