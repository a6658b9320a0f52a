"""What a node has to do next for an operation that moves a VM. Pure.

Each step can be taken again: whoever comes after a crash looks at the newest state and plans anew.
A step is never planned on a state that may be old: see `MigrationLoop`.
"""

from __future__ import annotations

from enum import StrEnum

from msgspec import UNSET

from blixard.model.operation import MigrationWay, OperationRecord, OperationState
from blixard.model.record import VmRecord
from blixard.model.vm import Power

_S = OperationState


class Step(StrEnum):
    """What a node does next."""

    NOTHING = "nothing"
    RECEIVE = "receive"  # the target makes ready
    WATCH = "watch"  # the target looks whether the guest is there whole
    SEND = "send"  # the source moves it, or finds out what became of that
    GIVE_UP = "give_up"  # the source ends what has not begun
    GO_ON = "go_on"  # the target lets the guest run
    TIDY = "tidy"  # what is left of it here is removed


def next_step(one: OperationRecord, vm: VmRecord | None, node: str) -> Step:
    """The next step of a node; `vm` is the one that the operation moves, if it is still there."""
    if one.ended:
        return Step.TIDY if node in one.leftovers else Step.NOTHING
    if node == one.target:
        return _arriving(one)
    if node != one.source or one.state is _S.COMPLETING:
        return Step.NOTHING
    if one.state is _S.PREPARING:
        return Step.GIVE_UP if vm is not None and why_stay(one, vm) else Step.NOTHING
    return Step.SEND


def _arriving(one: OperationRecord) -> Step:
    if one.state is _S.PREPARING:
        return Step.NOTHING if one.cancel is True or one.overdue else Step.RECEIVE
    return Step.GO_ON if one.state is _S.COMPLETING else Step.WATCH


def why_stay(one: OperationRecord, vm: VmRecord) -> str:
    """Why a VM is to stay where it is after all, in words; '' where it is to go."""
    return why_cancelled(one, vm) or one.overdue or ""


def end_state(migration: OperationRecord, vm: VmRecord) -> OperationState:
    """How a migration ends whose VM is to stay: a missed deadline is a failure."""
    failed = migration.overdue is not UNSET and not why_cancelled(migration, vm)
    return _S.FAILED if failed else _S.CANCELLED


def is_forced_off(vm: VmRecord) -> bool:
    """Whether a forced stop or a forced deletion of the VM is pending."""
    return vm.stop_force and (vm.deleting or (vm.power is Power.STOPPED and not vm.settled))


def why_cancelled(one: OperationRecord, vm: VmRecord) -> str:
    """The request of a user that cancels a migration, in words; '' if there is none."""
    if one.cancel is not UNSET:
        return "cancelled by order"
    if vm.deleting:
        return f"VM {vm.name} is to be deleted"
    if is_forced_off(vm) or (one.way is MigrationWay.LIVE and not vm.settled):
        order = vm.power.value if vm.action is UNSET else vm.action.value
        return f"VM {vm.name} got another order meanwhile: {order}"
    return ""


def runs_there(one: OperationRecord, vm: VmRecord) -> bool:
    """Whether the target switches the VM on, or lets it go on; later orders are its worker's."""
    if vm.deleting or is_forced_off(vm) or one.way is MigrationWay.OFFLINE:
        return False
    if one.way is MigrationWay.LIVE:
        return vm.power is not Power.PAUSED
    return vm.power is Power.RUNNING
