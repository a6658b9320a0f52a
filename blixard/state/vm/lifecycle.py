"""Rules for creating, changing and deleting VMs, and for the reports of their nodes.

The proposer is the node that submitted a command to the log. A VM's power generation is a counter
that increases with each power request.
"""

from __future__ import annotations

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.errors import Code, Reason
from blixard.model.image import EMPTY_BASE_SHA256
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.resource_usage import taken
from blixard.model.replicated.secret import Sealed
from blixard.model.vm import Power, PowerAction, VmSpec, VmState, may_follow
from blixard.model.vm_fields import BY_NAME, Change, Field, change_of, differing
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import CHECKED_FIRST, Action, Activity
from blixard.state.activities.traits import is_rebuilding
from blixard.state.cluster import ClusterState
from blixard.state.images import records as images
from blixard.state.indexes import macs
from blixard.state.network import security_groups
from blixard.state.network import usage as networks
from blixard.state.outcome import Refused
from blixard.state.placement import affinity, platforms
from blixard.state.pools.disks import after_new_request
from blixard.state.replay_levels import (
    ADDRESSES_LEVEL,
    FIELD_CHANGE_LEVELS,
    IMAGE_NAMES_LEVEL,
    INSTALLATION_LEVEL,
    LIVE_CHANGES_LEVEL,
    LOST_DISKS_LEVEL,
    TAKEN_LEVEL,
    USER_DATA_LEVEL,
)
from blixard.state.tables import vms as vm_table
from blixard.state.vm import (
    addresses,
    clone_targets,
    clones,
    crashes,
    deletion_protection,
    forwards,
    generation_id,
    live_changes,
    logins,
    lost_disks,
    permits,
    restarts,
    retention,
    tenant_transfer,
)
from blixard.state.vm.noted_requests import DELETION, differences, with_requests
from blixard.state.vm.snapshots import volume_change_blocker, with_later_volumes
from blixard.state.vm.volumes import attach_volumes

RuleResult = tuple[ClusterState, str]


def create(
    state: ClusterState, command: c.Command, body: c.CreateVm, *, is_placed: bool = False
) -> RuleResult:
    """Create a VM.

    Its name and UUID must be free, its image must exist, and it must fit on its node.

    :param is_placed: the VM is already on its node, so placement groups cannot refuse the node.
    """
    vm = body.vm
    if (other := state.vm(vm.name)) is not None:
        status = "is being deleted" if other.deleting else "exists"
        raise Refused(
            Code.ALREADY_EXISTS,
            f"VM {vm.name} {status} already",
            field="spec.name",
            reason=Reason.NAME_IN_USE,
            key=vm.name,
        )
    if vm.uuid in state.vms:
        raise Refused(Code.CONFLICT, f"UUID {vm.uuid} is taken")
    if vm.uuid in state.deleted_vms:
        raise Refused(
            Code.ALREADY_EXISTS,
            f"a deleted VM still has the UUID {vm.uuid}: undelete or purge that VM, which "
            "'blixard vm deleted' lists",
        )
    has_empty_base = (vm.image, vm.image_sha256) == ("", EMPTY_BASE_SHA256)
    needs_image = not has_empty_base or command.level < INSTALLATION_LEVEL
    if needs_image and state.image_by_content(vm.image_sha256) is None:
        raise Refused(
            Code.CONFLICT, f"image {vm.image} was deleted concurrently", field="spec.image"
        )
    if command.level >= IMAGE_NAMES_LEVEL:
        images.check_image_references(state, None, vm)
    _check_fits(state, vm.node, vm.spec)
    # Otherwise a disk determines the node.
    if vm.clone_of is UNSET and not (vm.was_undeleted or is_placed):
        affinity.check(state, command, vm, vm.node)
    clones.check_source(state, vm, body.source_tenant)
    vm = clone_targets.with_checked_target(state, command, vm)
    if (vm.report.power_generation and not vm.was_undeleted) or vm.deleting:
        raise Refused(Code.INVALID_ARGUMENT, "a new VM must be in its initial state")
    if command.level >= macs.UNIQUE_LEVEL:
        macs.check_unique(state.macs, vm.uuid, (), vm.spec.nics)
    forwards.check(state, (), vm.spec.nics)
    state = platforms.ensure_for_new_vm(state, command, body.platform, vm.platform)
    if state.last_network_number:
        networks.check(state, vm, None)
    if command.level >= ADDRESSES_LEVEL:
        addresses.check(state, vm, ())
    security_groups.check_vm(state, vm, None)
    state, vm = attach_volumes(state, None, generation_id.renewed(state, vm), body.volumes)
    return vm_table.put(state, vm), vm.uuid


def _check_fits(state: ClusterState, node_name: str, spec: VmSpec) -> None:
    node = state.nodes.get(node_name)
    if node is None:
        raise Refused(Code.CONFLICT, f"node {node_name} is not a member")
    if spec.most_memory_mib > node.memory_mib:
        raise Refused(
            Code.RESOURCE_EXHAUSTED,
            f"{spec.most_memory_mib} MiB do not fit: node {node.name} has {node.memory_mib} MiB",
            field="spec.max_memory_mib" if spec.max_memory_mib else "spec.memory_mib",
        )


def change(state: ClusterState, command: c.Command, body: c.ChangeVm) -> RuleResult:
    """Change a VM's spec or power state, unless the VM has changed since the proposer read it."""
    vm = permits.require_vm(state, body.uuid)
    if reason := vm_activities.blocker(state, vm, Action.CHANGE, ignoring=CHECKED_FIRST):
        raise Refused(Code.FAILED_PRECONDITION, reason)
    if vm.revision != body.expect_revision:
        raise Refused(Code.CONFLICT, f"VM {vm.name} was changed concurrently")
    fields = differing(vm.spec, body.spec)
    for field in fields:
        if _is_immutable(field, vm, command, body):
            raise Refused(
                Code.FAILED_PRECONDITION,
                f"cannot change on an existing VM: delete {vm.name} and create it again",
                field=f"spec.{field.name}",
            )
    _check_fits(state, vm.node, body.spec)
    if body.disk_bytes and body.disk_bytes < vm.disk_bytes:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"{body.disk_bytes} bytes is less than the size of the disk of {vm.name}: a disk "
            "cannot shrink",
            field="spec.disk_mib",
        )
    nics_changed = body.spec.nics != vm.spec.nics
    if nics_changed and command.level >= macs.UNIQUE_LEVEL:
        macs.check_unique(state.macs, vm.uuid, vm.spec.nics, body.spec.nics)
    if nics_changed and command.level >= ADDRESSES_LEVEL:
        addresses.check(state, replace(vm, spec=body.spec), vm.spec.nics)
    if nics_changed:
        forwards.check(state, vm.spec.nics, body.spec.nics)
    if reason := volume_change_blocker(state, vm, body.spec, command.level):
        raise Refused(Code.FAILED_PRECONDITION, reason, field="spec.disks")
    if reason := clones.change_blocker(state, vm, body):
        raise Refused(Code.FAILED_PRECONDITION, reason, field="name")
    changed = replace(
        vm,
        spec=body.spec,
        revision=vm.revision + 1,
        disk_bytes=body.disk_bytes or vm.disk_bytes,
        cdrom_sha256=_cdrom_sha256(vm, body),
        drivers_sha256=body.drivers_after(vm),
    )
    if not vm.generation_uuid:
        changed = generation_id.renewed(state, changed)
    if body.spec.pool != vm.spec.pool:
        changed = replace(changed, root_location=after_new_request(vm.root_location, command.level))
    disc_changed = (body.spec.cdrom, body.spec.drivers) != (vm.spec.cdrom, vm.spec.drivers)
    if disc_changed and command.level >= IMAGE_NAMES_LEVEL:
        images.check_image_references(state, vm, changed)
    if body.user_data is not UNSET:
        changed = replace(changed, sealed_user_data=_new_user_data(vm, command, body.user_data))
        fields.append(BY_NAME["user_data"])
    if body.logins is not UNSET:
        changed = replace(changed, logins=logins.after_change(vm, body.logins))
    changed = restarts.with_updated_revisions(vm, changed, fields)
    if body.platform is not UNSET:
        platforms.check_exists(state, body.platform or UNSET)
        changed = restarts.with_platform(state, vm, changed, body.platform)
    changed = restarts.track(state, command.level, vm, changed)
    _check_activities(state, vm, changed, body)
    if command.level >= TAKEN_LEVEL and not vm.settled and vm.power is not Power.STOPPED:
        # The node may be starting the guest with the old spec and not have reported it yet. Until
        # the next report, count the old vCPUs and memory as in use.
        old_size = taken(vm)
        if old_size != taken(changed):
            presumed = replace(vm.report, vcpus=old_size.vcpus, memory_mib=old_size.memory_mib)
            changed = replace(changed, report=presumed)
    state, changed = attach_volumes(state, vm, with_later_volumes(vm, changed), body.volumes)
    if body.power is not None:
        changed = replace(
            changed,
            power=body.power,
            power_generation=vm.power_generation + _power_generations(body),
            stop_force=body.stop_force,
            stop_timeout_seconds=body.stop_timeout_seconds,
            action=UNSET if body.action is None else body.action,
        )
    if body.home is not UNSET:
        if body.home and body.home not in state.nodes:
            raise Refused(Code.CONFLICT, f"node {body.home} is not a member", field="on_node")
        changed = replace(changed, home=body.home or UNSET)
        if body.home == vm.node and vm.moving is UNSET:
            changed = clone_targets.as_placed(changed)
    state, changed = tenant_transfer.apply(state, changed, body)
    if state.last_network_number and (nics_changed or changed.owner != vm.owner):
        networks.check(state, changed, vm)
    security_groups.check_vm(state, changed, vm)
    if body.new_name:
        changed = _with_new_name(state, changed, body.new_name)
    if command.level >= LIVE_CHANGES_LEVEL:
        changed = live_changes.track(vm, changed, fields)
    state = with_requests(state, vm.uuid, differences(vm, changed))
    return vm_table.put(state, changed), vm.uuid


def _check_activities(
    state: ClusterState, vm: VmRecord, changed: VmRecord, body: c.ChangeVm
) -> None:
    if body.disk_bytes:
        vm_activities.check(state, vm, Action.GROW_ROOT_DISK, ignoring=CHECKED_FIRST)
    if changed.config_revision != vm.config_revision:
        vm_activities.check(state, vm, Action.RECONFIGURE, ignoring=CHECKED_FIRST)
        if body.spec.disks != vm.spec.disks:
            # `volume_change_blocker` knows which changes matter to a snapshot.
            checked = (*CHECKED_FIRST, Activity.REVERT, Activity.SNAPSHOT)
            vm_activities.check(state, vm, Action.CHANGE_VOLUMES, ignoring=checked)


def _new_user_data(vm: VmRecord, command: c.Command, given: Sealed | None) -> Sealed | UnsetType:
    if command.level < USER_DATA_LEVEL:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"cannot change on an existing VM: delete {vm.name} and create it again",
            field="spec.user_data",
        )
    return UNSET if given is None else given


def _cdrom_sha256(vm: VmRecord, body: c.ChangeVm) -> str | UnsetType:
    """Return the SHA-256 of the CD-ROM image.

    If the image's name is unchanged, the VM keeps the SHA-256 that it already has.
    """
    return vm.cdrom_sha256 if body.spec.cdrom == vm.spec.cdrom else body.cdrom_sha256 or UNSET


def _with_new_name(state: ClusterState, vm: VmRecord, name: str) -> VmRecord:
    """Return the VM under a new, unused name. The guest and its host name do not change."""
    if (other := state.vm(name)) is not None:
        status = "is being deleted" if other.deleting else "exists"
        raise Refused(
            Code.ALREADY_EXISTS,
            f"VM {name} {status} already",
            field="new_name",
            reason=Reason.NAME_IN_USE,
            key=name,
        )
    return replace(vm, name=name, spec=replace(vm.spec, name=name))


def _is_immutable(field: Field, vm: VmRecord, command: c.Command, body: c.ChangeVm) -> bool:
    """Return whether the command is forbidden to change the field.

    A command can change `disk_mib` only if it also sets `disk_bytes`.
    """
    if FIELD_CHANGE_LEVELS.get(field.name, 1) > command.level or (
        field.name == "disk_mib" and not body.disk_bytes
    ):
        return True
    return change_of(field, vm.spec, body.spec) is Change.NEVER


def _power_generations(body: c.ChangeVm) -> int:
    """Return how many power generations the change takes. A restart takes two: off, then on."""
    return 2 if body.action is PowerAction.RESTART else 1


def delete(state: ClusterState, command: c.Command, body: c.DeleteVm) -> RuleResult:
    """Mark a VM for deletion. Repeating the command only changes how the guest is stopped."""
    vm = permits.require_vm(state, body.uuid)
    if body.expect_revision not in {0, vm.revision}:
        raise Refused(Code.CONFLICT, f"VM {vm.name} was changed concurrently")
    deletion_protection.check([vm], "name")
    vm_activities.check(state, vm, Action.DELETE, ignoring=CHECKED_FIRST)
    changed = replace(
        vm,
        deleting=True,
        retention_seconds=retention.seconds_for(state, vm),
        stop_force=body.stop_force,
        stop_timeout_seconds=body.stop_timeout_seconds,
        revision=vm.revision + 1,
    )
    return vm_table.put(with_requests(state, vm.uuid, [DELETION]), changed), vm.uuid


def remove(state: ClusterState, command: c.Command, body: c.RemoveVm) -> RuleResult:
    """Remove the record of a VM that its node has deleted."""
    vm = permits.require_vm(state, body.uuid)
    if not vm.deleting:
        raise Refused(Code.FAILED_PRECONDITION, f"VM {vm.name} is not being deleted")
    state = retention.without_replaced_disks(_without_temporary_volumes(state, vm), vm)
    return vm_table.remove(clones.release_cloned_volumes(state, vm, deleting=True), vm), vm.uuid


def _without_temporary_volumes(state: ClusterState, vm: VmRecord) -> ClusterState:
    """Return the state in which the volumes of a drill or a live copy are marked for deletion."""
    if not (origin := vm.drill or vm.live_copy):
        return state
    volumes = state.volumes
    for old in filter(None, map(volumes.get, origin.volumes)):
        volumes = volumes.insert(old.name, replace(old, deleting=True, revision=old.revision + 1))
    return replace(state, volumes=volumes)


def report(state: ClusterState, command: c.Command, body: c.ReportVm) -> RuleResult:
    """Record the observed state that the VM's node reports, if the transition is legal."""
    vm = permits.require_vm(state, body.uuid)
    if is_rebuilding(state, vm):  # A report of the former disk would make the new disk seem lost.
        raise Refused(Code.CONFLICT, f"VM {vm.name} was changed concurrently")
    if not may_follow(vm.report.state, body.report.state):
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"VM {vm.name} cannot go from {vm.report.state} to {body.report.state}",
        )
    if body.report.power_generation > vm.power_generation:
        raise Refused(
            Code.INVALID_ARGUMENT, "the report refers to a power request that was never made"
        )
    reported = replace(vm, report=body.report, unexamined=body.unexamined)
    if body.shutdown_overdue or vm.shutdown_overdue:
        reported = _with_overdue_shutdown(vm, reported, body.shutdown_overdue)
    reported = restarts.with_start_counted(vm, reported)
    record_end = crashes.with_fencing_recorded if body.fenced else crashes.with_crash_recorded
    reported = record_end(vm, reported, state.clock_ms)
    if vm.failover_attempt and reported.state in {VmState.RUNNING, VmState.PAUSED, VmState.STOPPED}:
        reported = replace(reported, failover_attempt=UNSET)
    if command.level >= LOST_DISKS_LEVEL:
        reported = lost_disks.with_creation_tracked(vm, reported)
    if vm.awaited_addresses:
        reported = live_changes.with_awaited_addresses(reported, vm.awaited_addresses)
    return vm_table.put(state, reported), vm.uuid


def _with_overdue_shutdown(old: VmRecord, new: VmRecord, is_overdue: bool | UnsetType) -> VmRecord:
    """Return `new` with a desired power state that follows a guest whose stop has failed.

    A guest that keeps running must count as on: a failover or a migration would leave it off.
    """
    new = replace(new, shutdown_overdue=is_overdue)
    if new.has_overdue_shutdown and new.power is Power.STOPPED:
        return replace(new, power=Power.RUNNING)
    has_shut_down = old.has_overdue_shutdown and new.report.state is VmState.STOPPED
    if has_shut_down and new.action is not PowerAction.RESTART:
        return replace(new, power=Power.STOPPED)
    return new


def encrypt_user_data(state: ClusterState, command: c.Command, body: c.SealVm) -> RuleResult:
    """Replace plaintext user-data with its encrypted form. The guest sees no difference."""
    vm = permits.require_vm(state, body.uuid)
    if not vm.spec.user_data:
        raise Refused(Code.FAILED_PRECONDITION, f"VM {vm.name} has no unencrypted secret")
    sealed = replace(vm, spec=replace(vm.spec, user_data=""), sealed_user_data=body.user_data)
    return vm_table.put(state, sealed), vm.uuid


def audit_guest_access(
    state: ClusterState, command: c.Command, body: c.NoteGuestAccess
) -> RuleResult:
    """Check that the VM exists and change nothing. The command only produces an audit record."""
    vm = permits.require_vm(state, body.uuid)
    if vm.deleting:
        raise Refused(Code.FAILED_PRECONDITION, f"VM {vm.name} is being deleted")
    return state, vm.uuid
