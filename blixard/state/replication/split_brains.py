"""Split brains: a guest kept running on its previous node after its VM had failed over.

An old disk is the set of files that a VM left on its previous node in a failover. A split brain is
noted in the old disk's record, because that disk has the diverged writes. The split brain is
reported until an operator deletes the disk.
"""

from __future__ import annotations

from datetime import UTC, datetime

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.replicated import commands as c
from blixard.model.vm_recovery import OldDiskRecord, ReportSplitBrain
from blixard.state.cluster import ClusterState
from blixard.state.replication.old_disks import disks_using_space

TWO_WRITERS = "two guests may have written to the shared disks"


def report(
    state: ClusterState, command: c.Command, body: ReportSplitBrain
) -> tuple[ClusterState, str]:
    """Record a split brain in the old disk's record.

    The record exists, because `old_disks.check_proposer` would otherwise have refused the command.
    """
    old = state.old_disks[body.id]
    if old.split_brain_at_ms is UNSET:
        marked = replace(old, split_brain_at_ms=state.clock_ms)
        state = replace(state, old_disks=state.old_disks.insert(old.id, marked))
    return state, old.id


def audit_resource(before: ClusterState, body: ReportSplitBrain) -> str:
    """Return the audit resource. The VM is found by UUID: another VM may have its old name."""
    old = before.old_disks.get(body.id)
    vm = None if old is None else before.vms.get(old.vm)
    return f"old-disk/{body.id}" if vm is None else f"vm/{vm.name}"


def audit_fields(
    before: ClusterState, command: c.Command, body: ReportSplitBrain
) -> tuple[str, ...]:
    """Return the audit fields: where the guest still ran, and when its VM failed over."""
    old = before.old_disks.get(body.id)
    if old is None:
        return (f"old_disk={body.id}",)
    since = f"{_to_datetime(old.at_ms):%Y-%m-%dT%H:%M:%SZ}"
    return (f"old_disk={body.id}", f"still_ran_on={old.node}", f"failover_at={since}")


def unresolved(state: ClusterState) -> list[OldDiskRecord]:
    """Return the old disks that record a split brain, except those on removed nodes."""
    return [old for old in disks_using_space(state) if old.split_brain_at_ms is not UNSET]


def describe(state: ClusterState, uuid: str) -> str:
    """Return the status message about a VM's split brains, or '' if it had none."""
    return _message_cache.for_state(state).get(uuid, "") if state.old_disks else ""


class _MessageCache:
    """Caches the messages, so that listing all VMs does not scan all old disks for each VM."""

    def __init__(self) -> None:
        self._old_disks: object = None
        self._by_vm: dict[str, str] = {}

    def for_state(self, state: ClusterState) -> dict[str, str]:
        """Return the messages by VM UUID."""
        if self._old_disks is not state.old_disks:
            by_vm: dict[str, list[str]] = {}
            for old in sorted(state.old_disks.values(), key=lambda old: (old.at_ms, old.id)):
                if old.split_brain_at_ms is not UNSET:
                    by_vm.setdefault(old.vm, []).append(_message(old, old.split_brain_at_ms))
            self._old_disks = state.old_disks
            self._by_vm = {uuid: "; ".join(messages) for uuid, messages in by_vm.items()}
        return self._by_vm


_message_cache = _MessageCache()


def _message(old: OldDiskRecord, found_at_ms: int) -> str:
    until = f"{_to_datetime(found_at_ms):%Y-%m-%d %H:%M:%S}"
    if old.has_no_files:
        return f"split brain: the guest also ran on {old.node} until {until} UTC, and {TWO_WRITERS}"
    return (
        f"split brain: after its failover the guest kept running on node {old.node} until "
        f"{until} UTC, and old disk {old.id} has those writes"
    )


def _to_datetime(at_ms: int) -> datetime:
    return datetime.fromtimestamp(at_ms // 1000, UTC)
