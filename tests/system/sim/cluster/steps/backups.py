"""Steps that take, restore, check and delete backups."""

from __future__ import annotations

from blixard.hypervisor.host import live_disks
from blixard.hypervisor.host.layout import Layout
from blixard.model.drill import DrillSchedule
from blixard.model.errors import BlixardError, Code
from blixard.model.recovery_point import PointKind
from blixard.model.replicated.records import VmRecord
from blixard.model.schedule import BackupScheduleSpec, Retention
from blixard.model.vm import Power, WaitCondition
from blixard.reconcile.pools.paths import DiskPaths
from blixard.state.liveness import unreachable_since
from tests.system.lab.sequences.model import POOLS
from tests.system.sim.cluster.actor import Actor, require, step
from tests.system.sim.cluster.checks.losses import Backup
from tests.system.sim.cluster.steps.vms import VOLUMES_MAX, has_room
from tests.system.sim.cluster.world import TENANTS

DRILL_SECONDS = 5
BACKUPS_MAX = 8
"""Each job on the store takes longer with every backup."""


def stored_backups(actor: Actor, vm: VmRecord | None = None) -> list[Backup]:
    """Return the backups that the store has, of one VM or of all VMs."""
    known = actor.world.data.losses.backups.values()
    return [b for b in known if (vm is None or b.uuid == vm.uuid) and b.manifest.exists()]


def _backup(actor: Actor, vm: VmRecord | None = None) -> Backup:
    require(backups := stored_backups(actor, vm))
    return actor.random.choice(backups)


@step(2, "BackupVm", essential=True)
def back_up(actor: Actor) -> None:
    vm = actor.vm()
    require(len(stored_backups(actor)) < BACKUPS_MAX or not stored_backups(actor, vm))
    actor.tenant(vm.owner).backup_vm(vm.name, full=actor.chance(0.1))


@step(2, "RestoreVm")
def restore(actor: Actor) -> None:
    require(has_room(actor))
    backup, pool, name = _backup(actor), actor.pick(("", *POOLS)), actor.new_name("v")
    live = actor.chance(0.4)
    actor.admin.restore_vm(backup.name, backup=backup.id, new_name=name, pool=pool, live=live)


def _restore_in_place(actor: Actor, *, live: bool) -> None:
    vm = actor.vm(lambda vm: not (vm.kept_snapshots or vm.live_copy) and stored_backups(actor, vm))
    require(not (live and vm.location.is_shared))
    backup, client = _backup(actor, vm), actor.tenant(vm.owner)
    client.stop_vm(vm.name, force=True)
    client.wait_vm(vm.name, [WaitCondition.STOPPED], timeout_seconds=5)
    keep = not live and actor.chance(0.2)
    client.restore_vm(vm.name, backup=backup.id, replace=True, live=live, keep_volumes=keep)


@step(1, "RestoreVm")
def restore_in_place(actor: Actor) -> None:
    _restore_in_place(actor, live=False)


@step(2, "RestoreVm")
def live_restore_in_place(actor: Actor) -> None:
    _restore_in_place(actor, live=True)


@step(8, "RestoreVm")
def restore_from_lost_host(actor: Actor) -> None:
    vm = actor.vm(lambda vm: unreachable_since(actor.state, vm.node))
    require(not actor.world[vm.node].has_power)
    with actor.keeping_faults():
        actor.admin.restore_vm(
            vm.name,
            backup=_backup(actor, vm).id,
            replace=True,
            host_is_off=True,
            from_node=vm.node,
            live=actor.chance(0.1 if vm.has_copy else 0.8),
            power=Power.RUNNING,
        )


@step(0.8, "CancelLiveCopy")
def cancel_live_copy(actor: Actor) -> None:
    vm = actor.vm(lambda vm: vm.live_copy)
    actor.tenant(vm.owner).cancel_live_copy(vm.name, discard_writes=True)


@step(4, "CancelLiveCopy", essential=True)
def preview_cancellation(actor: Actor) -> None:
    """A dry run decides and applies in one state, so its conflict would recur in every attempt."""
    vm = actor.vm(lambda vm: vm.live_copy)
    try:
        actor.tenant(vm.owner).cancel_live_copy(vm.name, dry_run=True)
    except BlixardError as error:
        if error.code is Code.CONFLICT:
            actor.world.fail("a request can never succeed", f"CancelLiveCopy: {error}")


@step(0.4, "RestoreVmDisk")
def restore_disk(actor: Actor) -> None:
    require(len(actor.state.volumes) < VOLUMES_MAX)
    backup = _backup(actor)
    actor.admin.restore_vm_disk(backup.name, actor.new_name("d"), backup=backup.id)


@step(1.5, "DrillVmBackup")
def drill(actor: Actor) -> None:
    backup = _backup(actor)
    actor.admin.drill_vm_backup(backup.name, backup=backup.id, timeout_seconds=DRILL_SECONDS)


@step(0.4, "VerifyVmBackups")
def verify_backup(actor: Actor) -> None:
    backup = _backup(actor)
    for result in actor.admin.verify_vm_backups(backups=[backup.id]):
        is_damaged = backup.id in actor.world.store_damage.backups
        if result.problem and not is_damaged and backup.manifest.exists():
            actor.world.fail("a good backup counts as damaged", f"{backup.id}: {result.problem}")


@step(1, essential=True)
def list_recovery_points(actor: Actor) -> None:
    """Disks that still lack data of their source must not count as a usable copy."""
    vm = actor.vm()
    require(not actor.world.faulty and not vm.location.is_shared)
    host = actor.entry = actor.world[vm.node]
    disk = DiskPaths(actor.state, vm.node, Layout(host.data_dir)).disks(vm)[""]

    def is_incomplete() -> bool:
        return live_disks.has_overlay(disk) and not disk.exists()

    was_incomplete, points = is_incomplete(), actor.admin.list_recovery_points(vm.name).points
    actor.did(f"lists the recovery points of {vm.name}")
    is_usable = any(p.is_usable and (p.kind, p.node) == (PointKind.DISKS, vm.node) for p in points)
    current = actor.state.vms.get(vm.uuid)
    if is_usable and was_incomplete and is_incomplete() and current and current.live_copy:
        actor.world.fail("incomplete disks count as a copy", f"{vm.name} lacks {disk}")


@step(0.7, "DeleteVmBackups", essential=True)
def delete_backup(actor: Actor) -> None:
    actor.admin.delete_vm_backups([_backup(actor).id])


@step(0.5, "SetBackupSchedule", "PruneBackupSchedule", "DeleteBackupSchedule")
def change_schedule(actor: Actor) -> None:
    client = actor.tenant(name := actor.pick(TENANTS))
    if name in actor.state.schedules:
        actor.random.choice((client.prune_backup_schedule, client.delete_backup_schedule))(name)
        return
    drills = DrillSchedule(every_seconds=86_400, timeout_seconds=DRILL_SECONDS)
    more = {"drill": drills} if actor.chance(0.3) else {}
    client.set_backup_schedule(
        BackupScheduleSpec(
            name=name, all_vms=True, every_seconds=60, keep=Retention(last=2), **more
        )
    )
