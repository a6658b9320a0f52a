"""Plans a node's next step in a migration. Pure.

Every step is idempotent, so after a crash the node plans again from the newest state. A step is
never planned on possibly stale state: see `blixard.reconcile.migration.loop`.
"""

from __future__ import annotations

from enum import StrEnum

from msgspec import UNSET

from blixard.model.operation import MigrationWay, OperationRecord, OperationState
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Power
from blixard.reconcile.vm.plan import is_forced_off
from blixard.state.catch_up_status import may_lack_newer_copies
from blixard.state.cluster import ClusterState

_S = OperationState


class Step(StrEnum):
    """A node's next action in a migration."""

    NOTHING = "nothing"
    RECEIVE = "receive"  # The target prepares.
    WATCH = "watch"  # The target checks whether the guest has fully arrived.
    SEND = "send"  # The source sends the VM, or determines the result of an earlier attempt.
    GIVE_UP = "give_up"  # The source ends a migration whose transfer has not begun.
    RESUME = "go_on"  # The target resumes the guest.
    CLEAN_UP = "tidy"  # The node removes its leftover files.


def next_step(operation: OperationRecord, vm: VmRecord | None, node: str) -> Step:
    """Return the node's next step. `vm` is the migrating VM, or None if it no longer exists."""
    if operation.ended:
        return Step.CLEAN_UP if node in operation.leftovers else Step.NOTHING
    if node == operation.target:
        return _next_target_step(operation)
    if node != operation.source or operation.state is _S.COMPLETING:
        return Step.NOTHING
    if operation.state is _S.PREPARING:
        return Step.GIVE_UP if vm is not None and abort_reason(operation, vm) else Step.NOTHING
    return Step.SEND


def _next_target_step(operation: OperationRecord) -> Step:
    if operation.state is _S.PREPARING:
        return Step.NOTHING if operation.cancel is True or operation.overdue else Step.RECEIVE
    return Step.RESUME if operation.state is _S.COMPLETING else Step.WATCH


def abort_reason(operation: OperationRecord, vm: VmRecord) -> str:
    """Return why the migration must be aborted, or '' if it should continue."""
    return cancel_reason(operation, vm) or operation.overdue or ""


def aborted_state(migration: OperationRecord, vm: VmRecord) -> OperationState:
    """Return the final state of an aborted migration. A missed deadline is a failure."""
    failed = migration.overdue is not UNSET and not cancel_reason(migration, vm)
    return _S.FAILED if failed else _S.CANCELLED


def cancel_reason(operation: OperationRecord, vm: VmRecord) -> str:
    """Return which user request cancels the migration, or '' if none does."""
    if operation.cancel is not UNSET:
        return "cancelled on request"
    if vm.deleting:
        return f"VM {vm.name} is being deleted"
    if is_forced_off(vm) or (operation.way is MigrationWay.LIVE and not vm.settled):
        request = vm.power.value if vm.action is UNSET else vm.action.value
        return f"VM {vm.name} received another power request during the migration: {request}"
    return ""


def should_run_on_target(operation: OperationRecord, vm: VmRecord) -> bool:
    """Return whether the target starts or resumes the guest at the end of the migration.

    A power request made during the migration may still be pending. The target's VM loop carries it
    out afterwards.
    """
    if vm.deleting or is_forced_off(vm) or operation.way is MigrationWay.OFFLINE:
        return False
    if operation.way is MigrationWay.LIVE:
        return vm.power is not Power.PAUSED
    return vm.power is Power.RUNNING


def may_boot(state: ClusterState, vm: VmRecord) -> bool:
    """Return False if the migration predates a recovery, and the VM may have failed over since."""
    return not (vm.unexamined and may_lack_newer_copies(state))
