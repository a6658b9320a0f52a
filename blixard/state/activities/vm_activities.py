"""Answers questions about a VM from the table of activities.

A rule whose other checks come between two activities asks twice: first with `only`, and then for
all activities. `ignoring` names the activities that the caller has dealt with.
"""

from __future__ import annotations

from collections.abc import Container, Iterable

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code, Reason
from blixard.model.replicated.records import VmRecord
from blixard.state.activities.admissions import VM_ADMISSIONS
from blixard.state.activities.kinds import (
    EXCLUSIVE,
    Action,
    Activity,
    Disks,
    Effect,
    Fate,
    Resource,
)
from blixard.state.activities.messages import explain, explain_disks
from blixard.state.activities.traits import TRAITS, awaits_rebuilt_root
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused

_ALL = frozenset(Activity)
_REFUSING = {action: row.refusing(Activity) for action, row in VM_ADMISSIONS.items()}
_NOT_ADMITTING = {action: _REFUSING[action] + row.waits for action, row in VM_ADMISSIONS.items()}
_NOT_WHOLE = [activity for activity in Activity if TRAITS[activity].disks is not Disks.WHOLE]
_PENDING = [activity for activity in Activity if TRAITS[activity].disks is Disks.PENDING]
_CAUSES = {
    effect: [traits.is_active for traits in TRAITS.values() if effect in traits.effects]
    for effect in Effect
}
_NO_OTHER_RECORDS = ClusterState()
_RESERVATIONS = {
    resource: [
        traits.reserves[resource] for traits in TRAITS.values() if resource in traits.reserves
    ]
    for resource in Resource
}


def activities(state: ClusterState, vm: VmRecord) -> list[Activity]:
    """Return the VM's activities that are in progress."""
    return [activity for activity in Activity if TRAITS[activity].is_active(state, vm)]


def blocker(
    state: ClusterState,
    vm: VmRecord,
    action: Action,
    *,
    only: Container[Activity] = _ALL,
    ignoring: Container[Activity] = (),
) -> str:
    """Return why an activity of the VM refuses the action, or ''."""
    activity = _first_active(state, vm, _REFUSING[action], only, ignoring)
    return explain(state, vm, activity, action) if activity else ""


def wait_reason(
    state: ClusterState,
    vm: VmRecord,
    action: Action,
    *,
    only: Container[Activity] = _ALL,
    ignoring: Container[Activity] = (),
) -> str:
    """Return why the action's work cannot be done now, or '' if every activity admits the work."""
    activity = _first_active(state, vm, _NOT_ADMITTING[action], only, ignoring)
    return explain(state, vm, activity, action) if activity else ""


def obstacle(state: ClusterState, vm: VmRecord, action: Action) -> Activity | None:
    """Return the activity that `wait_reason` would explain. The record may be outdated."""
    return _first_active(state, vm, _NOT_ADMITTING[action], _ALL, ())


def has_effect(vm: VmRecord, *effects: Effect) -> bool:
    """Return whether an activity with any of the effects is in progress."""
    return any(
        is_active(_NO_OTHER_RECORDS, vm) for effect in effects for is_active in _CAUSES[effect]
    )


def awaits_disks(vm: VmRecord, *, ignoring: Container[Activity] = ()) -> bool:
    """Return whether the disks are not in place yet. The record may come from a description."""
    if Activity.REBUILD not in ignoring and awaits_rebuilt_root(vm):
        return True  # Only the record of an old disk reveals the activity itself.
    return _first_active(_NO_OTHER_RECORDS, vm, _PENDING, _ALL, ignoring) is not None


def check(
    state: ClusterState,
    vm: VmRecord,
    action: Action,
    *,
    only: Container[Activity] = _ALL,
    ignoring: Container[Activity] = (),
) -> None:
    """Raise `Refused` with FAILED_PRECONDITION if an activity of the VM refuses the action."""
    if activity := _first_active(state, vm, _REFUSING[action], only, ignoring):
        reason = error_reason(vm) if activity in {*EXCLUSIVE, Activity.LIVE_COPY} else ""
        message = explain(state, vm, activity, action)
        raise Refused(Code.FAILED_PRECONDITION, message, field="name", reason=reason)


def error_reason(vm: VmRecord) -> str:
    """Return the machine-readable error reason that accompanies `blocker`, or ''."""
    if vm.live_copy:
        return Reason.LIVE_COPY
    return "" if vm.moving is UNSET else Reason.VM_MIGRATING


def reserved(vms: Iterable[VmRecord | None], resource: Resource) -> set[str]:
    """Return the keys of the resources of one kind that the activities of the VMs reserve."""
    return {key for vm in vms if vm for keys in _RESERVATIONS[resource] for key in keys(vm)}


def disks_doubt(state: ClusterState, vm: VmRecord, *, ignoring: Container[Activity] = ()) -> str:
    """Return why an activity keeps the VM's disks from counting as whole, or ''."""
    activity = _first_active(state, vm, _NOT_WHOLE, _ALL, ignoring)
    return explain_disks(vm, activity) if activity else ""


def has_partial_disks(state: ClusterState, vm: VmRecord) -> bool:
    """Return whether the VM's files lack data that an activity has yet to copy."""
    partial = (activity for activity in _NOT_WHOLE if TRAITS[activity].disks is Disks.PARTIAL)
    return _first_active(state, vm, partial, _ALL, ()) is not None


def after_leaving_disks(vm: VmRecord, *, ignoring: Container[Activity] = ()) -> VmRecord:
    """Return the VM without the activities that cannot outlast the loss of their node."""
    fields = (
        traits.field
        for activity, traits in TRAITS.items()
        if traits.field and traits.at_removal is Fate.ENDS and activity not in ignoring
    )
    return replace(vm, **dict.fromkeys(fields, UNSET))


def _first_active(
    state: ClusterState,
    vm: VmRecord,
    candidates: Iterable[Activity],
    only: Container[Activity],
    ignoring: Container[Activity],
) -> Activity | None:
    for activity in candidates:
        if activity in only and activity not in ignoring and TRAITS[activity].is_active(state, vm):
            return activity
    return None
