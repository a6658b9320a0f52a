"""Rules for the record of the Ceph clients that a failover must put on Ceph's blocklist.

Ceph forgets a silent client after 30 s, but accepts the client's writes when it wakes up. The new
node of a VM therefore cannot ask Ceph which clients to fence, and reads them from the VM's record:

1. Before a step that can open an image for writing, the VM's node invalidates the record.
2. After the step, the node lists the images' clients, and records them.
3. An expired lease fails the VM over only while the record is complete.

The order of the log decides a race. If the failover is first, the invalidation is refused and the
step does not run. If the invalidation is first, the failover is refused.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.ceph_clients import (
    CephClients,
    InvalidateCephClients,
    RecordCephClients,
)
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.pools.disks import StoredDisk, disks_of
from blixard.state.tables import vms as vm_table

RuleResult = tuple[ClusterState, str]


def blocklisted_disks(state: ClusterState, vm: VmRecord) -> list[StoredDisk]:
    """Return the VM's disks whose pools fence through a blocklist."""
    return [
        disk
        for disk in (disks_of(state, vm) if state.pools else ())
        if (pool := state.pools.get(disk.location.pool)) and pool.spec.capabilities.blocklist
    ]


def disk_turns(disks: list[StoredDisk]) -> dict[str, int]:
    """Return the value of `CephClients.disks`, which every move of a disk changes."""
    return {
        disk.ref.uuid: disk.location.turn for disk in sorted(disks, key=lambda disk: disk.ref.uuid)
    }


def is_complete(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether the VM's record lists every Ceph client through which its node can write."""
    if not (disks := blocklisted_disks(state, vm)):
        return True
    clients = vm.ceph_clients
    if clients is UNSET or clients.epoch != vm.permit_epoch:
        return False
    return clients.disks == disk_turns(disks)


def failover_blocker(state: ClusterState, vm: VmRecord) -> str:
    """Return why Ceph could not fence the guest after an expiry of its node's lease, or ''."""
    if is_complete(state, vm):
        return ""
    return (
        f"node {vm.node} has not recorded the guest's Ceph clients yet: that takes a few seconds, "
        "unless a disk is being moved or another program has a disk open"
    )


def invalidate(state: ClusterState, command: c.Command, body: InvalidateCephClients) -> RuleResult:
    """Mark the record as incomplete. It keeps its addresses, which may still have to be fenced."""
    vm = _require_own(state, command, body.uuid, body.epoch)
    old = vm.ceph_clients or CephClients(epoch=body.epoch)
    clients = replace(old, turn=old.turn + 1, disks=None)
    return vm_table.put(state, replace(vm, ceph_clients=clients)), vm.uuid


def record(state: ClusterState, command: c.Command, body: RecordCephClients) -> RuleResult:
    """Store a listing, unless the node has invalidated the record again since the listing began."""
    vm = _require_own(state, command, body.uuid, body.clients.epoch)
    if vm.ceph_clients is UNSET or vm.ceph_clients.turn != body.clients.turn:
        raise Refused(Code.CONFLICT, f"the Ceph clients of VM {vm.name} have changed")
    return vm_table.put(state, replace(vm, ceph_clients=body.clients)), vm.uuid


def after_migration(state: ClusterState, uuid: str, source_epoch: int) -> ClusterState:
    """Drop the clients of a migration's source, which has confirmed that its guest has ended."""
    vm = state.vms[uuid]
    if vm.ceph_clients is UNSET or vm.ceph_clients.epoch != source_epoch:
        return state
    return vm_table.put(state, replace(vm, ceph_clients=UNSET))


def after_disaster_recovery(state: ClusterState) -> ClusterState:
    """Invalidate all records, because a guest may have started again since the state was saved."""
    for vm in sorted((vm for vm in state.vms.values() if vm.ceph_clients), key=lambda vm: vm.uuid):
        assert vm.ceph_clients is not UNSET
        state = vm_table.put(state, replace(vm, ceph_clients=replace(vm.ceph_clients, disks=None)))
    return state


def _require_own(state: ClusterState, command: c.Command, uuid: str, epoch: int) -> VmRecord:
    vm = state.vms.get(uuid)
    if vm is None or (vm.node, vm.permit_epoch) != (command.proposer, epoch):
        raise Refused(Code.CONFLICT, f"node {command.proposer} no longer has the VM {uuid}")
    return vm
