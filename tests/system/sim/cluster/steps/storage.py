"""Steps in which a node's part of the local pool goes back in time, or gets an empty drive."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmState, WaitCondition
from blixard.reconcile.pools.paths import DiskPaths
from blixard.state.activities.vm_activities import activities
from blixard.state.pools.disks import disks_in, disks_of
from blixard.state.vm.disk_damage import known_damage
from blixard.state.vm.rollbacks import marked_disks
from tests.support.simulation import threads
from tests.system.lab.sequences.model import LOCAL_POOL
from tests.system.sim.cluster.actor import Actor, require, step
from tests.system.sim.cluster.checks.waiting import eventually
from tests.system.sim.cluster.steps.vms import REPLICATION_SECONDS, create


@step(0.3)
def roll_back_pool(actor: Actor) -> None:
    """Roll back the part of the pool that one VM uses, as with a dataset for each VM."""
    world = actor.world
    _require_calm(actor)
    vm = actor.vm(partial(_can_roll_back, actor))
    with actor.alone():
        layout, versions = _pool_layout(actor, vm.node), world.data.versions
        disks = [disk for disk in disks_of(actor.state, vm) if disk.location.pool == LOCAL_POOL]
        snapshot: dict[Path, bytes | None] = {}
        for disk in disks:
            uuid, is_volume = disk.ref.uuid, disk.ref.volume
            name = f"{'volume' if is_volume else 'vm'}-{uuid}"
            markers = layout.capture_marker(name), layout.former_capture_marker(name)
            for path in (layout.volume(uuid) if is_volume else layout.root_disk(uuid), *markers):
                snapshot[path] = path.read_bytes() if path.exists() else None
        older = {disk.ref.uuid: versions.allowed(disk.ref.uuid) for disk in disks}
        threads.sleep(1)
        world.data.write(world[vm.node], vm.uuid)
        backup = actor.admin.backup_vm(vm.name)
        _stop(actor, vm)
        now = actor.state.vms.get(vm.uuid)
        require(now and _is_at_rest(actor, now) and now.permit_epoch == vm.permit_epoch)
        require(set(disks) <= set(marked_disks(actor.state, now)) and not now.kept_snapshots)
        require(any(recent.id == backup.id for recent in now.recent_backups or ()))
        _require_calm(actor)
        for path, content in snapshot.items():
            path.unlink(missing_ok=True) if content is None else path.write_bytes(content)
        for key, allowed in older.items():  # A request in flight may still copy the older disks.
            versions.allow(key, allowed | versions.allowed(key))
        actor.did(f"the disks of {vm.name} are rolled back")
        eventually(world, "a rollback is not noticed", partial(_unnoticed, actor, now))
        world.count("rollback")
        with suppress(BlixardError):
            if now.has_copy and actor.chance(0.7):
                actor.admin.recover_vm(vm.name)
            elif actor.chance(0.5):
                actor.admin.restore_vm(vm.name, backup=backup.id, replace=True)
        eventually(world, "rolled-back disks cannot be kept", partial(_keep, actor, vm.uuid))


@step(0.1, "AcceptEmptyPool")
def replace_pool_drive(actor: Actor) -> None:
    """Empty a node's part of the local pool. Later steps bring the VMs back."""
    world = actor.world
    _require_calm(actor)
    if not any(disks_in(actor.state, LOCAL_POOL)):
        create(actor, pool=LOCAL_POOL)
        threads.sleep(REPLICATION_SECONDS)
    node = actor.pick(disk.node for disk in disks_in(actor.state, LOCAL_POOL))
    with actor.alone():
        for vm in _vms_in_pool(actor, node):
            require(not activities(actor.state, vm))
            _stop(actor, vm)
        _require_calm(actor)
        state = actor.state
        disks = [disk for disk in disks_in(state, LOCAL_POOL) if disk.node == node]
        require(all(_is_at_rest(actor, vm) for vm in _vms_in_pool(actor, node)))
        require(all(volume.settled and not volume.move for volume in state.volumes.values()))
        require(all(disk.location.pool == disk.requested_pool for disk in disks))
        require(all(old.node != node for old in state.old_disks.values()))
        require(all(found.ended for found in state.operations.values()))
        require(all(found.ended for found in state.backup_operations.values()))
        require(not any(vm.recovering for vm in state.vms.values()))
        shutil.rmtree(_pool_layout(actor, node).vms.parent)
        world.data.losses.destroyed.update(disk.ref.uuid for disk in disks)
        actor.did(f"{node} gets an empty drive")
        eventually(world, "an empty drive cannot be accepted", partial(_accept, actor, node))
        world.count("replaced drive")


def _require_calm(actor: Actor) -> None:
    world = actor.world
    require(not (world.faulty or world.storage.full or world.storage.hung or world.recovering))
    require(not actor.state.restore_pause)


def _pool_layout(actor: Actor, node: str) -> Layout:
    return DiskPaths(actor.state, node, Layout(actor.world[node].data_dir)).layout(LOCAL_POOL)


def _vms_in_pool(actor: Actor, node: str) -> list[VmRecord]:
    state = actor.state
    vms = sorted(state.vms_on(node), key=lambda vm: vm.name)
    return [vm for vm in vms if any(LOCAL_POOL in disk.pools for disk in disks_of(state, vm))]


def _can_roll_back(actor: Actor, vm: VmRecord) -> bool:
    is_idle = vm.state is VmState.RUNNING and not activities(actor.state, vm)
    is_plain = not (vm.kept_snapshots or known_damage(vm))
    return is_idle and is_plain and vm.location.pool == LOCAL_POOL


def _is_at_rest(actor: Actor, vm: VmRecord) -> bool:
    is_off = vm.settled and vm.uuid not in actor.world[vm.node].domains.active()
    return is_off and vm.state is VmState.STOPPED and not activities(actor.state, vm)


def _stop(actor: Actor, vm: VmRecord) -> None:
    actor.admin.stop_vm(vm.name, force=True)
    actor.admin.wait_vm(vm.name, [WaitCondition.STOPPED])


def _unnoticed(actor: Actor, before: VmRecord) -> Iterator[str]:
    """Listing the recovery points makes the node look at the disks."""
    vm = actor.state.vms.get(before.uuid)
    if vm is None or vm.deleting or vm.rollback:
        return
    if set(marked_disks(actor.state, vm)) >= set(marked_disks(actor.state, before)):
        if actor.world[vm.node].domains.is_executing(vm.uuid):
            actor.world.fail("a rollback is not noticed", f"{vm.name} runs on its older disks")
        if vm.captures == before.captures and vm.permit_epoch == before.permit_epoch:
            actor.admin.list_recovery_points(vm.name)
            yield vm.name


def _keep(actor: Actor, uuid: str) -> Iterator[str]:
    if (vm := actor.state.vms.get(uuid)) and vm.rollback and not vm.deleting:
        actor.admin.recover_vm(vm.name, keep_disks=True)
        yield vm.name


def _accept(actor: Actor, node: str) -> Iterator[str]:
    pool = actor.state.pools.get(LOCAL_POOL)
    if pool is None or node not in pool.reports:
        return
    if not actor.admin.accept_empty_pool(LOCAL_POOL, node=node).changed:
        yield f"{node} has not noticed the empty drive"
