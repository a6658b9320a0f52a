"""A node's side of fencing on RBD pools. See `blixard.state.pools.ceph_clients` for the protocol.

The caller of each function holds the VM's lock, so no step opens a client meanwhile.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Sequence

import structlog
from msgspec import UNSET

from blixard.hypervisor.contract.backend import Observation
from blixard.model.errors import BlixardError, Code
from blixard.model.ha import HaMode
from blixard.model.replicated.ceph_clients import (
    CephClients,
    InvalidateCephClients,
    RecordCephClients,
)
from blixard.model.replicated.commands import Body
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.ports import ReconcilePorts
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Effect
from blixard.state.cluster import ClusterState
from blixard.state.pools.ceph_clients import blocklisted_disks, disk_turns, is_complete
from blixard.state.pools.disks import StoredDisk

_log = structlog.get_logger(__name__)


def needs_listing(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether the VM's node should record the guest's clients now."""
    is_wanted = vm.spec.ha is HaMode.RESTART or vm.ceph_clients is not UNSET
    is_busy = vm.deleting or vm_activities.has_effect(vm, Effect.RELOCATES)
    return is_wanted and not is_busy and not is_complete(state, vm)


async def prepare_new_clients(ports: ReconcilePorts, uuid: str, *, is_guest_off: bool) -> None:
    """Call this before a step that can open an image for writing, with a current state.

    :raises BlixardError: CONFLICT if the VM has left this node; UNAVAILABLE if Ceph fails.
    """
    vm = ports.state().vms.get(uuid)
    if vm is None or vm.ceph_clients is UNSET or not blocklisted_disks(ports.state(), vm):
        return
    await _commit(ports, InvalidateCephClients(uuid=uuid, epoch=vm.permit_epoch))
    await _fence_recorded_clients(ports, vm, is_guest_off=is_guest_off)


async def fence_previous_node(ports: ReconcilePorts, vm: VmRecord) -> None:
    """Fence the clients of the node from which a VM has failed over. Safe to repeat.

    :raises BlixardError: UNAVAILABLE until Ceph has confirmed the fencing.
    """
    clients = vm.ceph_clients or CephClients(epoch=0)
    addresses = set(clients.addresses)
    if clients.disks is None:
        # An operator or the old node has confirmed that the guest has ended. Fence the clients that
        # Ceph still knows nevertheless, because their last writes may be under way.
        addresses.update(*await _client_ids(ports, blocklisted_disks(ports.state(), vm)))
    await _fence(ports, vm, addresses, with_lock_owners=True)


async def record_clients(ports: ReconcilePorts, vm: VmRecord, guest: Observation | None) -> None:
    """List the clients of a VM's guest, and record them.

    :param guest: None if the VM has no QEMU process.
    :raises BlixardError: UNAVAILABLE if the clients cannot be identified yet.
    """
    if vm.ceph_clients is UNSET or vm.ceph_clients.disks is not None:
        await _commit(ports, InvalidateCephClients(uuid=vm.uuid, epoch=vm.permit_epoch))
    await ports.read_index()
    current = ports.state().vms.get(vm.uuid)
    if current is None or current.revision != vm.revision or current.ceph_clients is UNSET:
        raise BlixardError(Code.CONFLICT, f"VM {vm.name} was changed concurrently")
    await _fence_recorded_clients(ports, current, is_guest_off=guest is None)
    disks = blocklisted_disks(ports.state(), current)
    in_use = [
        disk for disk in disks if guest is not None and disk.ref.volume in {"", *guest.volumes}
    ]
    addresses = set()
    for disk, watchers in zip(in_use, await _client_ids(ports, in_use), strict=True):
        # Without a watcher, QEMU has lost its connection. A second watcher may be a Ceph daemon or
        # an administrator's program, which a failover must not fence.
        if len(watchers) != 1:
            message = f"{disk.description} has {len(watchers)} clients, and should have only QEMU"
            raise BlixardError(Code.UNAVAILABLE, message)
        addresses |= watchers
    clients = CephClients(
        epoch=vm.permit_epoch,
        turn=current.ceph_clients.turn,
        addresses=tuple(sorted(addresses)),
        disks=disk_turns(disks),
    )
    await _commit(ports, RecordCephClients(uuid=vm.uuid, clients=clients))


async def _fence_recorded_clients(
    ports: ReconcilePorts, vm: VmRecord, *, is_guest_off: bool
) -> None:
    """Fence the recorded clients that do not belong to a guest that runs on this node."""
    clients = vm.ceph_clients
    if clients is UNSET:
        return
    addresses = set(clients.addresses) - ports.pools.fenced_clients
    if not addresses:
        return
    if clients.epoch != vm.permit_epoch:
        await _fence(ports, vm, addresses)
    elif is_guest_off:
        # A QEMU that was killed has not closed its images. Ceph would let the next QEMU wait 30 s.
        disks = blocklisted_disks(ports.state(), vm)
        stale = addresses & set[str]().union(*await _client_ids(ports, disks))
        if stale:
            await _fence(ports, vm, stale, has_exited=True)


async def _fence(
    ports: ReconcilePorts,
    vm: VmRecord,
    addresses: set[str],
    *,
    has_exited: bool = False,
    with_lock_owners: bool = False,
) -> None:
    """Fence clients in the storage of each of the VM's disks."""
    pools, state, paths_by_driver = ports.pools, ports.state(), defaultdict(list)
    for disk in blocklisted_disks(state, vm):
        driver = pools.drivers.of_network_pool(state.pools[disk.location.pool].spec)
        paths_by_driver[driver].append(str(pools.paths.disk(disk)))
    for driver, paths in paths_by_driver.items():
        if fenced := await driver.fence(
            paths, addresses, has_exited=has_exited, with_lock_owners=with_lock_owners
        ):
            pools.fenced_clients.update(fenced)
            _log.warning("fenced Ceph clients", vm=vm.name, clients=sorted(fenced))


async def _client_ids(ports: ReconcilePorts, disks: Sequence[StoredDisk]) -> list[set[str]]:
    found = await asyncio.gather(*map(ports.pools.clients, disks))
    return [{client.id for client in clients} for clients in found]


async def _commit(ports: ReconcilePorts, command: Body) -> None:
    outcome = await ports.propose(command)
    if outcome.code is not None:
        raise BlixardError(Code.CONFLICT, outcome.message)
