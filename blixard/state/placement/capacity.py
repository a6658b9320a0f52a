"""Capacity and overcommit rules for nodes.

A command's demand on a node is found by comparing the states before and after the command, so one
rule covers every command that uses capacity.

A scoped state is a view of the state that hides other tenants' resources.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code, Reason
from blixard.model.placement import NodeLoad, PlacementRules
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import NodeRecord, VmRecord
from blixard.model.replicated.resource_usage import Taken, taken_of_host
from blixard.model.volume import MIB
from blixard.state.cluster import ClusterState
from blixard.state.cpus.allocation import forfeited_vcpus
from blixard.state.devices.locked_memory import forfeited_mib, locked_mib
from blixard.state.ha import pool_reservation, reservation
from blixard.state.indexes import node_load
from blixard.state.outcome import Refused
from blixard.state.pools import disks as pools
from blixard.state.replay_levels import NODE_HEALTH_LEVEL, PLACEMENT_LEVEL
from blixard.state.scope import ScopedState

RuleResult = tuple[ClusterState, str]

_USAGE_TOTAL = re.compile(r"\b\d+ are (in use|taken)\b")
"""Matches the usage total in a capacity error.

Older Blixard versions wrote "taken" for "in use".
"""


def node_capacity(state: ClusterState, node: str) -> NodeLoad:
    """Return a node's usage and limits. Both are empty for a tenant-scoped state."""
    if isinstance(state, ScopedState):
        return NodeLoad()
    record, disk_space = state.nodes.get(node), state.rooms.get(node)
    limits = Taken(0, 0) if record is None else current_limits(state, record)
    load = state.loads.get(node, node_load.ZERO_LOAD)
    return NodeLoad(
        memory_mib=load.memory_mib,
        most_memory_mib=limits.memory_mib,
        vcpus=load.vcpus,
        most_vcpus=limits.vcpus,
        disk_mib=0 if disk_space is None else disk_space.disk_mib,
        free_disk_mib=0 if disk_space is None else disk_space.free_mib,
        reserved_memory_mib=load.reserved_mib,
    )


def unreserved_memory_mib(state: ClusterState, node: str) -> int:
    """Return the memory that a node has for a further guest, beside its reserve for failovers."""
    load = node_capacity(state, node)
    reserve_mib = reservation.reserved(state, node).memory_mib if state.leases else 0
    return max(load.most_memory_mib - load.memory_mib - reserve_mib, 0)


def capacity_blocker(
    state: ClusterState, node: str, vm: VmRecord, *, on: bool | None = None
) -> str:
    """Return why `node` lacks capacity for the VM, or '' if the VM fits.

    Capacity that the node already reserves for this VM counts as available.

    :param on: whether the guest will run on the node; None to derive this from the record.
    """
    reason, _ = next(_shortages(state, node, vm, on=on), ("", ""))
    return redact_usage(reason) if isinstance(state, ScopedState) else reason


def compute_blocker(state: ClusterState, node: str, vm: VmRecord) -> str:
    """Return why `node` lacks memory or CPUs for a VM whose files it already has, or ''.

    This is the check for a failover, so the capacity reserved for failovers counts as available.
    """
    reason, _ = next(_shortages(state, node, vm, on=None, is_failover=True), ("", ""))
    return redact_usage(reason) if isinstance(state, ScopedState) else reason


def redact_usage(reason: str) -> str:
    """Remove the usage totals from a reason, for callers who may not see other tenants' usage."""
    return _USAGE_TOTAL.sub("too much is in use", reason)


def check(before: ClusterState, after: ClusterState, body: c.Body) -> None:
    """Check that a command has not exceeded a node's capacity.

    A VM is created, imported or migrated only on a node where the scheduler found capacity. If the
    VM no longer fits, a concurrent command took that capacity, and a retry may find another node.

    :raises Refused: CONFLICT for a creation, import or migration, and RESOURCE_EXHAUSTED for any
        other command that exceeds a node's capacity.
    """
    placed = isinstance(body, (c.CreateVm, c.ImportVm, c.BeginMigration))
    has_devices = isinstance(body, c.ChangeVm) and bool(body.spec.devices)
    has_cores = isinstance(body, c.ChangeVm) and body.spec.dedicated_cpus
    if not (placed or has_devices or has_cores) and after.loads is before.loads:
        return
    code = Code.CONFLICT if placed else Code.RESOURCE_EXHAUSTED
    is_autostart = isinstance(body, c.ChangeVm) and body.again is True
    if before.placement_rules.enforced and not is_autostart:
        for reason, kind in _exceeded_limits(before, after, body):
            raise Refused(code, reason, field=_request_field(body, kind), reason=Reason.NODE_FULL)


def warnings(before: ClusterState, after: ClusterState, body: c.Body) -> tuple[str, ...]:
    """Return the capacity limits that a command exceeds, if the limits are not enforced."""
    if before.placement_rules.enforced or before.level < PLACEMENT_LEVEL:
        return ()
    return tuple(reason for reason, _ in _exceeded_limits(before, after, body))


def initial_rules(state: ClusterState) -> PlacementRules:
    """Return initial placement rules for a cluster that had none.

    The limits allow all existing VMs to run at once, and exceeding them only causes a warning.
    """
    rules = PlacementRules(enforced=False)
    sums: dict[str, Taken] = {}
    for vm in state.vms.values():
        size = taken_of_host(vm)
        migration = None if vm.moving is UNSET else state.operations.get(vm.moving)
        for name in {vm.node} if migration is None else {vm.node, migration.target}:
            vcpus, memory_mib = sums.get(name, (0, 0))
            sums[name] = Taken(vcpus + size.vcpus, memory_mib + size.memory_mib)
    nodes = [(state.nodes[name], sizes) for name, sizes in sums.items() if name in state.nodes]
    half_memory = (node.memory_mib // 2 for node, _ in nodes)
    rules = replace(rules, host_memory_mib=min([rules.host_memory_mib, *half_memory]))
    memory, cpus = [rules.memory_per_mille], [rules.cpus_per_mille]
    for node, sizes in nodes:
        if node.memory_mib:
            memory.append(_per_mille(sizes.memory_mib, node.memory_mib - rules.host_memory_mib))
        if node.cpus:
            cpus.append(_per_mille(sizes.vcpus, node.cpus))
    return replace(rules, memory_per_mille=max(memory), cpus_per_mille=max(cpus))


def _per_mille(part: int, total: int) -> int:
    """Return `part` in thousandths of `total`, rounded up."""
    return -(-part * 1000 // total)


def _exceeded_limits(
    before: ClusterState, after: ClusterState, body: c.Body
) -> Iterator[tuple[str, str]]:
    """Yield (reason, resource kind) for each limit that a command's added demand exceeds."""
    match body:
        case c.CreateVm() | c.ImportVm():
            uuid = body.vm.uuid
        case c.ChangeVm() | c.RevertVm():
            uuid = body.uuid
        case c.BeginMigration():
            uuid = body.operation.vm
        case _:
            return
    vm, old = after.vms.get(uuid), before.vms.get(uuid)
    if vm is None:
        return
    node = (
        body.operation.target if isinstance(body, c.BeginMigration) else vm.clone_target or vm.node
    )
    old_usage = _vm_resources_on(before, old, node)
    new_usage = _vm_resources_on(after, vm, node)
    grown = {
        "memory": new_usage.memory_mib > old_usage.memory_mib
        or (old is not None and locked_mib(after, vm) > locked_mib(before, old)),
        "vcpus": new_usage.vcpus > old_usage.vcpus
        or (old is not None and vm.spec.dedicated_cpus > old.spec.dedicated_cpus),
        "disk": old is None or node not in {old.node, old.clone_target},
    }
    # Use the operations from `after`, because a new migration's record has the size of its
    # transfer.
    with_operations = replace(before, operations=after.operations)
    for reason, kind in _shortages(with_operations, node, vm, on=None):
        if grown[kind]:
            yield reason, kind


def _request_field(body: c.Body, kind: str) -> str:
    """Return the request field to blame for the exceeded limit."""
    match body:
        case c.BeginMigration():
            return "target_node_id"
        case c.RevertVm():
            return "snapshot"
        case _:
            return {"memory": "spec.memory_mib", "vcpus": "spec.vcpus"}.get(kind, "spec.image")


def _vm_resources_on(state: ClusterState, vm: VmRecord | None, node: str) -> Taken:
    """Return the CPUs and memory that a VM uses on `node`, its current node or migration target."""
    if vm is None or not node_load.is_on(vm, state.operations):
        return Taken(0, 0)
    migration = None if vm.moving is UNSET else state.operations.get(vm.moving)
    on_node = node == (vm.clone_target or vm.node) or (
        migration is not None and node == migration.target
    )
    return taken_of_host(vm) if on_node else Taken(0, 0)


def _shortages(
    state: ClusterState, node: str, vm: VmRecord, *, on: bool | None, is_failover: bool = False
) -> Iterator[tuple[str, str]]:
    """Yield (reason, resource kind) for each resource that `node` lacks for the VM."""
    record = state.nodes.get(node)
    if record is None:
        yield f"there is no node {node}", "memory"
        return
    old = state.vms.get(vm.uuid)
    own = node_load.ZERO_LOAD
    if old is not None:
        own = node_load.loads_of_vm(old, state.operations).get(node, node_load.ZERO_LOAD)
    if node_load.is_on(vm, state.operations) if on is None else on:
        load = state.loads.get(node, node_load.ZERO_LOAD)
        # A node reserves capacity for the VMs that will migrate back to it after a drain. If this
        # VM is one of them, ignore those reservations, so that the capacity goes to the VM that
        # arrives first.
        if vm.home == node:
            load, own = _without_reservations(load), _without_reservations(own)
        limits, needs = current_limits(state, record, vm), taken_of_host(vm)
        spare = Taken(0, 0)
        if state.leases and not is_failover:
            spare = reservation.reserved(state, node, except_vm=vm.uuid)
        note = " (capacity in use includes the reserve for failovers)" if any(spare) else ""
        in_use = load.memory_mib - own.memory_mib + spare.memory_mib
        if in_use + needs.memory_mib > limits.memory_mib:
            yield (
                f"node {node} has a capacity of {limits.memory_mib} MiB: {in_use} are in use, VM "
                f"{vm.name} needs {needs.memory_mib}" + note,
                "memory",
            )
        in_use = load.vcpus - own.vcpus + spare.vcpus
        if record.cpus and in_use + needs.vcpus > limits.vcpus:
            yield (
                f"node {node} has a capacity of {limits.vcpus} virtual CPUs: {in_use} are in use, "
                "VM "
                f"{vm.name} needs {needs.vcpus}" + note,
                "vcpus",
            )
        if state.leases and state.pools and not is_failover:
            growth = Taken(needs.vcpus - own.vcpus, needs.memory_mib - own.memory_mib)
            yield from _pool_reserve_shortages(state, node, vm, growth)
    if not is_failover and (reason := disk_space_blocker(state, node, vm)):
        yield reason, "disk"


def free_capacity(state: ClusterState) -> dict[str, Taken]:
    """Return the CPUs and memory that each node has left for further guests."""
    free = {}
    for name, node in state.nodes.items():
        load = state.loads.get(name, node_load.ZERO_LOAD)
        limits = current_limits(state, node)
        free[name] = Taken(limits.vcpus - load.vcpus, limits.memory_mib - load.memory_mib)
    return free


def _pool_reserve_shortages(
    state: ClusterState, node: str, vm: VmRecord, growth: Taken
) -> Iterator[tuple[str, str]]:
    """Yield a shortage if the VM would take the capacity that a failover on a shared pool needs.

    A VM that leaves a cordoned node or returns to its home node may use the reserve, so that the
    reserve never blocks maintenance.
    """
    old = state.vms.get(vm.uuid)
    source = old.node if old is not None and old.node != node else ""
    if state.level < NODE_HEALTH_LEVEL or source in state.cordons or (source and vm.home == node):
        return
    before = free_capacity(state)
    after = before | {node: pool_reservation.subtract(before[node], growth)}
    if source in after:
        vcpus, memory_mib = _vm_resources_on(state, old, source)
        after[source] = Taken(after[source].vcpus + vcpus, after[source].memory_mib + memory_mib)
    if uncovered := pool_reservation.uncovered_node(state, before, after, except_vm=vm.uuid):
        yield (
            f"VM {vm.name} would use the reserve for failovers on node {node}, which the VMs on "
            f"shared pools need if node {uncovered} fails",
            "memory" if growth.memory_mib > 0 else "vcpus",
        )


def disk_space_blocker(
    state: ClusterState, node: str, vm: VmRecord, *, extra_bytes: int = 0, migration_bytes: int = 0
) -> str:
    """Return why the node lacks disk space for the VM's files, or '' if they fit.

    :param extra_bytes: bytes to be copied to the data directory, in addition to missing images.
    :param migration_bytes: the total size of a planned migration. Each disk keeps its pool on the
        target, so these bytes are divided among the pools and the data directory.
    """
    if reason := pool_space_blocker(state, node, vm, migration_bytes):
        return reason
    disk_space = state.rooms.get(node)
    if disk_space is None:
        return ""
    needed_mib = _ceil_mib(
        extra_bytes
        + pools.copied_share(state, vm, "", migration_bytes)
        + _remaining_migration_bytes(state, node, vm)
        + _additional_image_bytes(state, node, vm)
    )
    if not needed_mib:
        # Summing the pending transfers for every new VM would make a bulk creation quadratic.
        return ""
    reserve_mib = disk_space.disk_mib * state.placement_rules.free_disk_per_mille // 1000
    incoming_mib = _ceil_mib(_pending_bytes(state, node, vm.uuid))
    free = max(disk_space.free_mib - reserve_mib - incoming_mib, 0)
    if needed_mib <= free:
        return ""
    return (
        f"the disk of node {node} has {free} MiB available: the files of VM {vm.name} need "
        f"{needed_mib}"
    )


def pool_space_blocker(state: ClusterState, node: str, vm: VmRecord, migration_bytes: int) -> str:
    """Return why a pool lacks space for the disks that a new or migrating VM brings, or ''."""
    if not state.pools:
        return ""
    if vm.uuid not in state.vms:
        return pools.space_blocker(state, vm.spec.pool, node)
    for name in pools.local_pools_of(state, vm):
        planned_bytes = pools.copied_share(state, vm, name, migration_bytes)
        needed_mib = _ceil_mib(planned_bytes + _remaining_migration_bytes(state, node, vm, name))
        if reason := pools.space_blocker(state, name, node, needed_mib):
            return reason
    return ""


def _without_reservations(load: node_load.Load) -> node_load.Load:
    """Return the load without the reservations for VMs that will return after a drain."""
    return load._replace(
        memory_mib=load.memory_mib - load.reserved_mib, vcpus=load.vcpus - load.reserved_vcpus
    )


def guest_limits(rules: PlacementRules, node: NodeRecord) -> Taken:
    """Return the CPUs and memory that a node's guests may use in total."""
    own_mib = min(rules.host_memory_mib, node.memory_mib)
    return Taken(
        node.cpus * rules.cpus_per_mille // 1000,
        (node.memory_mib - own_mib) * rules.memory_per_mille // 1000,
    )


def current_limits(state: ClusterState, node: NodeRecord, vm: VmRecord | None = None) -> Taken:
    """Return `guest_limits` without any overcommit of locked memory or dedicated cores.

    :param vm: a VM to count as running on the node.
    """
    vcpus, memory_mib = guest_limits(state.placement_rules, node)
    if node.name in state.core_users_by_node or (vm is not None and vm.spec.dedicated_cpus):
        vcpus = max(vcpus - forfeited_vcpus(state, node.name, vm), 0)
    return Taken(vcpus, max(memory_mib - forfeited_mib(state, node.name, vm), 0))


def _pending_transfers(
    state: ClusterState, node: str, except_vm: str
) -> Iterator[tuple[VmRecord, int]]:
    """Yield (VM, bytes to transfer) for each VM whose files `node` awaits. Images do not count."""
    for uuid in state.loads.get(node, node_load.ZERO_LOAD).incoming:
        if uuid != except_vm and (vm := state.vms.get(uuid)) is not None:
            yield vm, _remaining_migration_bytes(state, node, vm)
    for uuid in state.replicas_by_node.get(node, ()):
        vm = state.vms[uuid]
        replica = vm.standby_on(node)
        if uuid != except_vm and replica is not None and not replica.is_whole:
            yield vm, 0 if replica.pool else replica.size_bytes


def _pending_bytes(state: ClusterState, node: str, except_vm: str) -> int:
    """Return the bytes that `node` is due to receive. An image of several VMs is counted once."""
    images: dict[str, int] = {}
    transfer_bytes = 0
    for vm, size_bytes in _pending_transfers(state, node, except_vm):
        images |= _missing_images(state, node, vm)
        transfer_bytes += size_bytes
    return sum(images.values()) + transfer_bytes


def _additional_image_bytes(state: ClusterState, node: str, vm: VmRecord) -> int:
    """Return the size of the VM's images that `node` neither has nor is due to receive."""
    images = _missing_images(state, node, vm)
    others = (other for other, _ in _pending_transfers(state, node, vm.uuid))
    while images and (other := next(others, None)) is not None:
        for sha256 in _missing_images(state, node, other):
            images.pop(sha256, None)
    return sum(images.values())


def _missing_images(state: ClusterState, node: str, vm: VmRecord) -> dict[str, int]:
    """Return the size in bytes, by SHA-256, of each image that the VM needs and `node` lacks."""
    candidates = ((sha256, state.images.get(key)) for key, sha256 in vm.images)
    return {
        sha256: image.size_bytes
        for sha256, image in candidates
        if image is not None and node not in image.holders
    }


def _remaining_migration_bytes(state: ClusterState, node: str, vm: VmRecord, pool: str = "") -> int:
    """Return the bytes that a migration still has to send to a pool of `node`."""
    migration = None if vm.moving is UNSET else state.operations.get(vm.moving)
    if migration is None or migration.target != node or vm.node == node:
        return 0
    remaining = max(migration.progress.bytes_total - migration.progress.bytes_done, 0)
    return pools.copied_share(state, vm, pool, remaining)


def _ceil_mib(size_bytes: int) -> int:
    return -(-size_bytes // MIB)


def set_rules(state: ClusterState, command: c.Command, body: c.SetPlacementRules) -> RuleResult:
    """Replace the cluster's placement rules."""
    if body.before is not UNSET and body.before != state.placement_rules:
        raise Refused(Code.CONFLICT, "the placement rules were changed concurrently")
    if body.balancing_author is not UNSET:
        state = replace(state, balancing=replace(state.balancing, author=body.balancing_author))
    return replace(state, placement_rules=body.rules), "placement"


def report_disk_space(state: ClusterState, command: c.Command, body: c.ReportRoom) -> RuleResult:
    """Record a node's free disk space."""
    return replace(state, rooms=state.rooms.insert(body.room.node, body.room)), body.room.node


def check_proposer(state: ClusterState, command: c.Command, body: c.ReportRoom) -> None:
    """Check the proposer.

    :raises Refused: PERMISSION_DENIED for a report about another node's disk.
    """
    if body.room.node != command.proposer:
        raise Refused(Code.PERMISSION_DENIED, "a node may report only its own disk space")
