"""Describes a VM's live copy, and finds the backups that live restores read."""

from __future__ import annotations

from blixard.model.replicated.records import VmRecord
from blixard.model.syntax.sizes import format_bytes
from blixard.model.vm import SnapshotState
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Resource
from blixard.state.cluster import ClusterState


def backups_in_use(state: ClusterState, store: str) -> set[str]:
    """Return the IDs of the backups in a store on which this cluster's VMs are running."""
    keys = vm_activities.reserved(state.vms.values(), Resource.BACKUP)
    return {key.removeprefix(f"{store}/") for key in keys if key.startswith(f"{store}/")}


def describe_live_copy(vm: VmRecord) -> str:
    """Return the part of a VM's status message that concerns its live copy, or ''."""
    if not vm.live_copy or vm.deleting:
        return ""
    status = vm.live_copy.status
    progress = f"{format_bytes(status.done_bytes)} of {format_bytes(status.total_bytes)} copied"
    if status.merging or not status.total_bytes:
        progress = "merging the guest's writes" if status.merging else "starting the copy"
    waiting = [f"snapshot {s.name}" for s in vm.kept_snapshots if s.state is SnapshotState.CREATING]
    if vm.spec.protect.copies:
        waiting.append("replication")
    return (
        f"live {status.kind} from {status.source}: {progress}"
        + (f" (retrying: {status.error})" if status.error else "")
        + (f"; waiting for the copy: {', '.join(waiting)}" if waiting else "")
    )
