"""Failover rules: transfer a VM and its run permit to a node that has its disks.

That node has a replica of the disks, or the shared pool that holds them.

In a migration the source confirms that the guest has left, but a failover has no such confirmation.
A failover therefore requires one of the following:

- An operator confirms that the old node's host is off.
- The old node confirms that the guest is off and cannot start, as it does in a handover.
- The old node's lease has expired while the VM was armed. If a pool's locks cannot fence, the
  host's BMC must also have confirmed that the host is off.

A run permit is the fencing token (node and epoch) that allows one node to run a VM. An old disk is
the set of files that a VM left on its previous node in a failover.

An *armed* VM is a VM that its node will fence if the node's lease expires.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from datetime import UTC, datetime

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.advice import Confirmation, advise
from blixard.model.errors import Code
from blixard.model.operation import OperationState
from blixard.model.pool import DiskLocation
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.standby import StandbyRecord
from blixard.model.verification import VerificationRecord
from blixard.model.vm import DiskSpec, Power, VmState
from blixard.model.vm_recovery import FinishRecovery, RecoverVm, RecoveryRecord
from blixard.model.volume import VolumeReport, VolumeState
from blixard.state import disk_moves as moves
from blixard.state import notifications
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action, Activity
from blixard.state.cluster import ClusterState
from blixard.state.ha import failover as automatic
from blixard.state.indexes import node_load
from blixard.state.legacy_messages import stored_message
from blixard.state.liveness import unreachable_reason
from blixard.state.migration import operations
from blixard.state.network.usage import has_networks_of
from blixard.state.outcome import Refused
from blixard.state.placement import affinity, capacity
from blixard.state.placement.cordons import cordon_message
from blixard.state.pools import failover as shared
from blixard.state.pools.replicas import requested_after_failover
from blixard.state.replay_levels import (
    ACTIVITIES_LEVEL,
    FAILOVER_CLEANUP_LEVEL,
    INTEGRITY_LEVEL,
    RELEASE_0_20_LEVEL,
)
from blixard.state.replication import former_volumes, old_disks, replaced_disks
from blixard.state.replication import replicas as replica_rules
from blixard.state.tables import vms as vm_table
from blixard.state.vm import (
    addresses,
    detached_volumes,
    excluded_volumes,
    generation_id,
    logins,
    permits,
)
from blixard.state.vm.firmware_state import without_losses
from blixard.state.vm.handover import with_old_disk_marked
from blixard.state.vm.snapshots import with_later_volumes

RuleResult = tuple[ClusterState, str]


def fail_over(state: ClusterState, command: c.Command, body: RecoverVm) -> RuleResult:
    """Fail a VM over to a replica, if the VM has not changed since the proposer's decision."""
    vm = permits.require_vm(state, body.uuid)
    if vm.revision != body.expect_revision:
        raise Refused(Code.CONFLICT, f"VM {vm.name} was changed concurrently")
    if body.host_is_off and not unreachable_reason(state, vm.node):
        raise Refused(Code.CONFLICT, f"node {vm.node} is reachable")
    is_automatic = _check_automatic(state, vm, body)
    is_fenced = body.host_is_off or is_automatic or vm.is_handed_over
    if reason := failover_blocker(state, vm, host_is_off=is_fenced):
        raise Refused(Code.FAILED_PRECONDITION, reason, field="name")
    replica = replica_on(state, vm, body.node)
    if replica is None or not replica.is_whole or replica.node == vm.node:
        raise Refused(Code.CONFLICT, f"node {body.node} has no complete replica of VM {vm.name}")
    if is_automatic:
        automatic.check_loss(state, vm, replica)
    overrides_cordon = body.forced and command.level >= INTEGRITY_LEVEL
    cordoned = "" if overrides_cordon else cordon_message(state, body.node, vm.name)
    if reason := unreachable_reason(state, body.node) or cordoned:
        raise Refused(Code.FAILED_PRECONDITION, reason, field="node")
    state = transfer_to_replica(
        state, vm, replica, power_after_failover(vm, stays_off=body.stays_off is True)
    )
    if not body.forced:
        following = vms_left_on(state, vm.node) if is_automatic else ()
        affinity.check(state, command, vm, replica.node, following)
    shortage = capacity.compute_blocker(state, replica.node, state.vms[vm.uuid])
    if shortage and state.placement_rules.enforced:
        raise Refused(Code.RESOURCE_EXHAUSTED, shortage, field="node")
    if vm.is_handed_over:
        state = with_old_disk_marked(state, vm)
    state = notifications.with_failover(state, vm)
    return automatic.with_attempt(state, vm) if is_automatic else state, vm.uuid


def _check_automatic(state: ClusterState, vm: VmRecord, body: RecoverVm) -> bool:
    """Check the evidence of an expiry or a handover, and return whether the leader decided."""
    if body.expired_renewal is not UNSET:
        automatic.check_fenced(state, vm, body.expired_renewal)
        return True
    if body.host_is_off or (handover := vm.current_handover) is None:
        return False
    if not handover.is_fenced:
        raise Refused(Code.CONFLICT, f"node {vm.node} has not ended the guest of VM {vm.name} yet")
    if handover.is_automatic:
        automatic.check_enabled(state, vm)
        automatic.check_powered_off(state, vm)
    return handover.is_automatic


def vms_left_on(state: ClusterState, node: str) -> Collection[str]:
    """Return the UUIDs of the VMs on a failed node.

    An automatic failover ignores affinity to these VMs, which would otherwise tie a VM to the
    failed node.
    """
    return state.vms_by_node.get(node, ())


def can_delete_elsewhere(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether a VM that is being deleted may fail over, so that another node deletes it.

    Fencing is still required, because the deletion releases the VM's volumes to other VMs.
    """
    return vm.deleting and vm.location.is_shared and state.level >= FAILOVER_CLEANUP_LEVEL


def failover_blocker(state: ClusterState, vm: VmRecord, *, host_is_off: bool) -> str:
    """Return why the VM cannot fail over to any replica now, or '' if it can."""
    action = Action.FAIL_OVER_FENCED if host_is_off else Action.FAIL_OVER
    return departure_blocker(state, vm, action, host_is_off=host_is_off)


def departure_blocker(
    state: ClusterState,
    vm: VmRecord,
    action: Action,
    *,
    host_is_off: bool,
    ignoring: Collection[Activity] = (),
) -> str:
    """Return why the VM cannot leave its node for another copy of its disks, or ''."""
    if host_is_off and can_delete_elsewhere(state, vm):
        ignoring = (*ignoring, Activity.DELETION)
    if reason := vm_activities.blocker(state, vm, action, ignoring=ignoring):
        return reason
    if vm.location.is_shared and not host_is_off:
        return (
            f"the disks of VM {vm.name} are on a shared pool, and node {vm.node} could still write "
            "to them: use blixard vm migrate while that node is reachable"
        )
    return resolve_advice(state, vm)


def resolve_advice(state: ClusterState, vm: VmRecord) -> str:
    """Return advice to finish the VM's migration instead of failing over, or ''.

    The advice applies if the migration's target is reachable and already has the complete VM.
    """
    if vm.moving is UNSET:
        return ""
    migration = state.operations[vm.moving]
    if (
        migration.arrived is True
        and migration.source == vm.node
        and not unreachable_reason(state, migration.target)
    ):
        if state.level < RELEASE_0_20_LEVEL:  # The refusals of a released level are stored.
            return (
                f"node {migration.target} has a complete copy of VM {vm.name} from an unfinished "
                f"migration: blixard operation resolve {migration.id} --host-is-off finishes the "
                "migration without data loss"
            )
        resolve = advise(f"operation resolve {migration.id}", Confirmation.HOST_IS_OFF)
        return (
            f"node {migration.target} has a complete copy of VM {vm.name} from an unfinished "
            f"migration: {resolve} finishes the migration without data loss"
        )
    return ""


def power_after_failover(vm: VmRecord, *, stays_off: bool = False) -> Power:
    """Return the desired state after a failover. A paused guest boots, as its memory is lost."""
    return Power.STOPPED if stays_off or vm.deleting or vm.power is Power.STOPPED else Power.RUNNING


def has_shut_itself_down(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether a guest was started as requested, and has since stopped without a request.

    Such a guest stays off after a failover. A VM in the FAILED state does not count, because it has
    usually lost a disk and can run again after the failover.
    """
    stopped = vm.report.state is VmState.STOPPED and not node_load.is_on(vm, state.operations)
    return stopped and vm.power is not Power.STOPPED


def replica_on(state: ClusterState, vm: VmRecord, node: str) -> StandbyRecord | None:
    """Return the disks from which `node` would run the VM after a failover, or None."""
    return shared.as_replica(state, vm, node) if vm.location.is_shared else vm.standby_on(node)


def failover_sources(state: ClusterState, vm: VmRecord) -> list[StandbyRecord]:
    """Return `replica_on` for each node that has the VM's complete disks, best first."""
    if not vm.location.is_shared:
        return newest_replicas(state, vm)
    return sorted(
        shared.as_replicas(state, vm),
        key=lambda replica: (
            bool(unreachable_reason(state, replica.node)),
            # A node that lacks the VM's networks sorts later, but stays in the list. If the list
            # were empty, removing the VM's current node from the cluster would delete the VM.
            not has_networks_of(state, replica.node, vm),
            state.loads.get(replica.node, node_load.ZERO_LOAD).memory_mib
            / (state.nodes[replica.node].memory_mib or 1),
            replica.node,
        ),
    )


def newest_replicas(state: ClusterState, vm: VmRecord) -> list[StandbyRecord]:
    """Return the VM's complete replicas, newest first. Replicas on unreachable nodes come last."""
    return sorted(
        (replica for replica in vm.kept_standbys if replica.is_whole and replica.node != vm.node),
        key=lambda replica: (
            bool(unreachable_reason(state, replica.node)),
            -replica.taken_at_ms,
            replica.node,
        ),
    )


def fail_over_removed_node(state: ClusterState, node: str) -> ClusterState:
    """Return the state in which each VM of a removed node has failed over to its newest replica.

    The VMs stay stopped, because removing a node does not confirm that its host is off.
    """
    for vm in sorted(state.vms_on(node), key=lambda vm: vm.uuid):
        may_fail_over = not vm.deleting or can_delete_elsewhere(state, vm)
        if may_fail_over and (sources := failover_sources(state, vm)):
            state = transfer_to_replica(state, vm, sources[0], Power.STOPPED)
            state = notifications.with_failover(state, vm)
    return state


def record_after_failover(
    state: ClusterState,
    vm: VmRecord,
    replica: StandbyRecord,
    power: Power,
    *,
    is_old_disk: bool = False,
) -> VmRecord:
    """Return the VM's record after a failover, with only the disks and images still available."""
    spec = replace(vm.spec, disks=_transferred_disks(state, vm, replica, is_old_disk=is_old_disk))
    cdrom, drivers = vm.cdrom_sha256, vm.drivers_sha256
    if cdrom is not UNSET and not is_image_available(state, cdrom, vm.node):
        spec, cdrom = replace(spec, cdrom=""), UNSET
    if drivers is not UNSET and not is_image_available(state, drivers, vm.node):
        spec, drivers = replace(spec, drivers=""), UNSET
    epoch, is_shared = vm.permit_epoch + 1, vm.location.is_shared
    message = (
        "taking over the shared disks" if is_shared else "promoting the replica to the VM's disk"
    )
    # The snapshots are unusable if a volume that any of them includes is left behind.
    left_behind = {disk.volume for disk in vm.spec.disks if disk not in spec.disks}
    keeps_snapshots = is_shared and all(
        left_behind.issubset(vm.snapshot_scope(snapshot.name).later_volumes)
        for snapshot in vm.kept_snapshots
    )
    scopes = with_later_volumes(vm, replace(vm, spec=spec)).snapshot_scopes
    return replace(
        # Drop any replica on the old node. Such a replica exists only if the VM had failed over to
        # that node earlier, and the node never finished promoting the replica.
        replace(vm, standbys=UNSET) if is_shared else replica_rules.without_replica(vm, vm.node),
        spec=spec
        if is_shared
        else replace(spec, pool=requested_after_failover(state, spec.pool, replica)),
        root_location=_location_after_failover(vm.location, replica, is_shared=is_shared),
        cdrom_sha256=cdrom,
        drivers_sha256=drivers,
        node=replica.node,
        epoch=epoch,
        recovery=RecoveryRecord(
            source=vm.node,
            epoch=epoch,
            at_ms=state.clock_ms,
            copy_at_ms=replica.taken_at_ms,
            awaits_takeover=is_shared or UNSET,
            detached_volumes=detached_volumes.after_failover(state, vm, spec),
        ),
        power=power,
        power_generation=vm.power_generation + 1,
        revision=vm.revision + 1,
        config_revision=vm.config_revision + 1,
        report=VmReport(
            message=stored_message(state.level, message),
            power_generation=vm.power_generation,
        ),
        # A replica has the firmware state that belongs to its disks: none, before the first boot.
        firmware_state=without_losses(vm) if is_shared else UNSET,
        rollback=vm.rollback if is_shared else UNSET,
        logins=vm.logins if is_shared else logins.after_rollback(vm, replica.taken_at_ms),
        reboot_revision=UNSET,
        clone_target=UNSET,
        action=UNSET,
        snapshots=vm.snapshots if keeps_snapshots else UNSET,
        snapshot_scopes=scopes if keeps_snapshots else UNSET,
        revert=UNSET,
        detaching=UNSET,
        moving=UNSET,
        handover=UNSET,
        failover_attempt=UNSET,
    )


def _location_after_failover(
    old: DiskLocation, replica: StandbyRecord, *, is_shared: bool
) -> DiskLocation | UnsetType:
    """Return a disk's new location. A promoted replica stays in its pool."""
    if is_shared:
        return moves.abandoned(old)
    if old == DiskLocation() and not replica.pool:
        return UNSET
    return DiskLocation(pool=replica.pool or "", turn=old.turn + 1)


def _transferred_disks(
    state: ClusterState, vm: VmRecord, replica: StandbyRecord, *, is_old_disk: bool
) -> tuple[DiskSpec, ...]:
    """Return the VM's volumes that are in the replica, or are left out of it on purpose."""
    return tuple(
        disk
        for disk in vm.spec.disks
        if state.volumes[disk.volume].uuid in replica.volumes
        or _may_be_blank(vm, disk, is_old_disk=is_old_disk)
    )


def _may_be_blank(vm: VmRecord, disk: DiskSpec, *, is_old_disk: bool) -> bool:
    """The option ``replicate`` means nothing for an old disk or a shared pool."""
    return not (disk.is_replicated or is_old_disk or vm.location.is_shared)


def is_image_available(state: ClusterState, sha256: str, lost_node: str) -> bool:
    """Return whether a reachable node other than `lost_node` has an undamaged copy of the image."""
    nodes = {node for image in state.images_by_content(sha256) for node in image.sources}
    return any(node != lost_node and not unreachable_reason(state, node) for node in nodes)


def transfer_to_replica(
    state: ClusterState,
    vm: VmRecord,
    replica: StandbyRecord,
    power: Power,
    *,
    is_old_disk: bool = False,
) -> ClusterState:
    """Transfer the VM, its volumes and the run permit to the replica's node.

    :param is_old_disk: `replica` stands for an old disk to which the VM returns.
    """
    if not vm.location.is_shared:
        state = replaced_disks.with_diverged_replicas(state, state, vm, replica)
    disks = _transferred_disks(state, vm, replica, is_old_disk=is_old_disk)
    names = [disk.volume for disk in disks]
    reason = f"VM {vm.name} failed over to its replica"
    if vm.location.is_shared:
        reason = f"VM {vm.name} failed over to node {replica.node}"
    state = fence_old_node(state, vm, names, reason)
    new = record_after_failover(state, state.vms[vm.uuid], replica, power, is_old_disk=is_old_disk)
    if not vm.location.is_shared:  # Shared disks lose no acknowledged write.
        new = generation_id.renewed(state, new)
    for disk in disks:
        volume = state.volumes[disk.volume]
        if _may_be_blank(vm, disk, is_old_disk=is_old_disk):
            volume = excluded_volumes.after_failover(volume, replica, new.permit_epoch)
        location = _location_after_failover(
            volume.location, replica, is_shared=vm.location.is_shared
        )
        pool = volume.pool
        if not vm.location.is_shared:
            pool = requested_after_failover(state, pool or "", replica) or UNSET
        relocated = replace(volume, pool=pool, file_location=location)
        state = replace(state, volumes=state.volumes.insert(volume.name, relocated))
    return vm_table.put(
        _transfer_volumes(state, names, replica.node), addresses.drop_unusable_addresses(state, new)
    )


def fence_old_node(
    state: ClusterState, vm: VmRecord, volumes: Sequence[str], reason: str
) -> ClusterState:
    """Record the VM's files on its current node as an old disk, and return the new state.

    When that node sees the record, it must stop the guest and keep the files.

    The caller gives the VM to another node, with the next epoch of the run permit.

    :param volumes: the names of the volumes that the VM gets on its new node.
    :param reason: the message for an active migration of the VM, which fails as a result.
    """
    nodes_with_disks = [vm.node]
    if vm.moving is not UNSET:
        migration = state.operations[vm.moving]
        # The migration's other node may have complete disks that are newer than any replica.
        if migration.state is OperationState.COMPLETING:
            nodes_with_disks.append(migration.source)
        elif migration.arrived is True:
            nodes_with_disks.append(migration.target)
        state = operations.fail_migration(state, migration, reason)
    vm = state.vms[vm.uuid]
    for node in nodes_with_disks:
        # A volume that the VM leaves behind stays in use only on the VM's own node.
        keeps_none = node != vm.node and state.level >= ACTIVITIES_LEVEL
        names = [disk.volume for disk in vm.spec.disks] if keeps_none else volumes
        state = old_disks.record_old_disk(
            operations.cancel_cleanup(state, vm.uuid, node), vm, node, names
        )
    if vm.live_copy and state.level >= ACTIVITIES_LEVEL:
        left_behind = (name for name in vm.live_copy.volumes if name not in volumes)
        state = _with_unfinished_volumes(state, left_behind)
    return state


def _with_unfinished_volumes(state: ClusterState, names: Iterable[str]) -> ClusterState:
    """Mark the volumes of an abandoned live copy as lost, until their node finds complete files."""
    volumes = state.volumes
    for old in filter(None, map(volumes.get, names)):
        report = VolumeReport(
            state=VolumeState.FAILED,
            size_mib=old.size_mib,
            message="the VM left the node before the volume's data was copied",
            lost=True,
        )
        volumes = volumes.insert(old.name, replace(old, report=report, revision=old.revision + 1))
    return replace(state, volumes=volumes)


def _transfer_volumes(state: ClusterState, names: Sequence[str], node: str) -> ClusterState:
    """Return the state in which the volumes belong to `node` and are reconciled again."""
    volumes = state.volumes
    for name in names:
        old = volumes[name]
        volumes = volumes.insert(name, replace(old, node=node, revision=old.revision + 1))
    return replace(state, volumes=volumes)


def finish(state: ClusterState, command: c.Command, body: FinishRecovery) -> RuleResult:
    """Record that the replica was promoted to the VM's disks, so that the guest may start."""
    vm = permits.require_vm(state, body.uuid)
    if vm.recovery is UNSET or not vm.recovering or body.epoch != vm.permit_epoch:
        raise Refused(
            Code.CONFLICT, f"VM {vm.name} is not waiting for the promotion of that replica"
        )
    done = replace(vm.recovery, copy_at_ms=body.copy_at_ms, awaits_old_disk=UNSET)
    old_disk = state.old_disks.get(vm.returning_to)
    state = old_disks.after_return(state, vm)
    if done.awaits_takeover is True:
        done = replace(done, awaits_takeover=False)
    if body.unverified_bytes is not UNSET:
        done = replace(done, verification=VerificationRecord(total_bytes=body.unverified_bytes))
    state = _transfer_volumes(state, [disk.volume for disk in vm.spec.disks], vm.node)
    new = replace(
        replica_rules.without_replica(vm, vm.node), recovery=done, revision=vm.revision + 1
    )
    if old_disk and not vm.deleting:
        # Until now, the node has looked for each attached volume among the old disk's files.
        new = former_volumes.attach_again(state, new, old_disk)
    return vm_table.put(state, new), vm.uuid


def audit_fields(before: ClusterState, command: c.Command, body: RecoverVm) -> tuple[str, ...]:
    """Return the audit fields: both nodes, the kind of confirmation and the replica's time."""
    vm = before.vms.get(body.uuid)
    if vm is None:
        return (f"to={body.node}",)
    replica = vm.standby_on(body.node)
    evidence = f"host_is_off={vm.node}" if body.host_is_off else "disk_lost"
    if vm.is_handed_over:
        evidence = f"handed_over={vm.node}"
    return (
        f"from={vm.node}",
        f"to={body.node}",
        evidence if body.expired_renewal is UNSET else f"lease_expired={vm.node}",
        *(() if replica is None else (_replica_time_field(replica.taken_at_ms),)),
        *((f"pool={vm.location.pool}",) if vm.location.is_shared else ()),
        *(("forced",) if body.forced else ()),
    )


def finish_audit_fields(
    before: ClusterState, command: c.Command, body: FinishRecovery
) -> tuple[str, ...]:
    """Return the audit fields: the time of the replica that was actually promoted."""
    return (_replica_time_field(body.copy_at_ms),)


def _replica_time_field(at_ms: int) -> str:
    return f"copy_of={datetime.fromtimestamp(at_ms // 1000, UTC):%Y-%m-%dT%H:%M:%SZ}"
