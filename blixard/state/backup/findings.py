"""Derives findings about backups from the state.

Readers add these findings to those in the store, which may lag behind or be read-only.
"""

from __future__ import annotations

from msgspec import UNSET

from blixard.model.backup_findings import Finding, FindingKind, drill_finding
from blixard.model.replicated.records import VmRecord
from blixard.model.verification import VerificationState
from blixard.model.vm_backup import VmBackup
from blixard.state.backup.drills import results_of
from blixard.state.cluster import ClusterState
from blixard.state.vm.disk_damage import known_damage
from blixard.state.vm.verification import is_verifying, verification_of


def source_finding(vm: VmRecord, now_ms: int) -> Finding | None:
    """Return the finding for a backup that is taken now, or None if the disks are not in doubt."""
    if known_damage(vm):
        return Finding(now_ms, FindingKind.SOURCE_DAMAGED)
    return Finding(now_ms, FindingKind.SOURCE_UNVERIFIED) if is_verifying(vm) else None


def recorded_findings(state: ClusterState, backup: VmBackup) -> set[Finding]:
    """Return what the state knows about a backup."""
    findings = drill_findings(state, backup.uuid, backup.store, backup.id)
    vm = state.vms.get(backup.uuid) if backup.cluster_id == state.cluster_id else None
    finding = None if vm is None else _verification_finding(vm, backup)
    return findings if finding is None else findings | {finding}


def drill_findings(state: ClusterState, uuid: str, store: str, backup_id: str) -> set[Finding]:
    """Return the findings of the drills of a backup, and of its copies in other stores."""
    return {
        finding
        for result in results_of(state, uuid)
        if result.backup == backup_id
        if (finding := drill_finding(result)).applies_to_copies or result.store == store
    }


def awaits_drill(state: ClusterState, uuid: str) -> bool:
    """Return whether a VM's new backups are in doubt until a drill has passed.

    They are if a schedule drills them, or if the VM's latest drill has failed.
    """
    if (results := results_of(state, uuid)) and not results[-1].passed:
        return True
    vm = state.vms.get(uuid)
    return vm is not None and any(
        schedule.spec.drill and schedule.covers(vm) for schedule in state.schedules.values()
    )


def _verification_finding(vm: VmRecord, backup: VmBackup) -> Finding | None:
    """Return what the verification after a failover says about a backup of the promoted disks."""
    recovery, verification = vm.recovery, verification_of(vm)
    if recovery is UNSET or verification is None:
        return None
    # The old node's clock may have been ahead, so the time alone could blame the last good backup.
    if backup.created_at_ms < recovery.at_ms or backup.node == recovery.source:
        return None
    if verification.state is VerificationState.CANCELLED:
        return None
    if any(damage.volume in {"", *backup.volumes} for damage in verification.damage):
        return Finding(recovery.at_ms, FindingKind.SOURCE_DAMAGED)
    kind = FindingKind.SOURCE_UNVERIFIED if is_verifying(vm) else FindingKind.SOURCE_VERIFIED
    return Finding(recovery.at_ms, kind)
