"""Steps that move VMs between nodes, and that maintain nodes."""

from __future__ import annotations

from blixard.model.operation import Unmovable
from blixard.model.requests import Returning
from blixard.model.vm import WaitCondition
from blixard.state.liveness import unreachable_since
from blixard.state.migration.drain import active_batch
from tests.system.sim.cluster.actor import Actor, require, step


@step(2.5, "MigrateVm")
def migrate(actor: Actor) -> None:
    vm = actor.vm(lambda vm: not vm.moving)
    target = actor.pick({"", *actor.world.hosts} - {vm.node})
    actor.admin.migrate_vm(vm.name, target, offline=actor.chance(0.15))


@step(1, "CancelOperation")
def cancel_operation(actor: Actor) -> None:
    operations = (*actor.state.operations.values(), *actor.state.backup_operations.values())
    chosen = actor.pick((found for found in operations if not found.ended), lambda o: o.name)
    actor.admin.cancel_operation(chosen.id)


@step(10, "ResolveOperation")
def resolve_migration(actor: Actor) -> None:
    arrived = (o for o in actor.state.operations.values() if o.arrived and not o.ended)
    migration = actor.pick(arrived, lambda found: found.name)
    require(not actor.world[migration.source].has_power)
    with actor.keeping_faults():
        actor.admin.resolve_operation(migration.id, host_is_off=True)


@step(12, "RecoverVm")
def fail_over(actor: Actor) -> None:
    vm = actor.vm(lambda vm: unreachable_since(actor.state, vm.node) or vm.disk_damage)
    require(vm.has_copy or vm.location.is_shared)
    is_off = not actor.world[vm.node].has_power
    require(is_off or vm.disk_damage or actor.chance(0.05))
    with actor.keeping_faults():
        actor.admin.recover_vm(vm.name, from_node=vm.node, host_is_off=is_off, force=True)


@step(1.5, "RecoverVm")
def return_to_old_disk(actor: Actor) -> None:
    old = actor.pick((o for o in actor.state.old_disks.values() if o.paths), lambda o: o.name)
    vm = actor.vm(lambda vm: vm.uuid == old.vm)
    is_off = not actor.world[vm.node].has_power
    with actor.keeping_faults():
        if not is_off and actor.chance(0.7):
            actor.admin.stop_vm(vm.name, force=True)
            actor.admin.wait_vm(vm.name, [WaitCondition.STOPPED], timeout_seconds=5)
        actor.admin.recover_vm(
            vm.name, old_disk=old.id, from_node=vm.node, host_is_off=is_off, tenant=vm.owner
        )


@step(0.4, "DeleteOldDisk")
def delete_old_disk(actor: Actor) -> None:
    actor.admin.delete_old_disk(actor.pick(actor.state.old_disks.values(), lambda o: o.name).id)


@step(0.5, "DrainNode")
def drain(actor: Actor) -> None:
    actor.admin.drain_node(
        actor.vm().node,
        unmovable=actor.pick(Unmovable),
        at_once=actor.pick((1, 4)),
        deadline_seconds=actor.pick((0, 5, 60)),
        all_vms=actor.chance(0.5),
    )


@step(0.3, "CordonNode")
def cordon(actor: Actor) -> None:
    actor.admin.cordon_node(actor.host().name)


@step(3, "UncordonNode", "ReturnVms", essential=True)
def uncordon(actor: Actor) -> None:
    node = actor.pick(actor.state.cordons)
    require(not active_batch(actor.state) or actor.chance(0.15))  # Let most drains complete.
    if actor.chance(0.7):
        actor.admin.uncordon_node(node)
    else:
        actor.admin.return_vms(node, which=actor.pick(Returning), uncordon=True)


@step(0.3, "BalanceCluster")
def balance(actor: Actor) -> None:
    actor.admin.balance_cluster()


@step(0.3, "TransferLeadership")
def transfer_leadership(actor: Actor) -> None:
    actor.admin.transfer_leadership(actor.host().name)


@step(0.05, "ResyncState")
def resync_state(actor: Actor) -> None:
    host = actor.host()
    actor.admin.resync_state(host.name, actor.host(lambda other: other is not host).name)


@step(0.5, "SetHaArmed", "EndFailoverWait")
def control_ha(actor: Actor) -> None:
    if actor.state.ha_disarmed or actor.chance(0.2):
        actor.admin.set_ha_armed(actor.state.ha_disarmed)
    else:
        actor.admin.end_failover_wait()


@step(0.1, "SetHaArmed")
def arm_ha(actor: Actor) -> None:
    require(actor.state.ha_disarmed)
    actor.admin.set_ha_armed(True)


@step(0.5, "AcquireMaintenanceLock", "RenewMaintenanceLock", "ReleaseMaintenanceLock")
def use_maintenance_lock(actor: Actor) -> None:
    admin = actor.admin
    if actor.state.maintenance_lock is None:
        admin.acquire_maintenance_lock("playbook", nodes=[actor.host().name])
    else:
        calls = (admin.renew_maintenance_lock, admin.release_maintenance_lock)
        actor.random.choice(calls)("playbook")
