"""The end of a run: all work finishes, all data is there, and deleting everything leaves nothing.

The functions block, and run in a simulated thread.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial

from blixard.client.blocking import Client
from blixard.hypervisor.contract.backend import DomainState
from blixard.hypervisor.disks.staging import Staging
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError
from blixard.model.replicated.records import VmRecord
from blixard.model.unused_data import UnusedKind
from blixard.model.vm import Power, VmSpec, VmState
from blixard.reconcile.pools.paths import DiskPaths
from blixard.state.activities.traits import pending_clones
from blixard.state.ha.host_failures import unstable_nodes
from tests.support.clusters.stray_data import listed_trash
from tests.support.simulation import threads
from tests.system.lab.sequences.model import SHARED_POOL
from tests.system.sim.cluster.checks.downtime import check_guests_return
from tests.system.sim.cluster.checks.losses import disk_keys
from tests.system.sim.cluster.checks.progress import Progress
from tests.system.sim.cluster.checks.waiting import PATIENCE_SECONDS, eventually
from tests.system.sim.cluster.world import STORE, World

_STALL_SECONDS = 200
_NOTICE_SECONDS = 60
"""The time in which the periodic probes of nodes, pools and disks notice a repair."""


def wait_for_steps(world: World, steps: Sequence[object]) -> None:
    """Wait until a list of running steps is empty."""
    began_at = world.elapsed

    def pending() -> Iterator[str]:
        if steps and world.elapsed - began_at > _STALL_SECONDS:
            _cancel_damaged_copies(world, world.client_of(world["node1"]))
        return map(str, steps)

    # A step that waits for a condition itself must fail first, because its message says more.
    eventually(world, "a step never ends", pending, 2 * PATIENCE_SECONDS)


def _cancel_damaged_copies(world: World, client: Client) -> None:
    """A live restore from a damaged backup, and all work behind it, waits for the operator."""
    for vm in world.state.vms.values():
        is_damaged = world.data.losses.restored_from.get(vm.uuid) in world.store_damage.backups
        if is_damaged and vm.live_copy and vm.live_copy.status.error and not vm.deleting:
            clones = pending_clones(world.state, vm)
            for name in (each.name for each in (vm, *clones) if each.spec.deletion_protection):
                client.update_vm(VmSpec(name=name), update_mask=["deletion_protection"])
            for clone in clones:
                client.delete_vm(clone.name, force=True)
            client.cancel_live_copy(vm.name, discard_writes=True)


def check_ending(world: World) -> None:
    """Check a cluster whose faults and steps have ended."""
    client, noticed_at = world.client_of(world["node1"]), world.elapsed + _NOTICE_SECONDS

    def check(rule: str, pending: Callable[[World, Client], Iterator[str]]) -> None:
        world.trace("checking for:", rule)
        eventually(world, rule, partial(pending, world, client))

    check_guests_return(world)
    check("an operation never ends", _operations)
    check("a VM never settles", _unsettled_vms)
    check("a VM cannot start", _stopped_vms)
    check("data is damaged", _damaged_data)
    intact = _intact_vms(world)
    for vm in world.state.vms.values():
        world.count("intact VM" if vm in intact else "VM with a destroyed disk")
    threads.sleep(max(noticed_at - world.elapsed, 0))
    Progress(world).check()
    check("something cannot be deleted", _records)
    check("something is left over", _files)


def _operations(world: World, client: Client) -> Iterator[str]:
    state = world.state
    _cancel_damaged_copies(world, client)
    for name in state.schedules:
        client.delete_backup_schedule(name)
    for vm in state.vms.values():
        if vm.spec.deletion_protection and not vm.deleting:
            with suppress(BlixardError):
                client.update_vm(VmSpec(name=vm.name), update_mask=["deletion_protection"])
            yield f"{vm.name} is protected"
        elif vm.live_copy:
            yield f"{vm.name} has the live copy {vm.live_copy.status}"
    for operation in (*state.operations.values(), *state.backup_operations.values()):
        if not operation.ended or getattr(operation, "leftovers", ()):
            yield f"{operation.kind} of {operation.name} is {operation.state}: {operation.message}"


def _intact_vms(world: World) -> list[VmRecord]:
    """Return the VMs, except those whose disks a fault or a request has destroyed."""
    world.data.notice_repairs()
    state, destroyed = world.state, world.data.losses.destroyed
    return [
        vm
        for vm in state.vms.values()
        if destroyed.isdisjoint([vm.clone_of, *disk_keys(state, vm).values()])
    ]


def _unsettled_vms(world: World, client: Client) -> Iterator[str]:
    for node in sorted({*world.state.cordons, *unstable_nodes(world.state)}):
        client.uncordon_node(node)
    for vm in _intact_vms(world):
        record = world[vm.node].domains.records.get(vm.uuid)
        is_running = record is not None and record.state is DomainState.RUNNING
        is_busy = vm.deleting or vm.moving or vm.drill or not vm.settled
        is_misreported = is_running != (vm.state is VmState.RUNNING)
        is_stuck = vm.state is VmState.PAUSED and vm.power is not Power.PAUSED
        is_off = vm.state is VmState.STOPPED and vm.power is Power.RUNNING
        if is_busy or is_misreported or is_stuck or is_off:
            actual = record and record.state
            yield f"{vm.name} must be {vm.power}, is {actual}, and reports {vm.report}"


def _stopped_vms(world: World, client: Client) -> Iterator[str]:
    """Start all guests, each of which then checks its disks."""
    for vm in _intact_vms(world):
        if world[vm.node].domains.is_executing(vm.uuid):
            world.data.write(world[vm.node], vm.uuid)
            continue
        if vm.spec.devices or vm.spec.dedicated_cpus:  # Another VM may have them.
            client.update_vm(VmSpec(name=vm.name), update_mask=["devices", "dedicated_cpus"])
        (client.resume_vm if vm.state is VmState.PAUSED else client.start_vm)(vm.name)
        yield f"{vm.name} is {vm.state}: {vm.report.message}"


def _damaged_data(world: World, client: Client) -> Iterator[str]:
    state = world.state
    for name, volume in state.volumes.items():
        if state.vm_by_volume(name) or volume.uuid in world.data.losses.destroyed:
            continue
        if volume.deleting or volume.move or not volume.settled:
            yield f"volume {name} is {volume.state}: {volume.report.message}"
            continue
        paths = DiskPaths(state, volume.node, Layout(world[volume.node].data_dir))
        world.data.verify(name, volume.uuid, paths.layout(volume.location.pool).volume(volume.uuid))
    for result in client.verify_vm_backups():
        if result.problem and result.backup.id not in world.store_damage.backups:
            yield result.problem


def _records(world: World, client: Client) -> Iterator[str]:
    client.set_vm_retention(0)
    for disk in client.unused_data(pool=SHARED_POOL).entries:
        if disk.kind is UnusedKind.ORPHAN and disk.uuid in world.data.losses.orphaned:
            client.delete_unused_data(disk.id, ignore_protection=True)
    state = world.state
    deletions = (
        *(partial(client.delete_vm, vm.name, force=True) for vm in state.vms.values()),
        *(
            partial(client.purge_deleted_vm, d.vm.name, uuid=d.vm.uuid)
            for d in state.deleted_vms.values()
        ),
        *(partial(client.delete_volume, name) for name in state.volumes),
        *(partial(client.delete_old_disk, key, data_lost=True) for key in state.old_disks),
    )
    for delete in deletions:
        try:
            delete()
            yield f"{delete.args[0]} still exists"
        except BlixardError as error:
            yield error.message


def _files(world: World, client: Client) -> Iterator[str]:
    # Only its own node can tell at once that a lease's holder has died.
    for node in world.hypervisors:
        backups = [backup.id for backup in client.vm_backups()]
        client.delete_vm_backups(backups, node=node, data_lost=True)
    for node, key in world.data.losses.kept_stagings:  # The manual leaves these to the operator.
        Staging(Layout(world[node].data_dir).vms, key).discard()
    for entry in (entry for node in world.hypervisors for entry in listed_trash(client, node)):
        is_replica = entry.origin.startswith("the replica")
        is_unknown = is_replica and entry.node in world.data.losses.reinstalled
        if entry.expires_at_ms or world.state.history_gaps or is_unknown:
            client.delete_unused_data(entry.id, node=entry.node, ignore_protection=True)
    for node in world.hypervisors:
        for unused in client.unused_data(node=node, pool="default").entries:
            if unused.kind is UnusedKind.ORPHAN and unused.uuid in world.data.losses.orphaned:
                client.delete_unused_data(unused.id, node=node, ignore_protection=True)
    layouts = (*(host.data_dir for host in world.hosts.values()), *world.root.glob("*/blixard-*"))
    for layout in map(Layout, layouts):
        for directory in (layout.vms, layout.volumes, layout.replicas):
            yield from map(str, directory.glob("*"))
    yield from map(str, (world.root / STORE).glob("packs/*/*"))
    for host in world.hosts.values():
        for record in host.domains.records.values():
            yield f"{record.domain.name} on {host.name}"
