"""Plans the migration of one VM. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass

from msgspec import UNSET

from blixard.model import command as c
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.operation import MigrationWay, OperationKind, OperationRecord
from blixard.model.record import VmRecord
from blixard.model.taken import taken
from blixard.model.vm import Power
from blixard.scheduler.migration.emulated import may_lose_writes
from blixard.scheduler.migration.networks import Verdict, between, taken_at
from blixard.scheduler.placement import filters as placement
from blixard.scheduler.placement import replica_warnings
from blixard.scheduler.placement.filters import ROOM, Choice, Objection, choose, nowhere
from blixard.scheduler.placement.platform import why_not_between, why_not_started
from blixard.scheduler.vm.disks import check_at_hand
from blixard.scheduler.vm.update import seen_power
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import why_not_yet
from blixard.state.liveness import why_unknown
from blixard.state.migration.operations import why_not_moved
from blixard.state.nodes.clock_skew import why_clock_wrong
from blixard.state.placement.affinity import going_with
from blixard.state.vm.clones import OFF
from blixard.state.vm.disk_damage import known_damage
from blixard.state.vm.permits import busy_reason


@dataclass(frozen=True, kw_only=True)
class Move:
    """A migration request.

    An empty `target` selects the best node that is not in `barred`. `live` requires that the guest
    keeps running; `offline` shuts a running guest down for the migration. `force` overrides soft
    objections. `part_of` is the ID of the multi-VM operation that the migration belongs to.
    """

    vm: str
    target: str = ""
    live: bool = False
    offline: bool = False
    force: bool = False
    mib_per_second: int = 0
    barred: Collection[str] = ()
    part_of: str = ""


def plan_move(state: ClusterState, move: Move) -> c.BeginMigration:
    """Return the command that starts the migration. Its operation has no ID yet.

    :raises BlixardError: if the migration is impossible; the error names the field.
    """
    vm = state.vm(move.vm)
    if vm is None:
        raise BlixardError(Code.NOT_FOUND, f"there is no VM {move.vm}", field="vm_name")
    if reason := why_not_yet(state, c.MOVING_LEVEL):  # first: old nodes omit facts used below
        raise BlixardError(Code.FAILED_PRECONDITION, reason)
    way = _way(vm, move)
    going = going_with(state, move.part_of)
    target, overridden = _target(state, vm, move, way, going)
    operation = OperationRecord(
        id="",
        kind=OperationKind.MIGRATE_VM,
        vm=vm.uuid,
        name=vm.name,
        source=vm.node,
        target=target,
        way=way,
        notes=(*overridden, *_notes(state, vm, target, way)),
        mib_per_second=move.mib_per_second,
        part_of=move.part_of or UNSET,
    )
    return c.BeginMigration(
        operation=operation,
        expect_revision=vm.revision,
        forced=True if overridden and state.level >= c.PLACEMENT_LEVEL else UNSET,
    )


def _notes(state: ClusterState, vm: VmRecord, target: str, way: MigrationWay) -> Iterator[str]:
    """Yield notes on the side effects of the migration."""
    yield from _networks(state, vm, target, way).notes
    yield from replica_warnings.on_migration(vm, target)
    if way is MigrationWay.LIVE and (risk := may_lose_writes(state.nodes[vm.node])):
        yield risk


def _way(vm: VmRecord, move: Move) -> MigrationWay:
    """Return the kind of migration. :raises BlixardError: if the VM's state does not allow it."""
    if not vm.settled:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"VM {vm.name} is {vm.state}: wait until the change has finished",
            field="vm_name",
            retry_after=1.0,
        )
    if vm.report.state in OFF:
        if move.live:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"VM {vm.name} is stopped and can only be migrated offline: omit live_migration",
                field="live_migration",
            )
        return MigrationWay.OFFLINE
    if not move.offline:
        return MigrationWay.LIVE
    if seen_power(vm) is Power.PAUSED:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"VM {vm.name} is paused and cannot respond to a shutdown request: resume the VM first",
            field="offline",
        )
    return MigrationWay.RESTART


def choose_target(
    state: ClusterState,
    vm: VmRecord,
    way: MigrationWay,
    *,
    force: bool = False,
    barred: Collection[str] = (),
    going: Collection[str] = (),
    every: bool = False,
) -> Choice[tuple[str, ...]]:
    """Choose the best other node for a VM, and list the objections that were overridden.

    For the remaining parameters, see :func:`blixard.scheduler.placement.filters.choose`.

    :param way: the kind of migration.
    :param force: whether to override soft objections.
    """

    def judge(node: str) -> tuple[str, ...]:
        return _accepted(vm, objections(state, vm, node, way, going), force=force)

    return choose(state, vm, judge, barred=barred, going=going, every=every)


def _target(
    state: ClusterState, vm: VmRecord, move: Move, way: MigrationWay, going: Collection[str]
) -> tuple[str, tuple[str, ...]]:
    """Return the target and the overridden objections. :raises BlixardError: if there is none."""
    if move.target:
        if move.target not in state.nodes:
            known = ", ".join(sorted(state.nodes))
            why = f"there is no node {move.target} (nodes: {known})"
            raise BlixardError(Code.NOT_FOUND, why, field="target_node_id")
        against = objections(state, vm, move.target, way, going)
        return move.target, _accepted(vm, against, force=move.force)
    chosen = choose_target(state, vm, way, force=move.force, barred=move.barred, going=going)
    if chosen.found is None:
        raise nowhere(state, vm, chosen.refusals, field="target_node_id", going=going)
    return chosen.node, chosen.found


def _accepted(vm: VmRecord, found: Iterable[Objection], *, force: bool) -> tuple[str, ...]:
    """Return notes on overridden objections. :raises BlixardError: for any other objection."""
    overridden = []
    for objection in found:
        if objection.grave or not force:
            insist = "" if objection.grave else "; force overrides that"
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"{objection.reason}{insist}",
                field=objection.field,
                reason=busy_reason(vm) or _error_reason(objection),
            )
        overridden.append(f"overridden: {objection.reason}")
    return tuple(overridden)


def _error_reason(objection: Objection) -> str:
    if objection.field == ROOM:
        return Reason.NODE_FULL
    return "" if objection.grave else Reason.FORCE_REQUIRED


def objections(
    state: ClusterState,
    vm: VmRecord,
    target: str,
    way: MigrationWay,
    going: Collection[str] = (),
) -> Iterator[Objection]:
    """Yield the objections to migrating a VM to `target`, the most serious first.

    :param going: UUIDs of VMs that migrate with this VM and so do not tie it to a node.
    """
    where = "target_node_id"
    if reason := why_not_moved(state, vm, target):
        yield Objection(reason, "vm_name" if target != vm.node else where)
        return
    if reason := why_unknown(state, vm.node):
        yield Objection(reason, "vm_name")
    if known_damage(vm) and replica_warnings.has_replica_on(vm, target):
        yield Objection(
            f"VM {vm.name} has a damaged disk, and the migration would drop its intact replica on "
            f"node {target}: run blixard vm recover {vm.name}",
            where,
        )
    general = [
        objection._replace(field=where)
        for objection in placement.objections(state, vm, target, going)
    ]
    yield from (objection for objection in general if objection.grave)
    target_node = state.nodes[target]
    if way is MigrationWay.LIVE:
        why = why_not_between(vm, state.nodes[vm.node], target_node, state.platforms)
    else:
        why = why_not_started(vm, target_node, state.platforms)
    if why:
        yield Objection(why, where)
    for refusal in _networks(state, vm, target, way).refusals:
        yield Objection(refusal.message, where, grave=not refusal.forcible)
    try:
        for _, sha256 in vm.images:
            image = state.image_by_content(sha256)
            if image is not None:
                check_at_hand(state, image, target, where)
    except BlixardError as error:
        yield Objection(error.message, where)
    needed = taken(vm).memory_mib
    if vm.spec.most_memory_mib > target_node.memory_mib or needed > target_node.memory_mib:
        yield Objection(
            f"VM {vm.name} needs {max(needed, vm.spec.most_memory_mib)} MiB of memory, and node "
            f"{target} has {target_node.memory_mib} MiB",
            where,
        )
    if reason := why_clock_wrong(state, target):
        yield Objection(reason, where, grave=False)
    yield from (objection for objection in general if not objection.grave)


def _networks(state: ClusterState, vm: VmRecord, target: str, way: MigrationWay) -> Verdict:
    """Check the effect of the migration on the VM's networks."""
    return between(
        vm,
        state.nodes[vm.node],
        state.nodes[target],
        taken=taken_at(state, vm, target),
        on=way is MigrationWay.LIVE,
    )
