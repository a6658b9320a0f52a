"""The rule that accepts empty storage in place of a pool's drive or export.

The rule touches no file. The nodes attach to the pool again, and withdraw the loss of each disk
that they find after all.
"""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.pool import PoolRecord
from blixard.model.replicated import commands as c
from blixard.model.replicated.disk_damage import MISSING, DiskDamageRecord
from blixard.model.replicated.pools import AcceptEmptyPool
from blixard.model.replicated.records import VmRecord
from blixard.model.volume import VolumeState
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.outcome import Refused
from blixard.state.pools.disks import StoredDisk, disks_in, problem_on, unavailable_message
from blixard.state.pools.records import with_reports_of
from blixard.state.pools.replicas import without_lost_replicas
from blixard.state.replay_levels import RELEASE_0_20_LEVEL
from blixard.state.tables import vms as vm_table
from blixard.state.vm import rollbacks
from blixard.state.vm.lost_disks import has_had_root_disk


def empty_nodes(state: ClusterState, pool: PoolRecord) -> list[str]:
    """Return the reachable nodes whose empty storage can be accepted.

    While any node can use a shared pool, the other nodes have only mounted the wrong export.
    """
    nodes = [node for node in pool.reports if not unreachable_reason(state, node)]
    if pool.spec.shared and not all(problem_on(pool, node) for node in nodes):
        return []
    return [node for node in nodes if pool.reports[node].is_empty]


def accept_command(pool: PoolRecord, node: str) -> str:
    """Return the command line that accepts the empty storage which a node has found."""
    command = f"blixard pool accept-empty {pool.spec.name}"
    return command if pool.spec.shared else f"{command} --node {node}"


def affected_disks(state: ClusterState, pool: PoolRecord, node: str) -> list[StoredDisk]:
    """Return the disks of VMs and the volumes that the replaced storage has held."""
    disks = (
        disk
        for disk in disks_in(state, pool.spec.name)
        if disk.location.pool == pool.spec.name and not (disk.of_deleted_vm or disk.deleting)
        if pool.spec.shared or disk.node == node
    )
    return sorted(disks, key=lambda disk: (disk.name, disk.ref.uuid))


def accept(
    state: ClusterState, command: c.Command, body: AcceptEmptyPool
) -> tuple[ClusterState, str]:
    """Forget the tokens in the former storage, and record its disks and replicas as lost."""
    pool = state.pools.get(body.name)
    if pool is None or pool.id != body.id:
        raise Refused(Code.CONFLICT, f"pool {body.name} was changed concurrently")
    if reason := _blocker(state, pool, body.node):
        raise Refused(Code.FAILED_PRECONDITION, reason, field="name")

    def is_kept(node: str) -> bool:
        return not pool.spec.shared and node != body.node

    for disk in affected_disks(state, pool, body.node):
        state = _with_loss(state, disk)
    state = without_lost_replicas(state, pool, is_kept, "name")
    if command.level >= RELEASE_0_20_LEVEL:
        state = _with_old_disks_in_doubt(state, body.name, is_kept)
    pools = state.pools.insert(body.name, with_reports_of(pool, is_kept))
    return replace(state, pools=pools), body.name


def audit_fields(
    before: ClusterState, command: c.Command, body: AcceptEmptyPool
) -> tuple[str, ...]:
    """Return the audit fields: the node, and the number of disks that were given up."""
    pool = before.pools.get(body.name)
    lost = len(affected_disks(before, pool, body.node)) if pool else 0
    return ("accepted_empty", *([f"node={body.node}"] if body.node else []), f"lost_disks={lost}")


def _with_old_disks_in_doubt(
    state: ClusterState, pool: str, is_kept: Callable[[str], bool]
) -> ClusterState:
    """The records stay, because the former storage may return with their files."""
    old_disks = state.old_disks
    for disk in state.old_disks.values():
        if disk.origin and pool in disk.origin.pools.values() and not is_kept(disk.node):
            origin = replace(disk.origin, storage_replaced=True)
            old_disks = old_disks.insert(disk.id, replace(disk, origin=origin))
    return replace(state, old_disks=old_disks)


def _blocker(state: ClusterState, pool: PoolRecord, node: str) -> str:
    name, empty = pool.spec.name, empty_nodes(state, pool)
    if node in empty or (pool.spec.shared and empty):
        return ""
    if not pool.spec.shared:
        problem = problem_on(pool, node) or "the pool has its files"
        return unreachable_reason(state, node) or unavailable_message(name, node, problem)
    reachable = (other for other in pool.reports if not unreachable_reason(state, other))
    if user := next((other for other in reachable if not problem_on(pool, other)), ""):
        return f"node {user} can use pool {name}: mount the same export on the other nodes"
    return f"no node has found pool {name} mounted and empty: see 'blixard pool show {name}'"


def _with_loss(state: ClusterState, disk: StoredDisk) -> ClusterState:
    vm: VmRecord | None
    if name := disk.ref.volume:
        volume, vm = state.volumes[name], state.vm_by_volume(name)
        if not volume.made:
            return state
        message = f"the storage of pool {disk.location.pool} was replaced"
        report = replace(volume.report, state=VolumeState.FAILED, message=message, lost=True)
        volume = replace(volume, report=report, revision=volume.revision + 1)
        state = replace(state, volumes=state.volumes.insert(name, volume))
    else:
        vm = state.vms[disk.ref.uuid]
    if vm is None or not (name or has_had_root_disk(vm)):
        return state
    others = (damage for damage in vm.disk_damage or () if damage.volume != name)
    damage = sorted((*others, DiskDamageRecord(name, MISSING)), key=lambda each: each.volume)
    # The disk stays marked, so that it is compared with its copies if the former storage returns.
    unmarked = [disk.ref.uuid] if state.level < RELEASE_0_20_LEVEL else []
    vm = rollbacks.without_disks(vm, unmarked, [name])
    return vm_table.put(state, replace(vm, disk_damage=tuple(damage), revision=vm.revision + 1))
