"""Plans changes to an existing VM: spec, power state, tenant and deletion. Pure.

The entry point is :func:`blixard.scheduler.plan.plan`.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model import validate
from blixard.model.errors import BlixardError, Code
from blixard.model.placement import ANY_NODE, NodeVerdict
from blixard.model.platform import PlatformWish
from blixard.model.record import VmRecord
from blixard.model.vm import DesiredState, Power, PowerAction, VmSpec, VmState
from blixard.model.vm_fields import BY_NAME, Change, change_of, differing
from blixard.model.volume import MIB
from blixard.scheduler.placement import filters as placement
from blixard.scheduler.placement import platform
from blixard.scheduler.vm import addresses, hardware, nics, spec_checks
from blixard.scheduler.vm.disks import check_unmoved, media, same_disc
from blixard.scheduler.vm.tenant_transfer import Handover, handed_over
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import why_not_yet
from blixard.state.vm.snapshots import why_not_other_disks

_EMPTY = VmSpec()


class Wish(Struct, frozen=True, kw_only=True):
    """The desired state of one VM, as requested by a caller.

    - `given`: the fields of `spec` that the caller set.
    - `action`: RESUME or RESET, with `state` STARTED; refused for a VM that is off.
    - `clone_of`: the name of the VM to clone, if this VM does not exist yet.
    - `from_snapshot`: the snapshot of `clone_of` whose disks the clone gets.
    - `new_name`: the name to rename the VM to.
    - `asked`: the node that wins a tie for a new VM. `on_node`: the node that a new VM must be on.
    - `home`: the node that the VM returns to; '' keeps the current home, '*' removes it.
    - `user_data`: the fingerprint of the spec's user-data.
    - `tenant`: the tenant of a new VM; for a clone, '' means the source's tenant.
    - `barred`: nodes that the scheduler must not choose; does not apply if the node is fixed.
    - `platform`: the platform of an existing VM from its next start; None for no change.
    - `give_to`: the tenant to transfer an existing VM to; '' for no transfer.
    - `explain`: report for each node why it was or was not chosen for a new VM.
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
    asked: str = ""
    on_node: str = ""
    home: str = ""
    user_data: str = ""
    tenant: str = ""
    barred: frozenset[str] = frozenset()
    platform: PlatformWish | None = None
    give_to: str = ""
    explain: bool = False


@dataclass(frozen=True)
class _Order:
    """A power state change and the word that describes it in a plan."""

    word: str
    power: Power
    action: PowerAction | None = None


_ON = frozenset({VmState.RUNNING, VmState.STARTING, VmState.MIGRATING})

_UPDATES = {
    "user_data": (
        "update user_data, which cloud-init reads only at first boot: if the guest has already "
        "booted, run 'cloud-init clean' in the guest and reboot"
    )
}
"""Action texts for updates whose effect is not obvious from the field name."""

_NOTHING = Handover((), ())
_START = _Order("start", Power.RUNNING)
_STOP = _Order("stop", Power.STOPPED)
_PAUSE = _Order("pause", Power.PAUSED)
_CONTINUE = _Order("resume", Power.RUNNING)
_RESUME = _Order("resume", Power.RUNNING, PowerAction.RESUME)
_RESTART = _Order("restart", Power.RUNNING, PowerAction.RESTART)
_RESET = _Order("reset", Power.RUNNING, PowerAction.RESET)


class Declared(NamedTuple):
    """A VM's desired state; `user_data` is a fingerprint, as in VmRecord.

    `tenant` and `home` are set only if they change.
    """

    spec: VmSpec
    power: Power
    user_data: str
    tenant: str = ""
    home: str = ""


class Plan(Struct, frozen=True, kw_only=True):
    """The command (None: nothing to do), the VM before and after, and the actions as text.

    New objects in the command have no UUID yet, and user-data is not encrypted yet: the proposer
    does both (`blixard.services.base.generated_values`). `nodes` reports the node chosen for a new
    VM and, if requested, why other nodes were not chosen.
    """

    body: c.Body | None
    before: Declared | None = None
    after: Declared | None = None
    actions: tuple[str, ...] = ()
    reboot_required: bool = False
    warnings: tuple[str, ...] = ()
    nodes: tuple[NodeVerdict, ...] = ()


def given_fields(spec: VmSpec, mask: tuple[str, ...]) -> frozenset[str]:
    """Return the fields that the caller set: the mask, or without a mask all non-empty fields."""
    if mask:
        return frozenset(mask)
    return frozenset([field.name for field in differing(_EMPTY, spec) if field.name != "name"])


def delete(record: VmRecord | None, wish: Wish) -> Plan:
    """Plan the deletion of a VM. Nothing to do if the VM is gone or already being deleted."""
    hurry = record is not None and wish.force and not record.stop_force
    if record is None or (record.deleting and not hurry):
        return Plan(body=None)
    body = c.DeleteVm(
        uuid=record.uuid,
        stop_force=wish.force,
        stop_timeout_seconds=wish.stop_timeout_seconds,
        expect_revision=record.revision,
    )
    before = Declared(record.spec, seen_power(record), record.user_data_fingerprint)
    return Plan(body=body, before=before, actions=("delete",))


def taken(vm: VmRecord, field: str) -> BlixardError:
    """Return the error for a name that this VM already has."""
    being = "is being deleted" if vm.deleting else "already exists"
    return BlixardError(Code.ALREADY_EXISTS, f"VM {vm.name} {being}", field=field)


def change(state: ClusterState, record: VmRecord, wish: Wish) -> Plan:
    """Plan new fields and power state for an existing VM. :raises BlixardError: if refused."""
    if record.deleting:
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"VM {record.name} is being deleted: wait until the deletion has finished",
            field="spec.name",
            retry_after=1.0,
        )
    merged = _merged(state, record, wish)
    owner = record.owner
    new_owner = wish.give_to if wish.give_to != owner else ""
    tied = media(state, merged, record, node=record.node, tenant=new_owner or owner)
    spec = tied.spec
    changed = [] if spec == record.spec else differing(record.spec, spec)
    other_data = "user_data" in wish.given and wish.user_data != record.user_data_fingerprint
    if other_data:
        if reason := why_not_yet(state, c.USER_DATA_LEVEL):
            raise BlixardError(Code.FAILED_PRECONDITION, reason, field="spec.user_data")
        changed.append(BY_NAME["user_data"])
        spec = replace(spec, user_data=wish.spec.user_data)  # the proposer encrypts it
    for field in changed:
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
    if reason := why_not_other_disks(record, spec):
        raise BlixardError(Code.FAILED_PRECONDITION, reason, field="spec.disks")
    if changed:
        spec_checks.check_known_to_all(state, spec)
        spec_checks.check_limits(spec, wish.given)
        hardware.check(spec)
    spec_checks.check_fits(state.nodes[record.node], spec)
    nics.check(state, state.nodes[record.node], record, spec.nics)
    order = _order(record, wish)
    if order is not None and record.reverting_to is not None:
        raise reverting(record, record.reverting_to.snapshot)
    seen = seen_power(record)
    was = record.power if order is _STOP and _went_off(record) else seen
    before = Declared(record.spec, was, record.user_data_fingerprint)
    on = record.report.boot_revision != 0
    hardware.check_change(record, spec, runs_on=on and order not in {_STOP, _RESTART})
    other_platform = platform.wished(state, record, wish.platform)
    home = _home(state, record, wish)
    as_it_was = other_platform is home is msgspec.UNSET
    if not changed and order is None and not new_owner and as_it_was:
        reboot_required = on and record.reboot_required
        return Plan(body=None, before=before, after=before, reboot_required=reboot_required)
    actions = [_UPDATES.get(field.name, f"update {field.name}") for field in changed]
    rebuilt = any(change_of(field, record.spec, spec) is Change.REBOOT for field in changed)
    if other_platform is not msgspec.UNSET:
        actions.append("update platform")
        rebuilt = True
    if home is not msgspec.UNSET:
        actions.append("update home")
        before = before._replace(home=record.home or ANY_NODE)
    if order is not None:
        actions.append(order.word)
    gives = _NOTHING
    if new_owner:
        gives = handed_over(state, record, tied, new_owner)
        actions += gives.actions
        before = before._replace(tenant=record.owner)
    rebooted = order is _STOP or order is _RESTART
    body = c.ChangeVm(
        uuid=record.uuid,
        expect_revision=record.revision,
        spec=spec,
        power=None if order is None else order.power,
        stop_force=wish.force,
        stop_timeout_seconds=wish.stop_timeout_seconds,
        action=None if order is None else order.action,
        disk_bytes=spec.disk_mib * MIB if spec.disk_mib != record.spec.disk_mib else 0,
        volumes=tied.fresh,
        cdrom_sha256=tied.cdrom_sha256,
        drivers_sha256=tied.drivers_sha256,
        user_data=None if other_data else msgspec.UNSET,
        platform=other_platform,
        tenant=new_owner or msgspec.UNSET,
        home=home,
    )
    power = seen if order is None else order.power
    fingerprint = wish.user_data if other_data else record.user_data_fingerprint
    return Plan(
        body=body,
        before=before,
        after=Declared(
            spec, power, fingerprint, new_owner, "" if home is msgspec.UNSET else wish.home
        ),
        actions=tuple(actions),
        reboot_required=on and not rebooted and (rebuilt or record.reboot_required),
        warnings=(*gives.warnings, *_misplaced(state, record, spec)),
    )


def _home(state: ClusterState, record: VmRecord, wish: Wish) -> str | msgspec.UnsetType:
    """Return the VM's new home node: '' for none, UNSET for no change."""
    if not wish.home or state.level < c.PLACEMENT_LEVEL:
        return msgspec.UNSET
    home = "" if wish.home == ANY_NODE else wish.home
    return msgspec.UNSET if home == (record.home or "") else home


def _misplaced(state: ClusterState, record: VmRecord, spec: VmSpec) -> tuple[str, ...]:
    """Return a warning if the VM violates its new placement rules; it is not migrated for that."""
    if spec.placement == record.spec.placement:
        return ()
    why = placement.why_elsewhere(state, replace(record, spec=spec))
    return (f"{why}: {placement.STAYS}",) if why else ()


def _merged(state: ClusterState, record: VmRecord, wish: Wish) -> VmSpec:
    """Return the VM's spec with the given fields replaced. Equivalent values stay unchanged."""
    if "image" in wish.given:
        check_unmoved(state, record, wish.spec.image)
    # User-data is compared by fingerprint: the stored value is encrypted and stays unchanged.
    values = {name: getattr(wish.spec, name) for name in wish.given - {"user_data"}}
    if "placement" in values:
        values["placement"] = wish.spec.placement.in_order()
    if "protect" in values:
        values["protect"] = wish.spec.protect.complete()
    for name, value in list(values.items()):
        have = getattr(record.spec, name)
        if value == have or _means_the_same(record, name, value):
            values[name] = have
        elif BY_NAME[name].default is not None and not value:
            values[name] = BY_NAME[name].default
    if "nics" in values:
        wanted = nics.complete(state, record.name, values["nics"], record.spec.nics)
        values["nics"] = addresses.complete(state, state.nodes[record.node], record, wanted)
    return replace(record.spec, **values)


def _means_the_same(record: VmRecord, name: str, value: object) -> bool:
    """Return whether a requested value is equivalent to the VM's current value."""
    if name == "image":
        wanted, version, sha256 = validate.image_reference(str(value))
        if sha256:
            return sha256 == record.image_sha256
        have, _, have_version = record.image.partition(":")
        return wanted == have and version in {"", have_version}
    if name in {"disk_mib", "hostname"}:
        return not value
    if name in {"cdrom", "drivers"}:
        return same_disc(record, str(value), name)
    return False


def seen_power(record: VmRecord) -> Power:
    """Return the power state as a user sees it: the current state, or the imminent state."""
    state = record.state
    if state is VmState.PAUSED:
        return Power.PAUSED
    if state is VmState.RUNNING and not record.settled:
        return record.power  # until a pending pause takes effect, the state is still RUNNING
    if state in _ON or (state is VmState.CREATING and record.power is Power.RUNNING):
        return Power.RUNNING
    return Power.STOPPED


def _order(record: VmRecord, wish: Wish) -> _Order | None:
    """Return the power change that the request needs, or None.

    :raises BlixardError: FAILED_PRECONDITION if the action needs a guest that is on.
    """
    seen = seen_power(record)
    if wish.action is PowerAction.RESET:
        return _reset(record)
    if wish.action is PowerAction.RESUME:
        if seen is Power.STOPPED:
            raise _not_on(record, "resumed")
        return _RESUME if seen is Power.PAUSED else None
    if wish.state is DesiredState.PAUSED:
        if seen is Power.PAUSED:
            return None
        if record.state is not VmState.RUNNING:
            raise _not_on(record, "paused")
        return _PAUSE
    if wish.state is DesiredState.STARTED:
        return {Power.STOPPED: _START, Power.PAUSED: _CONTINUE}.get(seen)
    if wish.state is DesiredState.STOPPED:
        hurry = record.state is VmState.STOPPING and wish.force and not record.stop_force
        unsure = record.state is VmState.UNKNOWN
        return _STOP if hurry or unsure or _went_off(record) or seen is not Power.STOPPED else None
    return _RESTART if wish.state is DesiredState.RESTARTED else None


def _went_off(record: VmRecord) -> bool:
    """Return whether a guest is off although its desired state is on. A stop is then recorded."""
    return record.state is VmState.STOPPED and record.power is not Power.STOPPED


def reverting(record: VmRecord, snapshot: str) -> BlixardError:
    """Return the error for a request that conflicts with a pending snapshot revert."""
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"VM {record.name} is being reverted to snapshot {snapshot}: wait until the revert has "
        "finished",
        field="name",
        retry_after=1.0,
    )


def _reset(record: VmRecord) -> _Order | None:
    if record.action is PowerAction.RESET and not record.settled:
        return None
    if record.state not in {VmState.RUNNING, VmState.PAUSED}:
        raise _not_on(record, "reset")
    return _RESET


def _not_on(record: VmRecord, done: str) -> BlixardError:
    return BlixardError(
        Code.FAILED_PRECONDITION,
        f"VM {record.name} is {record.state}: only a running VM can be {done}",
        field="state",
    )
