"""Rules that track the SSH keys and the password of a booted guest."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.logins import (
    LoginChange,
    LoginProgress,
    LoginRecord,
    ReportLogins,
    SuppliedKey,
)
from blixard.model.replicated.records import VmRecord
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.tables import vms as vm_table
from blixard.state.vm import permits

_FORMER_KEYS_MAX = 512


def after_change(vm: VmRecord, change: LoginChange) -> LoginRecord:
    """Return a VM's logins after a change of its user-data."""
    old = vm.logins or LoginRecord(change.accounts, stored=change.before, applied=change.before)
    new = replace(old, stored=change.after, first_boot_only=change.first_boot_only)
    if change.first_boot_only:  # A first boot can follow at any time, and is not reported.
        return replace(new, other_keys=_newest(old.other_keys, change.after.keys))
    return new


def after_rollback(vm: VmRecord, taken_at_ms: int) -> LoginRecord | UnsetType:
    """Return the logins of a VM whose disks go back in time, and so undo the later changes."""
    old = vm.logins
    if old is UNSET:
        return UNSET
    undone = {name for name, at_ms in old.applied_at_ms.items() if at_ms >= taken_at_ms}
    if not undone:
        return old
    uncertain = tuple(sorted({*old.uncertain, *undone}))
    return replace(old, uncertain=uncertain, other_keys=_newest(old.withdrawn_keys, old.other_keys))


def after_restore(vm: VmRecord, change: LoginChange, taken_at_ms: int) -> LoginRecord | UnsetType:
    """Return the logins of a VM that gets a backup's disks. `change` leads from the backup to now.

    The VM's record alone is not enough, because a rebuild or a deletion ends that record.
    """
    old = after_rollback(vm, taken_at_ms)
    if not (undone := change.after.differences(change.before)):
        return old
    old = old or LoginRecord(change.accounts, stored=change.after, applied=change.after)
    uncertain = tuple(sorted({*old.uncertain, *undone}))
    return replace(old, uncertain=uncertain, other_keys=_newest(old.other_keys, change.before.keys))


def report(state: ClusterState, command: c.Command, body: ReportLogins) -> tuple[ClusterState, str]:
    """Record the node's progress, unless the VM was changed in the meantime."""
    vm = permits.require_vm(state, body.uuid)
    if vm.logins is UNSET or not vm.logins.pending or vm.revision != body.revision:
        raise Refused(Code.CONFLICT, f"VM {vm.name} was changed concurrently")
    logins = after_report(vm.logins, body, state.clock_ms)
    return vm_table.put(state, replace(vm, logins=logins)), vm.uuid


def after_report(old: LoginRecord, body: ReportLogins, now_ms: int) -> LoginRecord:
    """Return the logins after a report."""
    if body.progress is LoginProgress.BLOCKED:
        return replace(old, obstacle=body.obstacle, obstacle_revision=body.revision)
    if body.progress is LoginProgress.BEGUN:
        other_keys = _newest(old.other_keys, old.stored.keys)
        return replace(old, uncertain=tuple(sorted(old.pending)), other_keys=other_keys)
    former = _newest(old.withdrawn_keys, old.applied.keys, old.other_keys)
    kept = set(old.stored.keys)
    return LoginRecord(
        accounts=old.accounts,
        stored=old.stored,
        applied=old.stored,
        withdrawn_keys=tuple(key for key in former if key not in kept),
        applied_at_ms=old.applied_at_ms | dict.fromkeys(old.pending, now_ms),
    )


def _newest(*groups: Iterable[SuppliedKey]) -> tuple[SuppliedKey, ...]:
    return tuple(dict.fromkeys(key for group in groups for key in group))[-_FORMER_KEYS_MAX:]


def audit_resource(state: ClusterState, body: ReportLogins) -> str:
    """Return the VM if its guest has been changed. Other reports are not audited."""
    vm = state.vms.get(body.uuid)
    return f"vm/{vm.name}" if vm and body.progress is LoginProgress.APPLIED else ""


def audit_fields(before: ClusterState, command: c.Command, body: ReportLogins) -> tuple[str, ...]:
    """Return what the guest has got."""
    vm = before.vms.get(body.uuid)
    return vm.pending_logins if vm else ()
