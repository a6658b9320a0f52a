"""Rules that keep a replaced disk as an old disk.

A rule that gives a VM other data *plans* an old disk in the VM's record. The node that has the
disks completes the plan at the deletion gate. See docs/design/recovery.md#replaced-disks.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.rollbacks import Captures, KeepRolledBackDisks, ReportUnknownAges
from blixard.model.standby import StandbyRecord
from blixard.model.vm_recovery import (
    OLD_DISK_DAYS,
    BaseImage,
    KeepOldDisk,
    OldDiskCause,
    OldDiskOrigin,
    OldDiskRecord,
    ReleaseReplica,
)
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.pools.disks import disks_of
from blixard.state.replay_levels import RELEASE_0_20_LEVEL
from blixard.state.replication import former_roots, former_volumes, old_disks
from blixard.state.replication.last_copies import disks_at_risk_reason
from blixard.state.replication.old_disk_contents import disk_name, shared_pools
from blixard.state.tables import vms as vm_table
from blixard.state.vm import disk_ages, rollbacks

RuleResult = tuple[ClusterState, str]
_DAY_MS = 86_400_000


def after_restore(before: ClusterState, after: ClusterState, old: VmRecord) -> ClusterState:
    """Plan the old disks of a restore in place. `old` is the VM's record in `before`."""
    if after.level < RELEASE_0_20_LEVEL:
        return after
    if after.vms[old.uuid].image_sha256 != old.image_sha256:
        after = former_roots.with_image_remembered(after, old)
    # The new epoch makes the state refuse a late report of a replica of the former disks.
    vm, epoch = after.vms[old.uuid], old.permit_epoch + 1
    vm = replace(vm, epoch=epoch, root_epoch=epoch, captures=Captures(epoch))
    assert vm.restoring, "only a restore replaces a VM"
    if vm.restoring.discards_disks:
        return vm_table.put(after, vm)
    if vm.restoring.host_is_off:  # The fencing has recorded the old disk.
        after = former_volumes.remember(before, after, old)
    else:
        vm = _with_former_disks(before, vm, old)
    return with_diverged_replicas(before, vm_table.put(after, vm), old)


def _with_former_disks(before: ClusterState, vm: VmRecord, old: VmRecord) -> VmRecord:
    assert vm.restoring
    disks = [d for d in disks_of(before, old) if d.ref.uuid in {old.uuid, *vm.restoring.volumes}]
    volumes = {disk.ref.uuid: disk.ref.volume for disk in disks if disk.ref.volume}
    origin = replace(
        old_disks.origin_of(before, old),
        pools={disk.ref.volume: disk.location.pool for disk in disks},
        is_root_only=bool(vm.spec.disks and vm.spec.disks == old.spec.disks and not volumes)
        or UNSET,
    )
    # A return detaches the volumes that the old disk lacks, so it must attach spared ones again.
    new_disks = (
        d for d in vm.spec.disks if d not in old.spec.disks or d.volume in volumes.values()
    )
    without_spared = replace(vm, spec=replace(vm.spec, disks=tuple(new_disks)))
    origin = former_volumes.with_detached(
        origin, before, old, vm if origin.is_root_only else without_spared
    )
    former = _plan(before, old, old.node, OldDiskCause.RESTORE, volumes, origin)
    if vm.location.obsolete == old.location.pool:
        # If that pool does not respond, the former root disk stays there, and must not be deleted.
        vm = replace(vm, root_location=replace(vm.location, obsolete=None))
    if vm.live_copy:
        return replace(vm, live_copy=replace(vm.live_copy, former=former))
    assert vm.restoring
    return replace(vm, restoring=replace(vm.restoring, former=former))


def keep_rolled_back(
    state: ClusterState, command: c.Command, body: KeepRolledBackDisks
) -> RuleResult:
    """Accept a VM's rolled-back disks, and keep the replicas that they would overwrite."""
    after, uuid = rollbacks.keep(state, command, body)
    return with_diverged_replicas(state, after, state.vms[uuid]), uuid


def keep_possibly_newer_replicas(
    state: ClusterState, command: c.Command, body: ReportUnknownAges
) -> RuleResult:
    """Plan an old disk for each replica that may have writes which a disk of unknown age lacks."""
    vm = rollbacks.require_checked_vm(state, body)
    replicas = disk_ages.possibly_newer_replicas(vm, body.unknown)
    plans = (_replica_plan(state, vm, replica) for replica in replicas)
    return _with_plans(state, vm, (*(vm.diverged_replicas or ()), *plans)), vm.uuid


def with_diverged_replicas(
    before: ClusterState, after: ClusterState, old: VmRecord, source: StandbyRecord | None = None
) -> ClusterState:
    """Plan an old disk for each replica whose newest writes may have no other copy.

    Every rule calls this if it lets a VM continue from other data than its newest.

    :param old: the VM's record in `before`.
    :param source: the copy from which the VM continues, if its age is known.
    """
    if after.level < RELEASE_0_20_LEVEL:
        return after
    plans = {plan.node: plan for plan in old.diverged_replicas or ()}
    # Intact disks have all writes of their replicas, and become an old disk themselves.
    for replica in old.kept_standbys if disks_at_risk_reason(before, old) else ():
        if replica.is_whole and (source is None or _is_newer(replica, source)):
            plans.setdefault(replica.node, _replica_plan(before, old, replica))
    if source is not None and source in old.kept_standbys:
        plans.pop(source.node, None)
    return _with_plans(after, after.vms[old.uuid], plans.values())


def _is_newer(replica: StandbyRecord, source: StandbyRecord) -> bool:
    has_same_data = replica.at_rest and replica.at_rest == source.at_rest
    return replica.taken_at_ms > source.taken_at_ms and not has_same_data


def _replica_plan(state: ClusterState, vm: VmRecord, replica: StandbyRecord) -> OldDiskRecord:
    volumes = {disk.ref.uuid: disk.ref.volume for disk in disks_of(state, vm) if disk.ref.volume}
    origin = OldDiskOrigin(replica.taken_at_ms, {}, vm.image_sha256, vm.disk_bytes)
    return _plan(state, vm, replica.node, OldDiskCause.REPLICA, volumes, origin)


def _plan(
    state: ClusterState,
    vm: VmRecord,
    node: str,
    cause: OldDiskCause,
    volumes: dict[str, str],
    origin: OldDiskOrigin,
) -> OldDiskRecord:
    return OldDiskRecord(
        id=old_disks.unused_id(state, f"{vm.uuid} {node} {cause} {vm.revision} {state.clock_ms}"),
        vm=vm.uuid,
        name=vm.name,
        node=node,
        at_ms=state.clock_ms,
        volumes=volumes,
        tenant=vm.tenant,
        origin=replace(origin, image=BaseImage(vm.image, vm.image_format), cause=cause),
    )


def _with_plans(state: ClusterState, vm: VmRecord, plans: Iterable[OldDiskRecord]) -> ClusterState:
    return vm_table.put(state, replace(vm, diverged_replicas=tuple(plans) or UNSET))


def with_expiry(before: ClusterState, after: ClusterState, cause: OldDiskCause) -> ClusterState:
    """Mark the old disks that `after` has gained as the result of a request, so they expire."""
    if after.level < RELEASE_0_20_LEVEL:
        return after
    table, expires_at_ms = after.old_disks, after.clock_ms + OLD_DISK_DAYS * _DAY_MS
    for key, disk in after.old_disks.items():
        if key not in before.old_disks and disk.origin:
            origin = replace(disk.origin, cause=cause, expires_at_ms=expires_at_ms)
            table = table.insert(key, replace(disk, origin=origin))
    return replace(after, old_disks=table)


def without_node(state: ClusterState, node: str) -> ClusterState:
    """Give the shared part of a removed node's old disks to a node that can use their pools."""
    table = state.old_disks
    for key, disk in state.old_disks.items():
        pools = shared_pools(state, disk) if disk.node == node and disk.paths else {}
        users = [set(state.pools[pool].verified) - {node} for pool in pools.values()]
        if users and (others := set.intersection(*users)):
            vm = state.vms.get(disk.vm)
            heir = vm.node if vm and vm.node in others else min(others)
            paths = tuple(path for path in disk.paths if disk_name(path) in pools)
            table = table.insert(key, replace(disk, node=heir, paths=paths))
    return replace(state, old_disks=table)


def check_proposer(state: ClusterState, command: c.Command, body: KeepOldDisk) -> None:
    """Refuse a report about the files of another node."""
    if body.old_disk.node != command.proposer:
        raise Refused(Code.PERMISSION_DENIED, "a node may report only its own files")


def keep(state: ClusterState, command: c.Command, body: KeepOldDisk) -> RuleResult:
    """Record a planned old disk. A replica stops counting as a replica in the same step."""
    disk, vm = body.old_disk, state.vms.get(body.old_disk.vm)
    if vm is None or not disk.origin or not disk.paths:
        raise Refused(Code.CONFLICT, f"VM {disk.name} has no disks to keep")
    if disk.origin.image_sha256 == vm.image_sha256:
        disk = replace(disk, origin=replace(disk.origin, image=UNSET))
    if disk.cause is OldDiskCause.REPLICA:
        state = _with_emptied_replica(state, vm, disk)
    if disk.id in state.old_disks:
        return state, disk.id
    after = replace(state, old_disks=state.old_disks.insert(disk.id, disk))
    is_requested = disk.cause is not OldDiskCause.REPLICA
    return with_expiry(state, after, disk.cause) if is_requested else after, disk.id


def _with_emptied_replica(state: ClusterState, vm: VmRecord, disk: OldDiskRecord) -> ClusterState:
    if not vm.diverged_replica_on(disk.node):  # The VM has failed over to that replica meanwhile.
        raise Refused(Code.CONFLICT, f"VM {vm.name} was changed concurrently")
    replicas = tuple(
        StandbyRecord(node=old.node, size_bytes=old.size_bytes, pool=old.pool)
        if old.node == disk.node
        else old
        for old in vm.kept_standbys
    )
    return vm_table.put(state, replace(vm, standbys=replicas or UNSET))


def release_replica(state: ClusterState, command: c.Command, body: ReleaseReplica) -> RuleResult:
    """End the plan for the proposer's replica, which may then be written again."""
    if (vm := state.vms.get(body.uuid)) is None:
        return state, body.uuid
    done = (body.id, command.proposer)
    remaining = (plan for plan in vm.diverged_replicas or () if (plan.id, plan.node) != done)
    return _with_plans(state, vm, remaining), vm.uuid
