"""Steps in which VMs and names change their tenant, and in which tenants reach for other data."""

from __future__ import annotations

from functools import partial

from blixard.model.ha import HaMode
from blixard.model.vm import Power, VmSpec
from tests.system.lab.sequences.model import SHARED_POOL
from tests.system.sim.cluster.actor import Actor, require, step
from tests.system.sim.cluster.steps.backups import DRILL_SECONDS, stored_backups
from tests.system.sim.cluster.steps.vms import has_room
from tests.system.sim.cluster.world import TENANTS


@step(1, "UpdateVm", essential=True)
def transfer(actor: Actor) -> None:
    vm = actor.vm()
    tenant, source = actor.pick({*TENANTS} - {vm.owner}), vm.owner * actor.chance(0.3)
    actor.admin.update_vm(VmSpec(name=vm.name), new_tenant=tenant, backups_from=source)


@step(0.2, "UpdateVm")
def transfer_backups(actor: Actor) -> None:
    vm = actor.vm()
    actor.admin.update_vm(VmSpec(name=vm.name), backups_from=actor.pick({*TENANTS} - {vm.owner}))


@step(1, "RenameVm", essential=True)
def reuse_name(actor: Actor) -> None:
    """Give a VM a name that another tenant has had, preferably a name with backups."""
    vm, owners = actor.vm(), actor.world.ownership.name_owners
    free = {name for name in owners if owners[name] != vm.owner and not actor.state.vm(name)}
    backed_up = free & {backup.name for backup in stored_backups(actor)}
    actor.tenant(vm.owner).rename_vm(vm.name, actor.pick(backed_up or free))


@step(1, "RestoreVm", "RestoreVmDisk", essential=True)
def restore_by_name(actor: Actor) -> None:
    """A tenant, or an administrator on its behalf, asks for a name that any tenant may have had."""
    name, tenant = actor.pick(backup.name for backup in stored_backups(actor)), actor.pick(TENANTS)
    client = actor.admin if actor.chance(0.5) else actor.tenant(tenant)
    if has_room(actor):
        client.restore_vm(name, new_name=actor.new_name("v"), tenant=tenant)
        return
    transfers = actor.state.backup_transfers
    chosen = client.restore_vm_disk(name, actor.new_name("d"), tenant=tenant, dry_run=True).backup
    if actor.state.backup_transfers == transfers:
        actor.world.ownership.check_backup(tenant, chosen)


@step(0.7, "DrillVmBackup", "DeleteVmBackups")
def use_foreign_backup(actor: Actor) -> None:
    """A tenant names a backup of another's VM, which is allowed if the backup has stayed behind."""
    vm = actor.vm(partial(stored_backups, actor))
    backup = actor.random.choice(stored_backups(actor, vm))
    client = actor.tenant(actor.pick({*TENANTS} - {vm.owner}))
    if actor.chance(0.5):
        client.delete_vm_backups([backup.id], data_lost=True)
    else:
        client.drill_vm_backup(backup.name, backup=backup.id, timeout_seconds=DRILL_SECONDS)


@step(1, "UpdateVm")
def change_start_order(actor: Actor) -> None:
    vm, is_first = actor.vm(), actor.chance(0.5)
    fields = {"autostart_order": int(not is_first), "autostart_delay_seconds": 10 * is_first}
    actor.tenant(vm.owner).update_vm(VmSpec(name=vm.name, **fields), update_mask=list(fields))


@step(0.5, "CreateVm")
def create_after_foreign_delay(actor: Actor) -> None:
    """Put a VM on the host of another tenant's VM that has a lower order and a start delay."""
    require(has_room(actor))
    first = actor.vm(lambda vm: vm.is_armed)
    actor.tenant(first.owner).update_vm(VmSpec(name=first.name, autostart_delay_seconds=10))
    spec = VmSpec(
        name=actor.new_name("v"),
        image="tiny:1",
        memory_mib=64,
        pool=SHARED_POOL,
        ha=HaMode.RESTART,
        autostart_order=2,
        disk_mib=1,
    )
    client = actor.tenant(actor.pick({*TENANTS} - {first.owner}))
    client.create_vm(spec, power=Power.RUNNING, on_node=first.node)
