"""Steps on VMs and volumes. Each uses the token of the owner, unless it needs an administrator."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.ha import HaMode, OnCrash
from blixard.model.standby import Protect
from blixard.model.vm import DesiredState, DiskSpec, NicSpec, Power, VmSpec
from tests.system.lab.sequences.model import LOCAL_POOL, POOLS, SHARED_POOL
from tests.system.sim.cluster.actor import Actor, require, step
from tests.system.sim.cluster.world import ADDRESSES, DEVICE_CLASS, NETWORK, TENANTS

VMS_MAX, VOLUMES_MAX = 5, 6
REPLICATION_SECONDS = 30


def has_room(actor: Actor) -> bool:
    """Return whether a step may add a VM. With few VMs, the steps meet each other more often."""
    return sum(not vm.deleting for vm in actor.state.vms.values()) < VMS_MAX


@step(8, "CreateVm", essential=True)
def create(actor: Actor, *, needs_ha: bool = False, pool: str = "") -> None:
    require(len(actor.state.vms) < VMS_MAX - 1)
    pool = pool or actor.random.choice(("", "", "", LOCAL_POOL, SHARED_POOL))
    copies = 0 if pool == SHARED_POOL else actor.random.choice((int(needs_ha), 1, 1))
    has_ha = (copies or pool == SHARED_POOL) and (needs_ha or actor.chance(0.5))
    spec = VmSpec(
        name=actor.new_name("v"),
        image="tiny:1",
        memory_mib=64,
        disk_mib=1,
        pool=pool,
        disks=(DiskSpec(volume=actor.new_name("d"), size_mib=1),) * actor.chance(0.3),
        protect=Protect(copies=copies, every_seconds=REPLICATION_SECONDS).complete(),
        on_crash=actor.pick(OnCrash),
        **({"ha": HaMode.RESTART} if has_ha else {}),
    )
    actor.tenant(actor.pick(TENANTS)).create_vm(spec, power=Power.RUNNING, given=["on_crash"])


@step(1, "CreateVm")
def create_with_ha(actor: Actor) -> None:
    create(actor, needs_ha=True)


@step(25, essential=True)
def write(actor: Actor) -> None:
    vm = actor.vm(lambda vm: actor.world[vm.node].domains.is_executing(vm.uuid))
    actor.did(f"{vm.name} writes")
    actor.world.data.write(actor.world[vm.node], vm.uuid)


@step(1, "DeleteVm", essential=True)
def delete(actor: Actor) -> None:
    require(len(actor.state.vms) >= VMS_MAX - 1)
    vm = actor.vm()
    actor.tenant(vm.owner).delete_vm(vm.name, force=actor.chance(0.7))


@step(1, "UndeleteVm", "PurgeDeletedVm")
def undelete_or_purge(actor: Actor) -> None:
    vm = actor.pick((deleted.vm for deleted in actor.state.deleted_vms.values()), lambda v: v.name)
    client = actor.tenant(vm.owner)
    (client.undelete_vm if has_room(actor) else client.purge_deleted_vm)(vm.name, uuid=vm.uuid)


@step(1.5, "RestartVm", "ResetVm")
def restart(actor: Actor) -> None:
    vm = actor.vm(lambda vm: vm.power is Power.RUNNING)
    client = actor.tenant(vm.owner)
    actor.random.choice((client.restart_vm, client.reset_vm))(vm.name)


@step(1, "ApplyVm")
def apply(actor: Actor) -> None:
    vm = actor.vm()
    spec = VmSpec(name=vm.name, memory_mib=actor.pick((64, 96)))
    state = actor.pick((DesiredState.PRESENT, DesiredState.STARTED, DesiredState.STOPPED))
    actor.tenant(vm.owner).apply_vm(spec, state=state, update_mask=["memory_mib"])


@step(0.5, "RenameVm")
def rename(actor: Actor) -> None:
    vm = actor.vm()
    actor.tenant(vm.owner).rename_vm(vm.name, actor.new_name("v"))


def _update(actor: Actor, **fields: object) -> None:
    vm = actor.vm()
    actor.tenant(vm.owner).update_vm(VmSpec(name=vm.name, **fields), update_mask=list(fields))


@step(6, "UpdateVm")
def change_address(actor: Actor) -> None:
    used = {nic.address for vm in actor.state.vms.values() for nic in vm.spec.nics}
    free = [address for address in ADDRESSES if address not in used]
    _update(actor, nics=(NicSpec(network=NETWORK, address=actor.pick(free)),) if free else ())


@step(0.7, "UpdateVm")
def change_devices(actor: Actor) -> None:
    _update(actor, devices=(DEVICE_CLASS,) * actor.chance(0.3))


@step(1, "UpdateVm")
def change_cpu_share(actor: Actor) -> None:
    _update(actor, cpu_weight=actor.pick((0, 50, 400)), cpu_limit=actor.pick((0.0, 0.5)))


@step(3, "UpdateVm")
def change_disk_options(actor: Actor) -> None:
    vm = actor.vm(lambda vm: vm.spec.disks)
    disks = (
        replace(
            disk,
            backup=actor.chance(0.4),
            replicate=actor.chance(0.4),
            limit_iops=actor.pick((0, 100)),
            pool=actor.pick(POOLS) if actor.chance(0.2) else "",
        )
        for disk in vm.spec.disks
    )
    spec = VmSpec(name=vm.name, disks=tuple(disks))
    actor.tenant(vm.owner).update_vm(spec, update_mask=["disks"])


@step(0.7, "UpdateVm")
def change_dedicated_cpus(actor: Actor) -> None:
    _update(actor, dedicated_cpus=actor.chance(0.4))


@step(1, "UpdateVm")
def change_protection(actor: Actor) -> None:
    _update(actor, deletion_protection=actor.chance(0.15))


@step(1, "UpdateVm")
def replicate(actor: Actor) -> None:
    protect = Protect(copies=actor.random.choice((0, 1, 1, 2)), every_seconds=REPLICATION_SECONDS)
    _update(actor, protect=protect.complete())


@step(1, "UpdateVm")
def change_ha(actor: Actor) -> None:
    _update(actor, ha=actor.pick(HaMode))


@step(1, "CreateVmSnapshot")
def take_snapshot(actor: Actor) -> None:
    vm = actor.vm(lambda vm: len(vm.kept_snapshots) < 2)
    client = actor.tenant(vm.owner)
    client.create_snapshot(vm.name, actor.new_name("s"), disk_only=actor.chance(0.5))


@step(3, "RecreateVmDisk")
def recreate_disk(actor: Actor) -> None:
    vm = actor.vm(lambda vm: vm.disk_damage)
    volume = actor.pick(damage.volume for damage in vm.disk_damage)
    actor.tenant(vm.owner).recreate_vm_disk(vm.name, volume=volume)


@step(0.5, "CreateVolume")
def create_volume(actor: Actor) -> None:
    require(len(actor.state.volumes) < VOLUMES_MAX)
    actor.tenant(actor.pick(TENANTS)).create_volume(actor.new_name("d"), 1, pool=actor.pick(POOLS))


@step(1.5, "ApplyVolume")
def move_volume_to_node(actor: Actor) -> None:
    state = actor.state
    name = actor.pick(name for name in state.volumes if not state.vm_by_volume(name))
    actor.tenant(state.volumes[name].owner).apply_volume(name, node=actor.pick(state.nodes))


@step(2, "DeleteVolume", essential=True)
def delete_volume(actor: Actor) -> None:
    state, may_be_attached = actor.state, actor.chance(0.1)
    name = actor.pick(n for n in state.volumes if may_be_attached or not state.vm_by_volume(n))
    actor.tenant(state.volumes[name].owner).delete_volume(name)
