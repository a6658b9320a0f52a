"""Decides whether a restore brings back the VM that was backed up, or creates a copy. Pure."""

from __future__ import annotations

from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.replicated.records import VmRecord
from blixard.model.requests import RestoreVmRequest
from blixard.model.vm_backup import VmBackup, relabelled
from blixard.state.cluster import ClusterState


def vm_to_replace(state: ClusterState, request: RestoreVmRequest) -> VmRecord | None:
    """Return the VM that the restore overwrites, if any."""
    return state.vm(request.new_name or request.name) if request.replace else None


def is_copy(state: ClusterState, request: RestoreVmRequest, backup: VmBackup) -> bool:
    """Return whether the restore creates a VM with a new identity."""
    if request.keep_identity or vm_to_replace(state, request):
        return False
    has_new_name = (request.new_name or request.name) != backup.name
    return request.new_identity or has_new_name or backup.uuid in state.vms


def check_identity(state: ClusterState, request: RestoreVmRequest, backup: VmBackup) -> None:
    """Refuse contradictory options, and a default that could run one machine in two clusters."""
    if request.new_identity and request.keep_identity:
        raise invalid("new_identity", "cannot be combined with keep_identity")
    if request.new_identity and vm_to_replace(state, request):
        raise invalid("new_identity", "cannot be combined with replace: the VM keeps its identity")
    if (
        backup.cluster_id != state.cluster_id
        and not (request.keep_identity or is_copy(state, request, backup))
        and state.vm(backup.name) is None
    ):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"backup {backup.id} was taken by another cluster, where VM {backup.name} may still "
            "run: choose keep_identity if that VM is gone or stays off, or new_identity for a copy",
            field="keep_identity",
        )


def restored_labels(
    state: ClusterState, request: RestoreVmRequest, backup: VmBackup
) -> dict[str, str]:
    """Return the labels of the restored VM."""
    labels = backup.labels
    if not request.labels_from_backup:
        if replaced := vm_to_replace(state, request):
            labels = replaced.spec.labels
        elif is_copy(state, request, backup):
            labels = {}
    return relabelled(labels, request.new_labels, request.drop_labels)
