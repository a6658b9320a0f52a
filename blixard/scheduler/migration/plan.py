"""Plans the migration of one VM. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass

from msgspec import UNSET

from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.operation import MigrationWay, OperationKind, OperationRecord
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.resource_usage import taken
from blixard.model.vm import Power
from blixard.scheduler.faults import source_fault
from blixard.scheduler.migration.emulated import lost_writes_warning
from blixard.scheduler.migration.host_uuid import same_host_blocker
from blixard.scheduler.migration.networks import (
    NetworkVerdict,
    check_networks,
    conflicting_addresses,
)
from blixard.scheduler.placement import filters as placement
from blixard.scheduler.placement import replica_warnings, tcp_paths
from blixard.scheduler.placement.filters import (
    CAPACITY_FIELD,
    NodeChoice,
    Objection,
    choose_node,
    no_node_error,
)
from blixard.scheduler.placement.platform import live_migration_blocker, start_blocker
from blixard.scheduler.vm.disks import check_image_available
from blixard.scheduler.vm.update import effective_power
from blixard.state.activities import vm_activities
from blixard.state.cluster import ClusterState
from blixard.state.devices import requirements as devices
from blixard.state.migration.operations import migration_blocker
from blixard.state.nodes.clock_skew import clock_skew_error
from blixard.state.nodes.health import outdated_qemu_version
from blixard.state.nodes.links import migration_link_blocker
from blixard.state.placement.affinity import pending_batch_vms
from blixard.state.vm.clones import OFF_STATES
from blixard.state.vm.disk_damage import known_damage
from blixard.state.vm.lost_disks import lost_disks


@dataclass(frozen=True, kw_only=True)
class MigrationRequest:
    """A migration request.

    An empty `target` selects the best node that is not in `excluded_nodes`. `live` requires that
    the guest keeps running; `offline` shuts a running guest down for the migration. `force`
    overrides soft objections: reasons against a target that do not make the migration impossible.
    `parent_operation` is the ID of the multi-VM operation that the migration belongs to.
    """

    vm: str
    target: str = ""
    live: bool = False
    offline: bool = False
    force: bool = False
    mib_per_second: int = 0
    excluded_nodes: Collection[str] = ()
    parent_operation: str = ""


def plan_migration(state: ClusterState, request: MigrationRequest) -> c.BeginMigration:
    """Return the command that starts the migration. Its operation has no ID yet.

    :raises BlixardError: if the migration is impossible; the error names the field.
    """
    vm = state.vm(request.vm)
    if vm is None:
        raise BlixardError(Code.NOT_FOUND, f"there is no VM {request.vm}", field="vm_name")
    way = _migration_mode(vm, request)
    migrating_vms = pending_batch_vms(state, request.parent_operation)
    target, overridden = _resolve_target(state, vm, request, way, migrating_vms)
    operation = OperationRecord(
        id="",
        kind=OperationKind.MIGRATE_VM,
        vm=vm.uuid,
        name=vm.name,
        source=vm.node,
        target=target,
        way=way,
        notes=(*overridden, *_side_effect_notes(state, vm, target, way)),
        mib_per_second=request.mib_per_second,
        part_of=request.parent_operation or UNSET,
    )
    return c.BeginMigration(
        operation=operation,
        expect_revision=vm.revision,
        forced=True if overridden else UNSET,
    )


def _side_effect_notes(
    state: ClusterState, vm: VmRecord, target: str, mode: MigrationWay
) -> Iterator[str]:
    """Yield notes on the side effects of the migration."""
    yield from _network_verdict(state, vm, target, mode).notes
    yield from replica_warnings.migration_warnings(state, vm, target)
    yield from tcp_paths.one_way_warnings(state, vm.node, target)
    risk = lost_writes_warning(state.nodes[vm.node], outdated_qemu_version(state, vm))
    if mode is MigrationWay.LIVE and risk:
        yield risk


def _migration_mode(vm: VmRecord, request: MigrationRequest) -> MigrationWay:
    """Return the kind of migration.

    :raises BlixardError: if the VM's state does not allow the requested kind.
    """
    if not vm.settled:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"VM {vm.name} is {vm.state}: wait until the change has finished",
            field="vm_name",
            retry_after=1.0,
        )
    if vm.report.state in OFF_STATES:
        if request.live:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"VM {vm.name} is stopped and can only be migrated offline: omit live_migration",
                field="live_migration",
            )
        return MigrationWay.OFFLINE
    if not request.offline:
        is_paused = effective_power(vm) is Power.PAUSED
        if reason := devices.live_migration_blocker(vm, is_paused=is_paused):
            raise BlixardError(Code.FAILED_PRECONDITION, reason, field="offline")
        return MigrationWay.LIVE
    if effective_power(vm) is Power.PAUSED:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"VM {vm.name} is paused and cannot respond to a shutdown request: resume the VM first",
            field="offline",
        )
    return MigrationWay.RESTART


def choose_target(
    state: ClusterState,
    vm: VmRecord,
    mode: MigrationWay,
    *,
    force: bool = False,
    excluded_nodes: Collection[str] = (),
    migrating_vms: Collection[str] = (),
    explain: bool = False,
) -> NodeChoice[tuple[str, ...]]:
    """Choose the best other node for a VM, and list the objections that were overridden.

    For the remaining parameters, see :func:`blixard.scheduler.placement.filters.choose_node`.

    :param mode: the kind of migration.
    :param force: whether to override soft objections.
    """

    def check_node(node: str) -> tuple[str, ...]:
        return _override_objections(
            vm, migration_objections(state, vm, node, mode, migrating_vms), force=force
        )

    return choose_node(
        state,
        vm,
        check_node,
        excluded_nodes=excluded_nodes,
        migrating_vms=migrating_vms,
        explain=explain,
    )


def _resolve_target(
    state: ClusterState,
    vm: VmRecord,
    request: MigrationRequest,
    mode: MigrationWay,
    migrating_vms: Collection[str],
) -> tuple[str, tuple[str, ...]]:
    """Return the target and the overridden objections.

    :raises BlixardError: if there is no suitable target.
    """
    if request.target:
        if request.target not in state.nodes:
            known = ", ".join(sorted(state.nodes))
            why = f"there is no node {request.target} (nodes: {known})"
            raise BlixardError(Code.NOT_FOUND, why, field="target_node_id")
        objections = migration_objections(state, vm, request.target, mode, migrating_vms)
        return request.target, _override_objections(vm, objections, force=request.force)
    chosen = choose_target(
        state,
        vm,
        mode,
        force=request.force,
        excluded_nodes=request.excluded_nodes,
        migrating_vms=migrating_vms,
    )
    if chosen.result is None:
        raise no_node_error(
            state, vm, chosen.refusals, field="target_node_id", migrating_vms=migrating_vms
        )
    return chosen.node, chosen.result


def _override_objections(
    vm: VmRecord, objections: Iterable[Objection], *, force: bool
) -> tuple[str, ...]:
    """Return notes on overridden objections.

    :raises BlixardError: if an objection is hard, or if there is an objection and `force` is false.
    """
    overridden = []
    for objection in objections:
        if objection.is_hard or not force:
            force_hint = "" if objection.is_hard else "; force overrides that"
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{objection.reason}{force_hint}",
                field=objection.field,
                reason=vm_activities.error_reason(vm) or _error_reason(objection),
            )
        overridden.append(f"overridden: {objection.reason}")
    return tuple(overridden)


def _error_reason(objection: Objection) -> str:
    if objection.field == CAPACITY_FIELD:
        return Reason.NODE_FULL
    return objection.error_reason if objection.is_hard else Reason.FORCE_REQUIRED


def migration_objections(
    state: ClusterState,
    vm: VmRecord,
    target: str,
    mode: MigrationWay,
    migrating_vms: Collection[str] = (),
) -> Iterator[Objection]:
    """Yield the objections to migrating a VM to `target`, the most serious first.

    :param migrating_vms: UUIDs of the VMs that migrate together with this VM. Affinity to these VMs
        does not keep this VM on its node.
    """
    field = "target_node_id"
    if reason := migration_blocker(state, vm, target):
        yield Objection(reason, "vm_name" if target != vm.node else field)
        return
    if reason := source_fault(state, vm):
        yield Objection(reason, "vm_name")
    if reason := tcp_paths.path_blocker(state, vm.node, target, "migration"):
        reason = f"{reason}, or restore a backup of the VM on node {target}"
        yield Objection(reason, field, error_reason=Reason.NO_DIRECT_PATH)
    if known_damage(vm) and replica_warnings.has_replica_on(vm, target):
        yield Objection(
            f"VM {vm.name} has a damaged disk, and the migration would drop its intact replica on "
            f"node {target}: run blixard vm recover {vm.name}",
            field,
        )
    elif lost_disks(vm):  # The migration's retries would hold up the remedy.
        yield Objection(
            f"VM {vm.name} has lost a disk: 'blixard status' shows the remedy", "vm_name"
        )
    general = [
        objection._replace(field=field)
        for objection in placement.placement_objections(state, vm, target, migrating_vms)
    ]
    yield from (objection for objection in general if objection.is_hard)
    target_node = state.nodes[target]
    if mode is MigrationWay.LIVE:
        why = devices.live_migration_blocker(vm) or live_migration_blocker(
            vm, state.nodes[vm.node], target_node, state.platforms, outdated_qemu_version(state, vm)
        )
        why = why or same_host_blocker(state.nodes[vm.node], target_node)
    else:
        why = start_blocker(vm, target_node, state.platforms)
    if why:
        yield Objection(why, field)
    for refusal in _network_verdict(state, vm, target, mode).refusals:
        yield Objection(refusal.message, field, is_hard=not refusal.forcible)
    try:
        for _, sha256 in vm.images:
            image = state.image_by_content(sha256)
            if image is not None:
                check_image_available(state, image, target, field)
    except BlixardError as error:
        yield Objection(error.message, field)
    needed = taken(vm).memory_mib
    if vm.spec.most_memory_mib > target_node.memory_mib or needed > target_node.memory_mib:
        yield Objection(
            f"VM {vm.name} needs {max(needed, vm.spec.most_memory_mib)} MiB of memory, and node "
            f"{target} has {target_node.memory_mib} MiB",
            field,
        )
    if reason := migration_link_blocker(state, vm.node, target):
        yield Objection(reason, field, is_hard=False)
    if reason := clock_skew_error(state, target):
        yield Objection(reason, field, is_hard=False)
    if vm.spec.protect.copies and (reason := tcp_paths.replication_blocker(state, target)):
        yield Objection(
            f"the replication of VM {vm.name} would stop: {reason}", field, is_hard=False
        )
    yield from (objection for objection in general if not objection.is_hard)


def _network_verdict(
    state: ClusterState, vm: VmRecord, target: str, mode: MigrationWay
) -> NetworkVerdict:
    """Check the effect of the migration on the VM's networks."""
    return check_networks(
        state,
        vm,
        state.nodes[vm.node],
        state.nodes[target],
        used_addresses=conflicting_addresses(state, vm, target),
        is_running=mode is MigrationWay.LIVE,
    )
