"""Rules for creating, deleting and reverting to VM snapshots."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.hardware import DiskBus
from blixard.model.pool import DEFAULT_POOL, describe_pool
from blixard.model.replicated import commands as c
from blixard.model.replicated import former_settings as former
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.resource_usage import taken
from blixard.model.replicated.snapshots import (
    SNAPSHOTS_MAX,
    RevertOrder,
    SnapshotRecord,
    SnapshotScope,
)
from blixard.model.vm import Power, PowerAction, SnapshotState, VmSpec
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import CHECKED_FIRST, EXCLUSIVE, Action, Activity
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.pools.capabilities import memory_snapshot_blocker, pool_that_drops_snapshots
from blixard.state.pools.disks import disks_of
from blixard.state.replay_levels import (
    IMAGE_NAMES_LEVEL,
    RELEASE_0_20_LEVEL,
    SNAPSHOT_DISKS_LEVEL,
    SNAPSHOT_MIGRATION_LEVEL,
    TAKEN_LEVEL,
)
from blixard.state.tables import vms as vm_table
from blixard.state.vm import generation_id, logins, permits
from blixard.state.vm.clones import (
    OFF_STATES,
    saved_memory_blocker,
)

RuleResult = tuple[ClusterState, str]

REVERT_GENERATIONS = 2
"""A revert advances the VM's counter of power requests (its power generation) by two.

For the first generation, the node puts a marker into the libvirt domain's definition. For the
second, the node performs the revert, which replaces the definition and so removes the marker. If
the node crashes and then still finds the marker, the revert has not happened yet.
"""


def create(state: ClusterState, command: c.Command, body: c.CreateVmSnapshot) -> RuleResult:
    """Request a snapshot, if its name is free and the VM is below the snapshot limit.

    Refused while the guest may still hold a detached volume, because a revert would attach that
    volume again. See `volume_change_blocker`.
    """
    vm = _require_vm_at_revision(state, body.uuid, body.expect_revision, Action.TAKE_SNAPSHOT)
    old = find_snapshot(vm, body.name)
    if old is not None and old.state is not SnapshotState.FAILED:
        raise Refused(
            Code.ALREADY_EXISTS,
            f"VM {vm.name} already has a snapshot {body.name}",
            field="snapshot",
        )
    vm_activities.check(state, vm, Action.TAKE_SNAPSHOT, ignoring=CHECKED_FIRST)
    if command.level < SNAPSHOT_DISKS_LEVEL:
        _check_no_pending_move(state, vm)
    _check_drivers(state, vm, disk_only=body.disk_only is True)
    if reason := saved_memory_blocker(vm):
        raise Refused(Code.FAILED_PRECONDITION, reason, field="name")
    if vm.spec.tpm and command.level < SNAPSHOT_MIGRATION_LEVEL:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"VM {vm.name} has a TPM, whose keys a snapshot would not hold: export the VM instead",
            field="name",
        )
    if vm.detaching is not UNSET:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"the guest of VM {vm.name} has not released {', '.join(vm.detaching)} yet, which the "
            "snapshot would include: wait until the guest has done so",
            field="name",
        )
    others = tuple(snapshot for snapshot in vm.kept_snapshots if snapshot.name != body.name)
    if len(others) >= SNAPSHOTS_MAX:
        raise Refused(
            Code.RESOURCE_EXHAUSTED,
            f"VM {vm.name} has the maximum of {len(others)} snapshots: delete one first",
            field="snapshot",
        )
    new = SnapshotRecord(
        name=body.name,
        description=body.description,
        after=vm.power_generation,
        created_at_ms=state.clock_ms,
    )
    if command.level >= IMAGE_NAMES_LEVEL and vm.cdrom_sha256 is not UNSET:
        new = replace(new, disc=vm.spec.cdrom, disc_sha256=vm.cdrom_sha256)
    if vm.drivers_sha256 is not UNSET:
        new = replace(new, drivers=(vm.spec.drivers, vm.drivers_sha256))
    scope = SnapshotScope(disk_only=body.disk_only is True)
    if command.level >= RELEASE_0_20_LEVEL and not scope.disk_only:
        scope = replace(scope, addresses=_guest_addresses(vm) or UNSET)
    vm = _with_scopes(vm, {body.name: scope})
    return _put(state, replace(vm, snapshots=(*others, new), revision=vm.revision + 1))


def _guest_addresses(vm: VmRecord) -> tuple[str, ...]:
    """Return the static addresses, and the reported ones if the interfaces may not list them."""
    may_have_others = vm.spec.network_config or _may_have_former_nics(vm)
    return tuple(sorted({*vm.spec.static_ips, *(vm.report.addresses if may_have_others else ())}))


def _may_have_former_nics(vm: VmRecord) -> bool:
    boot, history = vm.report.boot_revision, vm.former_settings or ()
    if boot >= vm.needs_boot_of:
        return False
    is_known = former.explains(history, boot, vm.needs_boot_of)
    return not is_known or "nics" in vm.restart_fields


def _check_drivers(state: ClusterState, vm: VmRecord, *, disk_only: bool) -> None:
    """Refuse a snapshot that the storage driver of one of the VM's disks cannot keep."""
    for disk in disks_of(state, vm):
        if pool := pool_that_drops_snapshots(state, disk):
            raise Refused(
                Code.FAILED_PRECONDITION,
                f"{disk.description} is moving to another pool, and snapshots cannot move into or "
                f"out of pool {pool}: wait until the move has ended",
                field="name",
            )
    # The snapshot is taken after any pending power request has been carried out.
    is_off = vm.state in OFF_STATES if vm.settled else vm.power is Power.STOPPED
    if not (disk_only or is_off) and (reason := memory_snapshot_blocker(state, vm)):
        raise Refused(Code.FAILED_PRECONDITION, reason, field="disk_only")
    if not (disk_only or is_off) and vm.has_devices:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"VM {vm.name} has host devices, whose state cannot be saved with the memory: take a "
            "disk-only snapshot, or stop the VM",
            field="disk_only",
        )


def delete(state: ClusterState, command: c.Command, body: c.DeleteVmSnapshot) -> RuleResult:
    """Request a snapshot's deletion, unless the VM is being reverted to that snapshot."""
    vm = _require_vm_at_revision(state, body.uuid, body.expect_revision, Action.DELETE_SNAPSHOT)
    old = _require_snapshot(vm, body.name)
    if vm.reverting_to is not None and vm.reverting_to.snapshot == body.name:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"VM {vm.name} is being reverted to {body.name}",
            field="snapshot",
        )
    vm_activities.check(state, vm, Action.DELETE_SNAPSHOT)
    new = replace(old, state=SnapshotState.DELETING, code=None, message="")
    return _put(state, replace(_with_snapshot(vm, new), revision=vm.revision + 1))


def revert(state: ClusterState, command: c.Command, body: c.RevertVm) -> RuleResult:
    """Request a revert to a snapshot that is ready."""
    vm = _require_vm_at_revision(state, body.uuid, body.expect_revision, Action.REVERT)
    if reason := vm_activities.blocker(state, vm, Action.REVERT, only=[Activity.REVERT]):
        raise Refused(Code.FAILED_PRECONDITION, reason, field="snapshot")
    vm_activities.check(state, vm, Action.REVERT)
    old = _require_snapshot(vm, body.snapshot)
    if old.state is not SnapshotState.READY:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"snapshot {old.name} is {old.state}, not ready",
            field="snapshot",
        )
    later_on_sata = [
        disk.volume
        for disk in vm.spec.disks
        if disk.volume not in _included(vm, old) and (disk.bus or vm.spec.disk_bus) is DiskBus.SATA
    ]
    resumes = old.memory and body.power is not Power.STOPPED
    if later_on_sata and resumes:
        raise Refused(
            Code.FAILED_PRECONDITION,
            f"the guest in snapshot {old.name} lacks the volumes {', '.join(later_on_sata)}, and "
            "SATA disks cannot be hot-plugged: revert with power stopped, or detach the volumes",
            field="power",
        )
    reverting = replace(
        _with_snapshot(vm, replace(old, code=None, message="")),
        power=body.power,
        power_generation=vm.power_generation + REVERT_GENERATIONS,
        stop_force=False,
        stop_timeout_seconds=0,
        action=PowerAction.REVERT,
        revert=RevertOrder(snapshot=old.name, memory=old.memory, boot_revision=old.boot_revision),
        logins=logins.after_rollback(vm, old.created_at_ms),
        revision=vm.revision + 1,
    )
    return _put(state, generation_id.renewed_for_revert(state, reverting))


def report(state: ClusterState, command: c.Command, body: c.ReportVmSnapshot) -> RuleResult:
    """Record a node's report on a snapshot, unless the snapshot's state has changed meanwhile."""
    vm = permits.require_vm(state, body.uuid)
    old = _require_snapshot(vm, body.snapshot.name)
    if old.state is not body.seen:
        raise Refused(Code.CONFLICT, f"snapshot {old.name} is {old.state}, not {body.seen}")
    if not body.gone:
        new = body.snapshot
        if command.level >= TAKEN_LEVEL and new.memory and old.state is SnapshotState.CREATING:
            size = taken(vm)
            new = replace(new, vcpus=size.vcpus, memory_mib=size.memory_mib)
            if command.level >= RELEASE_0_20_LEVEL and vm.reboot_required:
                # `taken` includes an increase that the saved guest has not received yet.
                vcpus, memory_mib = vm.report.vcpus, vm.report.memory_mib
                new = replace(
                    new, vcpus=vcpus or size.vcpus, memory_mib=memory_mib or size.memory_mib
                )
        return _put(state, _with_snapshot(vm, new))
    left = tuple(snapshot for snapshot in vm.kept_snapshots if snapshot.name != old.name)
    vm = _with_scopes(vm, {old.name: SnapshotScope()})
    return _put(state, replace(vm, snapshots=left or UNSET))


def volume_change_blocker(state: ClusterState, vm: VmRecord, spec: VmSpec, level: int) -> str:
    """Return why the VM's volumes may not change to those of `spec`, or '' if they may.

    A volume that a snapshot includes must stay attached. A revert would reattach the volume,
    which may belong to another VM by then.
    """
    if not vm.kept_snapshots or _attachments(vm.spec) == _attachments(spec):
        return ""
    if level < SNAPSHOT_DISKS_LEVEL:
        names = ", ".join(snapshot.name for snapshot in vm.kept_snapshots)
        return (
            f"VM {vm.name} has the snapshots {names}, which include its volumes: delete the "
            "snapshots first"
        )
    for volume, _ in sorted(_attachments(vm.spec) - _attachments(spec)):
        if names := ", ".join(s.name for s in vm.kept_snapshots if volume in _included(vm, s)):
            return (
                f"VM {vm.name} has the snapshots {names}, which include volume {volume}: delete "
                "the snapshots first"
            )
    # A snapshot that has yet to be taken might or might not include a new volume.
    return vm_activities.blocker(
        state, vm, Action.CHANGE_VOLUMES, only=[Activity.REVERT, Activity.SNAPSHOT]
    )


def with_later_volumes(old: VmRecord, new: VmRecord) -> VmRecord:
    """Return the changed VM with a record of the volumes that each snapshot lacks."""
    attached, scopes = {disk.volume for disk in new.spec.disks}, {}
    for snapshot in old.kept_snapshots:
        later = tuple(sorted(attached - _included(old, snapshot)))
        scopes[snapshot.name] = replace(old.snapshot_scope(snapshot.name), later_volumes=later)
    return _with_scopes(new, scopes) if scopes else new


def _included(vm: VmRecord, snapshot: SnapshotRecord) -> set[str]:
    later_volumes = vm.snapshot_scope(snapshot.name).later_volumes
    return {disk.volume for disk in vm.spec.disks}.difference(later_volumes)


def _with_scopes(vm: VmRecord, changes: Mapping[str, SnapshotScope]) -> VmRecord:
    """Return the VM with changed scopes. A snapshot that omits nothing has no entry."""
    scopes = {**(vm.snapshot_scopes or {}), **changes}
    stored = {name: scopes[name] for name in sorted(scopes) if scopes[name] != SnapshotScope()}
    return replace(vm, snapshot_scopes=stored or UNSET)


def _check_no_pending_move(state: ClusterState, vm: VmRecord) -> None:
    for disk in disks_of(state, vm):
        if disk.location.pool != disk.requested_pool:
            raise Refused(
                Code.FAILED_PRECONDITION,
                f"{disk.description} has not moved to {describe_pool(disk.requested_pool)} yet, "
                "and a snapshot would block the move: wait for the move, or cancel it by "
                f"requesting pool {disk.location.pool or DEFAULT_POOL}",
                field="name",
            )


def _attachments(spec: VmSpec) -> set[tuple[str, bool]]:
    return {(disk.volume, disk.read_only) for disk in spec.disks}


def find_snapshot(vm: VmRecord, name: str) -> SnapshotRecord | None:
    """Return the VM's snapshot with that name, if any."""
    return next((snapshot for snapshot in vm.kept_snapshots if snapshot.name == name), None)


def _require_snapshot(vm: VmRecord, name: str) -> SnapshotRecord:
    snapshot = find_snapshot(vm, name)
    if snapshot is None:
        raise Refused(Code.NOT_FOUND, f"VM {vm.name} has no snapshot {name}", field="snapshot")
    return snapshot


def _require_vm_at_revision(
    state: ClusterState, uuid: str, revision: int, action: Action
) -> VmRecord:
    vm = permits.require_vm(state, uuid)
    vm_activities.check(state, vm, action, only=[Activity.DELETION])
    if vm.revision != revision:
        raise Refused(Code.CONFLICT, f"VM {vm.name} was changed concurrently")
    vm_activities.check(state, vm, action, only=EXCLUSIVE)
    return vm


def _with_snapshot(vm: VmRecord, snapshot: SnapshotRecord) -> VmRecord:
    changed = tuple(
        snapshot if other.name == snapshot.name else other for other in vm.kept_snapshots
    )
    return replace(vm, snapshots=changed)


def _put(state: ClusterState, vm: VmRecord) -> RuleResult:
    return vm_table.put(state, vm), vm.uuid
