"""The rule that returns a VM to an old disk: a failover whose source is not a replica.

See docs/design/replication.md#returning-to-an-old-disk.
"""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.pool import DiskLocation
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.standby import StandbyRecord
from blixard.model.vm import Power
from blixard.model.vm_recovery import (
    OldDiskCause,
    OldDiskRecord,
    ReturnToOldDisk,
)
from blixard.model.volume import MIB
from blixard.state import failover, notifications
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import CLONE_SOURCES, Action, Activity
from blixard.state.cluster import ClusterState
from blixard.state.liveness import unreachable_reason
from blixard.state.outcome import Refused
from blixard.state.placement import affinity, capacity
from blixard.state.placement.cordons import cordon_message
from blixard.state.pools import ceph_clients
from blixard.state.pools.disks import disks_of, is_shared
from blixard.state.replay_levels import (
    ACTIVITIES_LEVEL,
    OLD_DISK_RETURN_LEVEL,
    OWNERSHIP_LEVEL,
    RELEASE_0_20_LEVEL,
)
from blixard.state.replication import former_roots, former_volumes, old_disks, replaced_disks
from blixard.state.replication.last_copies import is_being_removed
from blixard.state.replication.old_disk_contents import ROOT, disk_pools, shared_pools
from blixard.state.tables import vms as vm_table
from blixard.state.tables.operations import leftover_operation
from blixard.state.vm import handover, permits
from blixard.state.vm.firmware_state import without_losses
from blixard.state.vm.verification import is_verifying


def return_to_old_disk(
    state: ClusterState, command: c.Command, body: ReturnToOldDisk
) -> tuple[ClusterState, str]:
    """Give the VM to the old disk's node, if no guest can be running on the current disks."""
    vm = permits.require_vm(state, body.uuid)
    old_disk = state.old_disks.get(body.old_disk)
    if vm.revision != body.expect_revision or old_disk is None or old_disk.vm != vm.uuid:
        raise Refused(Code.CONFLICT, f"VM {vm.name} was changed concurrently")
    check_fenced(state, vm, body)
    if reason := return_blocker(state, vm, old_disk, host_is_off=body.host_is_off):
        raise Refused(Code.FAILED_PRECONDITION, reason, field="old_disk")
    if not body.forced and (reason := cordon_message(state, old_disk.node)):
        raise Refused(Code.FAILED_PRECONDITION, reason, field="old_disk")
    before = state
    state = transfer(state, vm, old_disk, Power.RUNNING if body.starts else Power.STOPPED)
    state = former_volumes.remember(before, state, vm)
    if not body.host_is_off:  # Otherwise nobody can see which writes the VM leaves behind.
        # A return must not take a rebuild's disk out of the tenant's quota.
        is_counted = old_disk.cause is OldDiskCause.REBUILD and keeps_volumes(vm, old_disk)
        cause = OldDiskCause.REBUILD if is_counted else OldDiskCause.RETURN
        state = replaced_disks.with_expiry(before, state, cause)
    if not body.forced:
        affinity.check(state, command, vm, old_disk.node)
    shortage = capacity.compute_blocker(state, old_disk.node, state.vms[vm.uuid])
    if shortage and state.placement_rules.enforced:
        raise Refused(Code.RESOURCE_EXHAUSTED, shortage, field="old_disk")
    if vm.is_handed_over:
        state = handover.with_old_disk_marked(state, vm)
    return notifications.with_failover(state, vm), vm.uuid


def check_fenced(state: ClusterState, vm: VmRecord, body: ReturnToOldDisk) -> None:
    """Refuse a return while a guest may run, or may be started, on the VM's current node."""
    if body.host_is_off:
        if not unreachable_reason(state, vm.node):
            raise Refused(Code.CONFLICT, f"node {vm.node} is reachable")
    elif not (vm.is_handed_over or cannot_start(vm)):
        raise Refused(Code.CONFLICT, f"node {vm.node} has not ended the guest of VM {vm.name} yet")


def cannot_start(vm: VmRecord) -> bool:
    """Return whether the guest is off, and its node starts it only at a later revision."""
    return vm.recovering or (vm.power is Power.STOPPED and vm.settled and bool(vm.rest))


def return_blocker(
    state: ClusterState, vm: VmRecord, old_disk: OldDiskRecord, *, host_is_off: bool
) -> str:
    """Return why the VM cannot return to one of its old disks now, or ''."""
    if old_disk.node not in state.nodes:
        return f"node {old_disk.node} has left the cluster: join that node again first"
    if state.level >= ACTIVITIES_LEVEL and is_being_removed(state, old_disk):
        return f"old disk {old_disk.id} is being deleted"
    is_fenced = host_is_off or vm.is_handed_over
    action = Action.RETURN_FENCED if host_is_off else Action.RETURN
    if host_is_off and state.level < ACTIVITIES_LEVEL:
        action = Action.FAIL_OVER_FENCED
    # These activities matter only while the guest has yet to be ended.
    later = (Activity.HANDOVER, Activity.RESTORE, Activity.DISK_MOVE, *CLONE_SOURCES)
    local = _as_local(state, vm, old_disk).vms[vm.uuid] if vm.location.is_shared else vm
    return (
        unreachable_reason(state, old_disk.node)
        or old_disks.old_files_blocker(state, vm, old_disk.node)
        or _content_blocker(state, vm, old_disk)
        or _kept_volumes_blocker(state, vm, old_disk, host_is_off=host_is_off)
        or failover.departure_blocker(state, local, action, host_is_off=host_is_off, ignoring=later)
        or ("" if is_fenced else handover.busy_reason(state, vm, action))
    )


def _kept_volumes_blocker(
    state: ClusterState, vm: VmRecord, old_disk: OldDiskRecord, *, host_is_off: bool
) -> str:
    """Return why the VM cannot keep its volumes beside a former root disk, or ''."""
    if host_is_off or not (old_disk.is_root_only and vm.spec.disks):
        return ""
    pending = state.old_disks.get(vm.returning_to)
    awaits_volumes = vm.recovering and not (pending and pending.is_root_only)
    if awaits_volumes or vm.restoring or is_verifying(vm):
        return f"the volumes of VM {vm.name} are still being recovered: try again later"
    if vm.kept_snapshots:
        return f"the snapshots of VM {vm.name} would remain in its volumes: delete them first"
    return former_roots.volumes_blocker(vm, old_disk)


def _content_blocker(state: ClusterState, vm: VmRecord, old_disk: OldDiskRecord) -> str:
    """Return why the old disk's files cannot take the place of the VM's disks, or ''."""
    pools = disk_pools(state, old_disk)
    if ROOT not in pools:
        return (
            f"old disk {old_disk.id} has no complete root disk: save the data that you need from "
            "the files in 'blixard vm old-disk list'"
        )
    if old_disk.origin and old_disk.origin.image:
        key, sha256 = old_disk.origin.image.key, old_disk.origin.image_sha256
        if key and not (key in state.images and state.images[key].sha256 == sha256):
            return f"old disk {old_disk.id} needs image {key}: import it again (sha256 {sha256})"
    elif old_disk.origin and old_disk.origin.image_sha256 != vm.image_sha256:
        return (
            f"VM {vm.name} was restored with another base image than that of old disk "
            f"{old_disk.id}: import the old disk's file as an image instead"
        )
    if old_disk.origin and old_disk.origin.disk_bytes > vm.disk_bytes:
        size_mib = -(-old_disk.origin.disk_bytes // MIB)
        return f"old disk {old_disk.id} has {size_mib} MiB: grow the VM's root disk first"
    if vm.returning_to == old_disk.id:
        return f"VM {vm.name} is already returning to old disk {old_disk.id}"
    if reason := _shared_disks_blocker(state, vm, old_disk):
        return reason
    operation = leftover_operation(state, vm.uuid, old_disk.node)
    migration = state.operations.get(vm.moving or "")
    if migration is not None and old_disk.node in {migration.source, migration.target}:
        operation = migration.id
    if operation:  # The operation's cleanup would remove the files that the return puts back.
        return (
            f"node {old_disk.node} has files of VM {vm.name} from migration {operation}: wait for "
            "that operation, or cancel it"
        )
    return ""


def _shared_disks_blocker(state: ClusterState, vm: VmRecord, old_disk: OldDiskRecord) -> str:
    """Only the VM's own node can rename disks in a shared pool without fencing another host."""
    pools = disk_pools(state, old_disk)
    current = [d for d in disks_of(state, vm) if d.location.is_shared and d.ref.volume in pools]
    if current and state.level < RELEASE_0_20_LEVEL:
        return (
            f"{current[0].description} is in the shared pool {current[0].location.pool}, which "
            "cannot keep an old disk: move the disk to local storage first"
        )
    kept = shared_pools(state, old_disk)
    if (current or kept) and vm.node != old_disk.node:
        return (
            f"the return replaces disks in a shared pool, so VM {vm.name} must be on node "
            f"{old_disk.node}: migrate the VM, or fail it over to that node, first"
        )
    if current and vm.kept_snapshots:
        return f"the snapshots of VM {vm.name} would remain in a shared pool: delete them first"
    if kept and vm.spec.protect.copies:
        return f"old disk {old_disk.id} is in a shared pool: set protect.copies to 0 first"
    return ""


def _as_local(state: ClusterState, vm: VmRecord, old_disk: OldDiskRecord) -> ClusterState:
    """Treat the shared disks that a return replaces as local, so that they stay behind."""
    for disk in disks_of(state, vm):
        if disk.location.is_shared and disk.ref.volume in disk_pools(state, old_disk):
            location = replace(disk.location, is_shared=False)
            if name := disk.ref.volume:
                volume = replace(state.volumes[name], file_location=location)
                state = replace(state, volumes=state.volumes.insert(name, volume))
            else:
                state = vm_table.put(state, replace(vm, root_location=location))
    return state


def transfer(
    state: ClusterState, vm: VmRecord, old_disk: OldDiskRecord, power: Power
) -> ClusterState:
    """Give the VM the old disk's files, and the image on which they are based."""
    move = _swap_root_disk if keeps_volumes(vm, old_disk) else _transfer_disks
    state = move(state, vm, old_disk, power)
    if (origin := old_disk.origin) and origin.image:
        return former_roots.with_new_root(state, vm, origin.image, origin.image_sha256)
    return state


def keeps_volumes(vm: VmRecord, old_disk: OldDiskRecord) -> bool:
    """Return whether a return replaces only the root disk, and leaves the volumes as they are."""
    return old_disk.is_root_only and old_disk.node == vm.node


def _swap_root_disk(
    state: ClusterState, vm: VmRecord, old_disk: OldDiskRecord, power: Power
) -> ClusterState:
    """Transfer the VM as if it had no volumes, and then give it its volumes and discs back."""
    bare = replace(vm, spec=replace(vm.spec, disks=()))
    after = _transfer_disks(vm_table.put(state, bare), bare, old_disk, power)
    new = after.vms[vm.uuid]
    spec = replace(vm.spec, pool=new.spec.pool)
    new = replace(new, spec=spec, cdrom_sha256=vm.cdrom_sha256, drivers_sha256=vm.drivers_sha256)
    return vm_table.put(former_roots.with_root_only(state, after), new)


def _transfer_disks(
    state: ClusterState, vm: VmRecord, old_disk: OldDiskRecord, power: Power
) -> ClusterState:
    """Transfer the VM, the volumes in the old disk and the run permit to the old disk's node.

    Volumes are matched by name, because a restore gives them new UUIDs.
    """
    pools = disk_pools(state, old_disk)
    if state.level >= RELEASE_0_20_LEVEL:
        state = _as_local(state, vm, old_disk)
        if vm.node == old_disk.node:
            state = ceph_clients.after_migration(state, vm.uuid, vm.permit_epoch)
        vm = state.vms[vm.uuid]
    volumes = [state.volumes[disk.volume] for disk in vm.spec.disks if disk.volume in pools]
    names = {volume.uuid: volume.name for volume in volumes}
    source = StandbyRecord(
        node=old_disk.node,
        taken_at_ms=old_disk.data_at_ms,
        volumes=tuple(sorted(names)),
        pool=pools[ROOT] or UNSET,
    )
    state = failover.transfer_to_replica(state, vm, source, power, is_old_disk=True)
    for volume in volumes:  # Unlike a replica, an old disk can be spread over several pools.
        pool, turn = pools[volume.name], volume.location.turn + 1
        location = DiskLocation(pool=pool, is_shared=is_shared(state, pool), turn=turn)
        moved = replace(state.volumes[volume.name], file_location=location)
        state = replace(state, volumes=state.volumes.insert(volume.name, moved))
    # If the VM leaves before the return is complete, the node sets these volumes aside again.
    claimed = replace(old_disk, volumes=names, deleting=False, data_lost=UNSET)
    state = replace(state, old_disks=state.old_disks.insert(claimed.id, claimed))
    new = state.vms[vm.uuid]
    if is_shared(state, pools[ROOT]):
        new = replace(new, root_location=replace(new.location, is_shared=True))
    assert new.recovery, "a failover has begun"
    recovery = replace(
        new.recovery,
        old_disk=old_disk.id,
        awaits_old_disk=True,
        verification=old_disk.origin.verification if old_disk.origin else UNSET,
    )
    report = replace(new.report, message=f"returning to old disk {old_disk.id}")
    # The old disk supersedes any restored or blank disk that the former node had yet to install.
    kept = [Activity.LIVE_COPY] if state.level < ACTIVITIES_LEVEL else []
    new = vm_activities.after_leaving_disks(new, ignoring=kept)
    new = replace(new, root_disk_created=UNSET, firmware_state=without_losses(vm))
    return vm_table.put(state, replace(new, recovery=recovery, report=report))


def return_from_removed_node(state: ClusterState, node: str) -> ClusterState:
    """Return each remaining VM of a removed node to its best old disk on another node.

    The VMs stay stopped, because removing a node does not confirm that its host is off.
    """
    if state.level < OLD_DISK_RETURN_LEVEL:
        return state
    for vm in sorted(state.vms_on(node), key=lambda vm: vm.uuid):
        candidates = [
            old_disk
            for old_disk in old_disks.disks_using_space(state)
            if old_disk.vm == vm.uuid and old_disk.node != node and not vm.deleting
            if not (old_disk.data_lost or _content_blocker(state, vm, old_disk))
            if not old_disk.is_root_only  # Only a caller may undo a rebuild.
            if old_disk.owner == vm.owner or state.level < OWNERSHIP_LEVEL
        ]
        if candidates:
            # This order is part of a replicated rule, so it must not change with `rank_points`.
            best = max(candidates, key=lambda old: (not old.is_damaged, old.data_at_ms, old.id))
            state = notifications.with_failover(transfer(state, vm, best, Power.STOPPED), vm)
    return state


def audit_fields(
    before: ClusterState, command: c.Command, body: ReturnToOldDisk
) -> tuple[str, ...]:
    """Return the audit fields: the old disk, both nodes and the kind of confirmation."""
    vm, old_disk = before.vms.get(body.uuid), before.old_disks.get(body.old_disk)
    if vm is None or old_disk is None:
        return (f"old_disk={body.old_disk}",)
    return (
        f"old_disk={old_disk.id}",
        f"from={vm.node}",
        f"to={old_disk.node}",
        f"host_is_off={vm.node}" if body.host_is_off else f"guest_ended={vm.node}",
        *(("forced",) if body.forced else ()),
    )
