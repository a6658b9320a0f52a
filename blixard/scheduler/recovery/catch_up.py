"""Decides what becomes of the data that a node finds after a state restore or a join. Pure.

The description with the highest version wins, so the order in which nodes return does not matter.
The exception is a VM that has been used since the recovery: that copy stays in use.
"""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model.replicated.catch_up import CatchUp, RecordOrigin, UndecidedData, Verdict
from blixard.model.replicated.descriptions import DataKind
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmState
from blixard.scheduler.recovery import changes
from blixard.scheduler.recovery.described_records import prepared
from blixard.scheduler.recovery.findings import Finding
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Effect
from blixard.state.catch_up_status import is_settled, needs_join_scan, needs_scan, subject_of
from blixard.state.cluster import ClusterState
from blixard.state.descriptions.history import is_in_history
from blixard.state.replication.old_disks import has_awaited_old_disk
from blixard.state.tables.operations import leftover_operation
from blixard.state.vm.lost_disks import lost_disks
from blixard.state.vm.retention import vm_of

_Judgement = Verdict | UndecidedData | None


def plan_catch_up(state: ClusterState, finding: Finding) -> CatchUp | UndecidedData | None:
    """Return the command for a finding, or why it needs an operator. None if nothing is due."""
    described, key = finding.description, subject_of(finding.description)
    is_news = not (is_in_history(state, described.version) or is_settled(state, described))
    verdict: _Judgement
    vm, place = described.deleted.vm if described.deleted else described.vm, finding.ref.pool
    if needs_join_scan(state, finding.node, place) and not needs_scan(state, finding.node, place):
        verdict = _still_undecided(state, finding) or _judge_after_join(state, finding, vm)
    elif vm:
        verdict = _judge_vm(state, finding, vm, is_news=is_news)
    elif finding.ref.kind is DataKind.VOLUME:
        verdict = _judge_volume(state, finding) if is_news else None
    else:
        verdict = Verdict.ADOPT if is_news else None
    if not isinstance(verdict, Verdict):
        return verdict
    if verdict is Verdict.ACKNOWLEDGE and not is_news:
        return None
    if verdict is Verdict.ADOPT:
        described = prepared(state, finding)
    current = vm_of(state, key)
    command = CatchUp(
        description=described,
        verdict=verdict,
        expect_origin=state.record_origins.get(key),
        expect_revision=current.revision if current else 0,
        is_first_hand=finding.is_first_hand,
    )
    return replace(command, change=changes.describe(state, command))


def _judge_after_join(state: ClusterState, finding: Finding, vm: VmRecord | None) -> Verdict | None:
    """Judge data against a state that has lost no history, so that no description is adopted.

    The disks of a VM that belongs to another node become an old disk. Data without a record stays
    in place, where it is listed as unused.
    """
    if vm is None or finding.ref.kind is not DataKind.VM or vm.node != finding.node:
        return None
    current = vm_of(state, vm.uuid)
    if current is None or current.node == finding.node:
        return None
    return None if _is_cleanup_ordered(state, finding.node, current) else Verdict.SUPERSEDED


def _judge_volume(state: ClusterState, finding: Finding) -> Verdict:
    """A volume that a VM has left behind on this node shares the fate of that VM's root disk."""
    (volume,) = finding.description.volumes
    holder = vm_of(state, finding.holder)
    is_left_behind = holder is not None and holder.node != volume.node
    return Verdict.ACKNOWLEDGE if is_left_behind else Verdict.ADOPT


def _judge_vm(state: ClusterState, finding: Finding, vm: VmRecord, *, is_news: bool) -> _Judgement:
    current, origin = vm_of(state, vm.uuid), state.record_origins.get(vm.uuid)
    verdict: _Judgement
    if current is None:
        # With an origin, the record was removed after the recovery. Only its disks bring it back.
        is_wanted = is_news and (origin is None or finding.is_first_hand)
        verdict = Verdict.ADOPT if is_wanted else Verdict.ACKNOWLEDGE
    elif not finding.is_first_hand:
        verdict = (
            _judge_hearsay(state, finding, vm, current)
            if is_news
            else _still_undecided(state, finding)
        )
    elif current.node == finding.node:
        is_due = is_news or (origin is not None and _corrects(finding, origin, vm, current))
        verdict = Verdict.ADOPT if is_due else None
    else:
        verdict = _judge_second_copy(state, finding, vm, current, is_news=is_news)
    if verdict is Verdict.ADOPT and (pool := vm.location.pool) and pool not in state.pools:
        return _undecided(finding, f"VM {vm.name} needs pool {pool}, which the cluster lacks")
    return verdict


def _corrects(finding: Finding, origin: RecordOrigin, vm: VmRecord, current: VmRecord) -> bool:
    """Return whether a first-hand description is better than a record of a higher version.

    Such a record has lost its pending work, either in the state restore or because it was hearsay.
    """
    if origin.is_confirmed:
        return False
    locations = (vm.location, *(volume.location for volume in finding.description.volumes))
    has_work = any(place.target is not None or place.obsolete is not None for place in locations)
    has_work |= vm_activities.awaits_disks(vm) or vm_activities.has_effect(vm, Effect.RELOCATES)
    has_lost_work = has_work and current.unexamined is True
    return bool(origin.change) or has_lost_work


def _judge_hearsay(
    state: ClusterState, finding: Finding, vm: VmRecord, current: VmRecord
) -> _Judgement:
    """Judge a newer record from a replica, an old disk or a pool."""
    origin = state.record_origins.get(vm.uuid)
    if origin is not None and origin.is_confirmed and origin.node == vm.node:
        return Verdict.ACKNOWLEDGE
    is_same_disk = finding.ref.pool and finding.ref.pool == current.location.pool
    if not _is_in_use(state, current) or (is_same_disk and current.node == vm.node):
        return Verdict.ADOPT
    if finding.ref.kind is DataKind.OLD_DISK:
        return None
    if is_same_disk and current.location.is_shared:
        return Verdict.ACKNOWLEDGE
    what = f"pool {finding.ref.pool} has a disk" if finding.ref.pool else "the node has a replica"
    return _undecided(
        finding,
        f"{what} of VM {current.name} that may have writes which the copy in use lacks: see "
        "'Diverged copies' in docs/operations/disaster-recovery.md",
    )


def _judge_second_copy(
    state: ClusterState, finding: Finding, vm: VmRecord, current: VmRecord, *, is_news: bool
) -> _Judgement:
    """Judge this node's disks of a VM that the state assigns to another node."""
    is_same_disk = vm.location.is_shared and vm.location.pool == current.location.pool
    is_newer = _is_newer_copy(state, finding, vm, current, is_news=is_news)
    is_in_use = (
        _is_on(current) if is_same_disk and finding.is_active else _is_in_use(state, current)
    )
    if is_newer and not is_in_use:
        return Verdict.ADOPT
    if is_newer and has_awaited_old_disk(state, vm.uuid, finding.node):
        return Verdict.DIVERGED  # The host was declared off, so its guest ends as after a failover.
    if not is_newer and _is_cleanup_ordered(state, finding.node, current):
        return Verdict.ACKNOWLEDGE
    if finding.is_active:
        return _undecided(
            finding,
            f"a second guest of VM {current.name} runs here, but the VM belongs to {current.node}. "
            f"After 'virsh shutdown {vm.uuid}' on {finding.node}, its disks become an old disk",
        )
    has_run_twice = _still_undecided(state, finding) is not None
    if _is_cleanup_ordered(state, finding.node, current):
        return Verdict.ACKNOWLEDGE
    return Verdict.DIVERGED if is_newer or has_run_twice else Verdict.SUPERSEDED


def _is_newer_copy(
    state: ClusterState, finding: Finding, vm: VmRecord, current: VmRecord, *, is_news: bool
) -> bool:
    origin, version = state.record_origins.get(vm.uuid), finding.description.version
    if origin is None:
        return is_news
    if origin.node == finding.node and not origin.is_confirmed:
        # The host was given up after the recovery, and has the disks that the record described.
        return is_news or not current.is_recovered
    # If a state backup is restored twice, the first attempt has described stale copies again. Their
    # versions are then the highest, but the epoch still shows which copy the VM has left.
    is_other_attempt = origin.change and origin.version.incarnation != version.incarnation
    if is_other_attempt and not (vm.location.is_shared or current.location.is_shared):
        is_dropped = not is_in_history(state, version)
        return is_dropped and (vm.permit_epoch, version) > (current.permit_epoch, origin.version)
    return is_news


def _is_in_use(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether a guest may have written to the recorded disks since the recovery."""
    if needs_scan(state, vm.node) or "" in lost_disks(vm):
        return False
    # A VM without an origin was added from a backup, and counts its power requests from zero.
    origin = state.record_origins.get(vm.uuid, RecordOrigin())
    return origin.power_generation != vm.power_generation or _is_on(vm)


def _is_on(vm: VmRecord) -> bool:
    return not vm.unexamined and vm.report.state in {VmState.RUNNING, VmState.PAUSED}


def _is_cleanup_ordered(state: ClusterState, node: str, vm: VmRecord) -> bool:
    migration = state.operations.get(vm.moving or "")
    return (
        (migration is not None and node in {migration.source, migration.target})
        or bool(leftover_operation(state, vm.uuid, node))
        or has_awaited_old_disk(state, vm.uuid, node)
    )


def _undecided(finding: Finding, reason: str) -> UndecidedData:
    volumes = tuple(volume.uuid for volume in finding.description.volumes)
    return UndecidedData(finding.node, finding.ref, finding.description.version, reason, volumes)


def _still_undecided(state: ClusterState, finding: Finding) -> UndecidedData | None:
    listed = state.catch_up.undecided if state.catch_up else ()
    return next((d for d in listed if (d.node, d.ref) == (finding.node, finding.ref)), None)
