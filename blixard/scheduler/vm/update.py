"""Plans changes to an existing VM: spec, power state, tenant and deletion. Pure.

The entry point is :func:`blixard.scheduler.plan.plan_vm`.

A platform is a numbered CPU baseline: the machine type and CPU that guests get on every node.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from blixard.model.data_version import UNVERSIONED, DataVersion
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.ha import HaMode
from blixard.model.image import restored_image_name
from blixard.model.isolation import has_address_filter
from blixard.model.machine_layout import MachineLayout
from blixard.model.pending_change import ChangeState
from blixard.model.placement import ANY_NODE, NodeVerdict
from blixard.model.platform import PlatformWish
from blixard.model.pool import stored_pool_name
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.syntax import validate
from blixard.model.vm import DesiredState, Power, PowerAction, VmSpec, VmState
from blixard.model.vm_fields import BY_NAME, Change, change_of, differing
from blixard.model.volume import MIB
from blixard.scheduler.placement import filters as placement
from blixard.scheduler.placement import platform
from blixard.scheduler.placement.tcp_paths import check_replication
from blixard.scheduler.recovery.warnings import request_warnings
from blixard.scheduler.vm import (
    address_conflicts,
    addresses,
    disk_options,
    ha_checks,
    hardware,
    identity,
    logins,
    nics,
    spec_checks,
    static_addresses,
)
from blixard.scheduler.vm.disks import (
    check_disc_tenants,
    check_image_unchanged,
    growth_action,
    is_same_disc,
    resolve_media,
    volume_actions,
)
from blixard.scheduler.vm.large_guests import slow_exit_warnings
from blixard.scheduler.vm.tenant_transfer import (
    TenantTransfer,
    describe_transfer,
    plan_backup_transfer,
)
from blixard.state.access import vm_limits
from blixard.state.cluster import ClusterState
from blixard.state.pools.failover import ha_warnings
from blixard.state.vm import restarts, retention
from blixard.state.vm.snapshots import volume_change_blocker

_EMPTY = VmSpec()


class DesiredVm(Struct, frozen=True, kw_only=True):
    """The desired state of one VM, as requested by a caller.

    - `given`: the fields of `spec` that the caller set.
    - `stop_timeout_seconds`: when a guest that has not shut down is powered off; 0 for never.
    - `action`: RESUME or RESET. `state` is then STARTED, but a VM that is off is refused instead of
      started.
    - `clone_of`: the name of the VM to clone, if this VM does not exist yet.
    - `from_snapshot`: the snapshot of `clone_of` whose disks the clone gets.
    - `new_name`: the name to rename the VM to.
    - `preferred_node`: the node that wins a tie for a new VM.
    - `on_node`: the node that a new VM must be on.
    - `home`: the node that the VM returns to after a drain; '' keeps the current home, '*' removes
      it.
    - `user_data`: the fingerprint of the spec's user-data.
    - `tenant`: the tenant of a new VM; for a clone, '' means the source's tenant.
    - `excluded_nodes`: nodes that the scheduler must not choose; ignored for `on_node`.
    - `platform`: the platform of an existing VM from its next start; None for no change.
    - `new_tenant`: the tenant to transfer an existing VM to; '' for no transfer.
    - `backups_from`: the tenant whose backups of the VM, up to `log_position`, follow the VM.
    - `explain`: report for each node why it was or was not chosen for a new VM.
    - `has_saved_spec`: the spec comes from a backup or an archive. The VM is then created even if
      the cluster cannot provide its high availability yet.
    - `layout`: the machine layout of a new VM whose guest has run before.
    - `add_labels`, `remove_labels`: changes to single labels, which leave the others unchanged.
    - `selector`: labels for which an existing VM must not have other values.
    - `may_move_volumes`: the caller first moves the volumes that `moves_before` returns.
    - `distrusts_report`: request a start even if the guest was last reported as running.
    - `allow_unprotected`: turn high availability on even if the VM cannot fail over.
    - `first_boot_only`: a booted guest does not get the SSH keys and the password of the user-data.
    - `compare_user_data`: set if `user_data` is given for a VM that may exist.
    """

    spec: VmSpec
    given: frozenset[str]
    state: DesiredState
    force: bool = False
    stop_timeout_seconds: int = 0
    action: PowerAction | None = None
    clone_of: str = ""
    from_snapshot: str = ""
    new_name: str = ""
    preferred_node: str = ""
    on_node: str = ""
    home: str = ""
    user_data: str = ""
    tenant: str = ""
    excluded_nodes: frozenset[str] = frozenset()
    platform: PlatformWish | None = None
    new_tenant: str = ""
    explain: bool = False
    has_saved_spec: bool = False
    layout: MachineLayout | None = None
    add_labels: dict[str, str] = msgspec.field(default_factory=dict)
    remove_labels: tuple[str, ...] = ()
    selector: dict[str, str] = msgspec.field(default_factory=dict)
    backups_from: str = ""
    log_position: DataVersion = UNVERSIONED
    may_move_volumes: bool = False
    distrusts_report: bool = False
    allow_unprotected: bool = False
    first_boot_only: bool = False
    compare_user_data: logins.CompareUserData | None = None


@dataclass(frozen=True)
class _PowerChange:
    """A power state change and the word that describes it in a plan."""

    verb: str
    power: Power
    action: PowerAction | None = None


_ON = frozenset({VmState.RUNNING, VmState.STARTING, VmState.MIGRATING})

_NO_TRANSFER = TenantTransfer((), ())
_START = _PowerChange("start", Power.RUNNING)
_STOP = _PowerChange("stop", Power.STOPPED)
_PAUSE = _PowerChange("pause", Power.PAUSED)
_START_PAUSED = _PowerChange("resume", Power.RUNNING)
_RESUME = _PowerChange("resume", Power.RUNNING, PowerAction.RESUME)
_RESTART = _PowerChange("restart", Power.RUNNING, PowerAction.RESTART)
_RESET = _PowerChange("reset", Power.RUNNING, PowerAction.RESET)


class DeclaredVm(NamedTuple):
    """A VM's desired state; `user_data` is a fingerprint, as in VmRecord.

    `tenant` and `home` are set only if they change.
    """

    spec: VmSpec
    power: Power
    user_data: str
    tenant: str = ""
    home: str = ""


class VmPlan(Struct, frozen=True, kw_only=True):
    """The command (None: nothing to do), the VM before and after, and the actions as text.

    New objects in the command have no UUID yet, and user-data is not encrypted yet. The node that
    proposes the command generates the UUIDs and encrypts the user-data
    (`blixard.services.base.generated_values`). `nodes` reports the node chosen for a new VM and, if
    requested, why other nodes were not chosen.
    """

    body: c.Body | None
    before: DeclaredVm | None = None
    after: DeclaredVm | None = None
    actions: tuple[str, ...] = ()
    reboot_required: bool = False
    restart_fields: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    nodes: tuple[NodeVerdict, ...] = ()


def given_fields(spec: VmSpec, mask: tuple[str, ...]) -> frozenset[str]:
    """Return the fields that the caller set.

    These are the fields in `mask`. If the mask is empty, they are all non-empty fields.
    """
    if mask:
        return frozenset(mask)
    return frozenset([field.name for field in differing(_EMPTY, spec) if field.name != "name"])


def plan_delete(state: ClusterState, record: VmRecord | None, desired: DesiredVm) -> VmPlan:
    """Plan the deletion of a VM. Nothing to do if the VM is gone or already being deleted."""
    escalates = record is not None and desired.force and not record.stop_force
    if record is None or (record.deleting and not escalates):
        return VmPlan(body=None)
    body = c.DeleteVm(
        uuid=record.uuid,
        stop_force=desired.force,
        stop_timeout_seconds=desired.stop_timeout_seconds,
        expect_revision=record.revision,
    )
    before = DeclaredVm(record.spec, effective_power(record), record.user_data_fingerprint)
    warnings = _lost_snapshot_warnings(state, record)
    return VmPlan(body=body, before=before, actions=("delete",), warnings=warnings)


def _lost_snapshot_warnings(state: ClusterState, vm: VmRecord) -> tuple[str, ...]:
    """Warn about the snapshots that are lost although the VM is retained."""
    retained = retention.retained_snapshots(vm, state.level)
    lost = ", ".join(snapshot.name for snapshot in vm.kept_snapshots if snapshot not in retained)
    if not (lost and retention.seconds_for(state, vm)):
        return ()
    return (f"VM {vm.name} can be undeleted, but these snapshots are deleted permanently: {lost}",)


def name_in_use_error(vm: VmRecord, field: str) -> BlixardError:
    """Return the error for a request that wants a name that belongs to `vm`."""
    status = "is being deleted" if vm.deleting else "already exists"
    return BlixardError(
        Code.ALREADY_EXISTS, f"VM {vm.name} {status}", field=field, reason=Reason.NAME_IN_USE
    )


def _failed_fields(record: VmRecord, desired: DesiredVm) -> list[str]:
    """Return the requested fields that the node has failed to apply.

    Repeating the request creates a new revision, at which the node tries again.
    """
    change = record.live_change
    if change is msgspec.UNSET or change.state is not ChangeState.FAILED:
        return []
    given = desired.given | {"platform"} if desired.platform else desired.given
    return [name for name in change.fields if name in given]


def _resume_warnings(record: VmRecord, change: _PowerChange | None) -> tuple[str, ...]:
    """Warn about resuming a guest that its host has paused, because the cause may remain."""
    cause = record.report.message if record.power is not Power.PAUSED else ""
    if change not in {_RESUME, _START_PAUSED} or not cause:
        return ()
    return (f"the guest was paused by its host, and pauses again if the cause remains: {cause}",)


def _restart_warnings(record: VmRecord, change: _PowerChange | None) -> tuple[str, ...]:
    if change is not _RESTART or record.state is not VmState.STOPPED:
        return ()
    return (f"VM {record.name} is stopped, so the restart starts it",)


def plan_update(state: ClusterState, record: VmRecord, desired: DesiredVm) -> VmPlan:
    """Plan new fields and power state for an existing VM.

    :raises BlixardError: if the change is not possible.
    """
    if record.deleting:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"VM {record.name} is being deleted: wait until the deletion has finished",
            field="spec.name",
            retry_after=1.0,
        )
    merged = _merge_spec(state, record, desired)
    owner = record.owner
    new_owner = desired.new_tenant if desired.new_tenant != owner else ""
    if new_owner:
        merged = vm_limits.within_maximums(state, new_owner, merged, desired.given)
    check_disc_tenants(state, merged, record, new_owner or owner)
    media = resolve_media(
        state,
        merged,
        record,
        node=record.node,
        tenant=new_owner or owner,
        may_move_volumes=desired.may_move_volumes,
    )
    spec = media.spec
    changed = [] if spec == record.spec else differing(record.spec, spec)
    user_data_changed = (
        "user_data" in desired.given and desired.user_data != record.user_data_fingerprint
    )
    if user_data_changed:
        changed.append(BY_NAME["user_data"])
        # The user-data is plain text here. It is encrypted when the command is proposed.
        spec = replace(spec, user_data=desired.spec.user_data)
    if spec.image != record.spec.image:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"cannot be changed on an existing VM without replacing its root disk: to rebuild "
            f"{record.name}, use 'blixard vm rebuild', or on_image_change=rebuild in a task",
            field="spec.image",
            reason=Reason.REBUILD_REQUIRED,
        )
    for field in changed:
        if field.name == "network_config":
            static_addresses.check_network_config_change(spec)
        if change_of(field, record.spec, spec) is Change.NEVER:
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"cannot be changed on an existing VM: delete {record.name} and create it again",
                field=f"spec.{field.name}",
            )
    if spec.disk_mib < record.spec.disk_mib:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"{spec.disk_mib} MiB is smaller than the disk of {record.name} "
            f"({record.spec.disk_mib} MiB): a disk cannot shrink",
            field="spec.disk_mib",
        )
    if reason := volume_change_blocker(state, record, spec, state.level):
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="spec.disks")
    if changed:
        if spec.pool != record.spec.pool:
            spec_checks.check_pool(state, spec, new_owner or owner)
        spec_checks.check_limits(spec, desired.given)
        spec_checks.check_network_limit(spec)
        disk_options.check_limits(spec)
        hardware.check_devices(spec)
        ha_checks.check_spec(state, spec)
    if spec.cpu_model != record.spec.cpu_model:
        platform.check_cpu_model(spec, state.nodes[record.node])
    if spec.ha is HaMode.RESTART and record.spec.ha is HaMode.NONE:
        ha_checks.check_cluster(state, record.node)
        if not desired.allow_unprotected:
            ha_checks.check_protectable(state, replace(record, spec=spec))
    path_warnings: tuple[str, ...] = ()
    if spec.protect.copies > record.spec.protect.copies:
        path_warnings = check_replication(state, record.node, spec.protect.copies)
    changes_ha = (spec.ha, spec.pool) != (record.spec.ha, record.spec.pool)
    pool_warnings = ha_warnings(state, spec, record.node) if changes_ha else ()
    if changes_ha or spec.memory_mib > record.spec.memory_mib:
        pool_warnings += slow_exit_warnings(state, spec, record.node)
    spec_checks.check_memory_fits(state.nodes[record.node], spec)
    nics.check_nics(state, state.nodes[record.node], record, spec.nics)
    if spec.nics != record.spec.nics:
        static_addresses.check_no_network_config(spec)
        address_conflicts.check_new_addresses(state, replace(record, spec=spec), record.spec)
    if has_address_filter(spec, new_owner or owner) and not has_address_filter(record.spec, owner):
        # The filter would disconnect a router or a duplicate.
        address_conflicts.check_new_addresses(state, replace(record, spec=spec), None)
    current_power = effective_power(record)
    power_change = _power_change(record, current_power, desired)
    if power_change is not None and record.reverting_to is not None:
        raise revert_pending_error(record, record.reverting_to.snapshot)
    if current_power is Power.STOPPED and power_change in {_START, _RESTART}:
        address_conflicts.check_start(state, replace(record, spec=spec))
    power_before = (
        record.power if power_change is _STOP and _is_unexpectedly_off(record) else current_power
    )
    before = DeclaredVm(record.spec, power_before, record.user_data_fingerprint)
    on = record.report.boot_revision != 0
    hardware.check_change(record, spec, keeps_running=on and power_change not in {_STOP, _RESTART})
    if spec.nic_model is not record.spec.nic_model and record.node in state.nodes:
        platform.check_nic_model(spec, state.nodes[record.node])
    new_platform = platform.requested_platform(state, record, desired.platform)
    if new_platform or (spec.most_memory_mib, spec.cpu_model) != (
        record.spec.most_memory_mib,
        record.spec.cpu_model,
    ):
        number = record.platform if new_platform is msgspec.UNSET else new_platform
        baseline = state.platforms.get(number or 0)
        platform.check_address_bits(state, spec, baseline, state.nodes[record.node])
    home = _new_home_node(record, desired)
    same_platform_and_home = new_platform is home is msgspec.UNSET
    retried = [] if changed else _failed_fields(record, desired)
    backups = plan_backup_transfer(
        state, record, desired.backups_from, new_owner or owner, desired.log_position
    )
    login_plan = _plan_logins(state, record, desired)
    if login_plan.change and not user_data_changed:
        retried = list(dict.fromkeys([*retried, "user_data"]))
    if (
        not (changed or retried or backups)
        and power_change is None
        and not new_owner
        and same_platform_and_home
    ):
        return _with_restart(VmPlan(body=None, before=before, after=before), record, None)
    actions = [f"update {field.name}" for field in changed]
    actions += [f"update {name}" for name in retried]
    if spec.disk_mib > record.spec.disk_mib:
        actions.append(growth_action("the root disk", record.spec.disk_mib, spec.disk_mib))
    actions += volume_actions(state, media)
    if new_platform is not msgspec.UNSET:
        actions.append("update platform")
    if home is not msgspec.UNSET:
        actions.append("update home")
        before = before._replace(home=record.home or ANY_NODE)
    if power_change is not None:
        is_start = power_change is _RESTART and record.state in {VmState.STOPPED, VmState.FAILED}
        actions.append(_START.verb if is_start else power_change.verb)
    transfer = _NO_TRANSFER
    if new_owner:
        transfer = describe_transfer(state, record, media, new_owner, desired.backups_from)
        actions += transfer.actions
        before = before._replace(tenant=record.owner)
    actions += [f"take the backups and old disks from tenant {backups.source}"] if backups else []
    body = c.ChangeVm(
        uuid=record.uuid,
        expect_revision=record.revision,
        spec=spec,
        power=None if power_change is None else power_change.power,
        stop_force=desired.force,
        stop_timeout_seconds=desired.stop_timeout_seconds,
        action=None if power_change is None else power_change.action,
        disk_bytes=spec.disk_mib * MIB if spec.disk_mib != record.spec.disk_mib else 0,
        volumes=media.new_volumes,
        cdrom_sha256=media.cdrom_sha256,
        drivers_sha256=media.drivers_sha256,
        user_data=None if user_data_changed else msgspec.UNSET,
        platform=new_platform,
        tenant=new_owner or msgspec.UNSET,
        backup_transfer=backups or msgspec.UNSET,
        home=home,
        logins=login_plan.change,
    )
    power = current_power if power_change is None else power_change.power
    fingerprint = desired.user_data if user_data_changed else record.user_data_fingerprint
    identity.check_new_seed(
        record.spec, spec, had_user_data=bool(before.user_data), has_user_data=bool(fingerprint)
    )
    planned = VmPlan(
        body=body,
        before=before,
        after=DeclaredVm(
            spec, power, fingerprint, new_owner, "" if home is msgspec.UNSET else desired.home
        ),
        actions=tuple(actions),
        warnings=(
            *transfer.warnings,
            *request_warnings(state, record, body),
            *_resume_warnings(record, power_change),
            *_restart_warnings(record, power_change),
            *_placement_warnings(state, record, spec),
            *platform.cpu_model_warnings(state, record, spec),
            *path_warnings,
            *pool_warnings,
            *disk_options.change_warnings(record.spec, spec),
            *identity.change_warnings(record.spec, spec),
            *login_plan.warnings,
            *static_addresses.change_warnings(record.spec, spec),
        ),
    )
    predicted = restarts.predict(state, record, spec, changed, new_platform)
    return _with_restart(planned, predicted, power_change)


def _plan_logins(state: ClusterState, record: VmRecord, desired: DesiredVm) -> logins.LoginPlan:
    only = desired.first_boot_only
    if desired.compare_user_data is None or not logins.needs_comparison(
        record, desired.user_data, first_boot_only=only
    ):
        return logins.LoginPlan()
    difference = desired.compare_user_data(record)
    return logins.plan_logins(state, record, difference, first_boot_only=only)


def _with_restart(planned: VmPlan, vm: VmRecord, power_change: _PowerChange | None) -> VmPlan:
    """Add the restart that `vm` still needs once the power change has been carried out."""
    if power_change is _STOP:
        return planned
    if power_change is _RESTART or power_change is _START:
        first = vm.first_static_address
        if first is msgspec.UNSET or first.starts_left == 1:
            return planned
        return replace(planned, reboot_required=True, restart_fields=("nics",))
    return replace(planned, reboot_required=vm.reboot_required, restart_fields=vm.restart_fields)


def _new_home_node(record: VmRecord, desired: DesiredVm) -> str | msgspec.UnsetType:
    """Return the VM's new home node: '' for none, UNSET for no change."""
    if not desired.home:
        return msgspec.UNSET
    home = "" if desired.home == ANY_NODE else desired.home
    return msgspec.UNSET if home == (record.home or "") else home


def _placement_warnings(state: ClusterState, record: VmRecord, spec: VmSpec) -> tuple[str, ...]:
    """Return a warning if the VM violates its new placement rules on its current node.

    A violation does not trigger a migration.
    """
    if spec.placement == record.spec.placement:
        return ()
    why = placement.placement_violation(state, replace(record, spec=spec))
    return (f"{why}: {placement.NOT_MIGRATED_NOTE}",) if why else ()


def _merge_spec(state: ClusterState, record: VmRecord, desired: DesiredVm) -> VmSpec:
    """Return the VM's spec with the given fields replaced. Equivalent values stay unchanged."""
    if "image" in desired.given:
        check_image_unchanged(state, record, desired.spec.image)
    # Skip the user-data, which is stored encrypted. `plan_update` compares it by fingerprint.
    values = {name: getattr(desired.spec, name) for name in desired.given - {"user_data"}}
    if "placement" in values:
        values["placement"] = desired.spec.placement.in_order()
    if "pool" in values:
        values["pool"] = stored_pool_name(desired.spec.pool)
    if "protect" in values:
        values["protect"] = desired.spec.protect.complete()
    for name, value in list(values.items()):
        current = getattr(record.spec, name)
        if value == current or is_equivalent(record, name, value):
            values[name] = current
        elif BY_NAME[name].default is not None and not value:
            values[name] = BY_NAME[name].default
    if "nics" in values:
        wanted = nics.assign_macs(state, record.name, values["nics"], record.spec.nics)
        values["nics"] = addresses.assign_addresses(state, state.nodes[record.node], record, wanted)
    spec = replace(record.spec, **values)
    return spec if spec.ha is record.spec.ha else ha_checks.with_crash_restart(spec, desired.given)


def is_equivalent(record: VmRecord, name: str, value: object) -> bool:
    """Return whether a requested value is equivalent to the VM's current value."""
    if name == "image":
        wanted, version, sha256 = validate.image_reference(str(value))
        if sha256:
            return sha256 == record.image_sha256
        current, _, current_version = record.image.partition(":")
        return current in {wanted, restored_image_name(wanted)} and version in {"", current_version}
    if name in {"disk_mib", "hostname"}:
        return not value
    if name in {"cdrom", "drivers"}:
        return is_same_disc(record, str(value), name)
    return False


def effective_power(record: VmRecord) -> Power:
    """Return the power state as a user sees it, counting a change in progress as finished."""
    state = record.state
    if state is VmState.PAUSED:
        return Power.PAUSED
    if state is VmState.RUNNING and not record.settled:
        return record.power  # until a pending pause takes effect, the state is still RUNNING
    if state in _ON or (state is VmState.CREATING and record.power is Power.RUNNING):
        return Power.RUNNING
    return Power.STOPPED


def _power_change(
    record: VmRecord, current_power: Power, desired: DesiredVm
) -> _PowerChange | None:
    """Return the power change that the request needs, or None.

    :raises BlixardError: FAILED_PRECONDITION if the action needs a guest that is on.
    """
    if desired.action is PowerAction.RESET:
        return _reset_change(record)
    if desired.action is PowerAction.RESUME:
        if current_power is Power.STOPPED:
            raise _not_running_error(record, "resumed")
        return _RESUME if current_power is Power.PAUSED else None
    if desired.state is DesiredState.PAUSED:
        if current_power is Power.PAUSED:
            return None
        if record.state is not VmState.RUNNING:
            raise _not_running_error(record, "paused")
        return _PAUSE
    if desired.state is DesiredState.STARTED:
        # After a failed stop or restart, only a new request ends what is left of it.
        if record.has_overdue_shutdown or (
            desired.distrusts_report and is_reported_running(record)
        ):
            return _START
        return {Power.STOPPED: _START, Power.PAUSED: _START_PAUSED}.get(current_power)
    if desired.state is DesiredState.STOPPED:
        sets_deadline = desired.stop_timeout_seconds and not record.stop_timeout_seconds
        is_harder = (desired.force or sets_deadline) and not record.stop_force
        escalates = is_harder and record.state is VmState.STOPPING
        is_unknown = record.state is VmState.UNKNOWN
        return (
            _STOP
            if escalates
            or is_unknown
            or _is_unexpectedly_off(record)
            or _has_failed_while_off(record)
            or current_power is not Power.STOPPED
            else None
        )
    return _RESTART if desired.state is DesiredState.RESTARTED else None


def is_reported_running(record: VmRecord) -> bool:
    """Return whether only the last report says that a start has nothing to do."""
    return record.settled and record.state is VmState.RUNNING


def _is_unexpectedly_off(record: VmRecord) -> bool:
    """Return whether a guest is off although its desired state is on.

    A stop request for such a VM still needs a command, to change the desired state.
    """
    return record.state is VmState.STOPPED and record.power is not Power.STOPPED


def _has_failed_while_off(record: VmRecord) -> bool:
    """Return whether the node has given up on a VM whose desired state is off.

    A stop request makes the node try again. Otherwise, only a start could end the failure.
    """
    return record.settled and record.state is VmState.FAILED and record.power is Power.STOPPED


def revert_pending_error(record: VmRecord, snapshot: str) -> BlixardError:
    """Return the error for a request that conflicts with a pending snapshot revert."""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"VM {record.name} is being reverted to snapshot {snapshot}: wait until the revert has "
        "finished",
        field="name",
        retry_after=1.0,
    )


def _reset_change(record: VmRecord) -> _PowerChange | None:
    if record.action is PowerAction.RESET and not record.settled:
        return None
    if record.state not in {VmState.RUNNING, VmState.PAUSED}:
        raise _not_running_error(record, "reset")
    return _RESET


def _not_running_error(record: VmRecord, participle: str) -> BlixardError:
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"VM {record.name} is {record.state}: only a running VM can be {participle}",
        field="state",
    )
