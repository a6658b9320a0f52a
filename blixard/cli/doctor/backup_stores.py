"""Whether the daemon can write to its stores for backups: it alone sees them as its unit does."""

from __future__ import annotations

from collections.abc import Iterator

from blixard.cli.doctor.facts import Facts, Finding, Level
from blixard.model.sizes import format_bytes
from blixard.model.vm_backup import VmBackupStore

LOW_BYTES = 1 << 30


def backup_stores(facts: Facts) -> Iterator[Finding]:
    """One for each. VMs run without them, so none makes the command fail."""
    if facts.daemon.stores_problem:
        message = f"the daemon does not say how its stores are: {facts.daemon.stores_problem}"
        yield Finding(
            check="backups", level=Level.WARN, message=message, remedy="blixard vm backup stores"
        )
    for one in facts.daemon.stores:
        room = f"store {one.name} ({one.path}) has {format_bytes(one.free_bytes)} free"
        if one.problem:
            yield Finding(check="backups", level=Level.WARN, message=one.problem)
        elif one.free_bytes < LOW_BYTES:
            remedy = "delete backups, or give it more room"
            yield Finding(check="backups", level=Level.WARN, message=room, remedy=remedy)
        elif not (one.damaged_backups or one.damaged_packs):
            yield Finding(check="backups", level=Level.OK, message=room)
        yield from _damage(one)


def _damage(store: VmBackupStore) -> Iterator[Finding]:
    if store.damaged_backups:
        message = f"store {store.name} has damaged backups: {store.damaged_backups}"
        remedy = (
            f"blixard vm backup list --store {store.name} names them; back their VMs up with "
            "--full, and delete the backups that stay damaged"
        )
        yield Finding(check="backups", level=Level.WARN, message=message, remedy=remedy)
    elif store.damaged_packs:
        message = f"store {store.name} has damaged pack files: {store.damaged_packs}"
        remedy = f"check its disks; blixard vm backup prune --store {store.name}"
        yield Finding(check="backups", level=Level.WARN, message=message, remedy=remedy)
