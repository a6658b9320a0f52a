"""Checks that a tenant reads only the data that it has written, or that it was given."""

from __future__ import annotations

import json
from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING

from blixard.model.operation import OperationKind
from blixard.model.replicated import commands as c
from blixard.model.replicated.backup_commands import NoteVmBackups
from blixard.model.replicated.backup_operations import BeginBackupOperation
from blixard.model.vm_recovery import ReturnToOldDisk
from blixard.state.cluster import ClusterState
from tests.system.sim.cluster.checks.base import Check

if TYPE_CHECKING:
    from tests.system.sim.cluster.world import World


def tenant_of(principal: str) -> str:
    """Return the tenant of a caller, or '' for any other caller. A token has its tenant's name."""
    kind, _, name = principal.partition(" ")[0].partition(":")
    return name if kind == "token" else ""


class TenantData(Check):
    """Follows the owners of disks and backups. `name_owners` has each VM name's last tenant."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self.name_owners: dict[str, str] = {}
        self._disk_owners: dict[str, str] = {}
        self._backup_owners: dict[str, str] = {}
        self._readers: dict[int, set[str]] = {}

    def on_disk_write(self, key: str, version: int) -> None:
        if owner := self._disk_owners.get(key):
            self._readers[version] = {owner}

    def on_disk_read(self, key: str, version: int) -> None:
        owner, readers = self._disk_owners.get(key), self._readers.get(version)
        if owner and readers and owner not in readers:
            detail = f"disk {key} of {owner} has version {version} of {sorted(readers)}"
            self.world.fail("a tenant reads another's data", detail)

    def check_backup(self, tenant: str, backup_id: str) -> None:
        """Fail unless the tenant owns the backup that it has used."""
        if (owner := self._backup_owner(backup_id)) not in {"", tenant}:
            detail = f"{tenant} has used backup {backup_id} of {owner}"
            self.world.fail("a tenant uses another's backup", detail)

    def forget_transfer(self, uuid: str, former_tenant: str) -> None:
        """Apply the limit in docs/operations/disaster-recovery.md to the backups of a purged VM."""
        for backup in self.world.data.losses.backups.values():
            if backup.uuid == uuid:
                self._backup_owners[backup.id] = ""
                self._give(former_tenant, backup.versions)

    def on_command(self, command: c.Command, before: ClusterState, after: ClusterState) -> None:
        caller, backups = tenant_of(command.principal), self.world.data.losses.backups
        if after.vms is not before.vms or after.volumes is not before.volumes:
            self._follow_disks(after)
        match command.body:
            case BeginBackupOperation(operation) if operation.kind is not OperationKind.BACKUP_VM:
                if tenant := tenant_of(operation.principal) or caller:
                    self.check_backup(tenant, operation.backup)
            case NoteVmBackups(action=action, backups=ids) if caller and action != "taken":
                for backup_id in ids:
                    self.check_backup(caller, backup_id)
            case c.ImportVm(vm=vm) if vm.restoring and vm.uuid in before.vms and not caller:
                self._give(vm.owner, backups[vm.restoring.backup].versions)
            case ReturnToOldDisk(uuid=uuid, old_disk=old_disk) if not caller:
                self._give(after.vms[uuid].owner, self.world.data.losses.versions_in(old_disk))
            case c.ChangeVm(uuid=uuid, backup_transfer=transfer) if transfer:
                for backup in backups.values():
                    if backup.uuid == uuid and self._backup_owner(backup.id) == transfer.source:
                        self._backup_owners[backup.id] = transfer.target
                        self._give(transfer.target, backup.versions)

    def _follow_disks(self, state: ClusterState) -> None:
        """A transferred disk brings its past along, in snapshots and replicas."""
        disks = (*state.vms.values(), *state.volumes.values())
        for disk in disks:
            if self._disk_owners.get(disk.uuid, disk.owner) != disk.owner:
                self._give(disk.owner, self.world.data.versions.since(disk.uuid, 0))
        self._disk_owners = {disk.uuid: disk.owner for disk in disks}
        self.name_owners |= {vm.name: vm.owner for vm in state.vms.values() if not vm.drill}

    def _give(self, tenant: str, versions: Iterable[int]) -> None:
        for version in self._readers.keys() & versions:
            self._readers[version].add(tenant)

    def _backup_owner(self, backup_id: str) -> str:
        """Return '' for a backup that is gone. A wrong manifest shows when its data is read."""
        if backup_id not in self._backup_owners:
            with suppress(KeyError, FileNotFoundError):
                lines = self.world.data.losses.backups[backup_id].manifest.read_bytes().splitlines()
                self._backup_owners[backup_id] = json.loads(lines[1])["backup"]["tenant"]
        return self._backup_owners.get(backup_id, "")
