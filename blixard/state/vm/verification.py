"""The rule and the queries for the verification of a VM's disks after a failover."""

from __future__ import annotations

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.advice import Confirmation, advise
from blixard.model.errors import Code
from blixard.model.ha import HaMode
from blixard.model.replicated import commands as c
from blixard.model.replicated.disk_damage import DiskDamageRecord
from blixard.model.replicated.records import VmRecord
from blixard.model.syntax.sizes import format_bytes
from blixard.model.verification import ReportVerification, VerificationRecord, VerificationState
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.tables import vms as vm_table
from blixard.state.vm import permits


def report(
    state: ClusterState, command: c.Command, body: ReportVerification
) -> tuple[ClusterState, str]:
    """Record a verification's progress. A delayed report cannot undo a later report."""
    vm = permits.require_vm(state, body.uuid)
    is_current = body.epoch == vm.permit_epoch and verification_of(vm) == body.previous
    if vm.recovery is UNSET or not is_current:
        raise Refused(Code.CONFLICT, f"the verification of VM {vm.name} was changed concurrently")
    recovery = replace(vm.recovery, verification=body.verification)
    return vm_table.put(state, replace(vm, recovery=recovery)), vm.uuid


def audit_resource(before: ClusterState, body: ReportVerification) -> str:
    """Return the VM's resource name for a result, and '' for progress, which is not audited."""
    vm = before.vms.get(body.uuid)
    is_result = body.verification.state is not VerificationState.RUNNING
    return f"vm/{vm.name}" if vm is not None and is_result else ""


def audit_fields(
    before: ClusterState, command: c.Command, body: ReportVerification
) -> tuple[str, ...]:
    """Return the audit fields: the result."""
    return (f"verification={body.verification.state}",)


def verification_of(vm: VmRecord) -> VerificationRecord | None:
    """Return the verification after the VM's last failover, or None if there was none."""
    return None if vm.recovery is UNSET else vm.recovery.verification or None


def is_verifying(vm: VmRecord) -> bool:
    """Return whether the VM's node has yet to finish the verification."""
    verification = verification_of(vm)
    return verification is not None and verification.state is VerificationState.RUNNING


def corrupt_disks(vm: VmRecord) -> tuple[DiskDamageRecord, ...]:
    """Return the damage that the verification found in disks that are still attached."""
    if (verification := verification_of(vm)) is None:
        return ()
    attached = {"", *(disk.volume for disk in vm.spec.disks)}
    return tuple(damage for damage in verification.damage if damage.volume in attached)


def lasting_verdict(vm: VmRecord, omission: str) -> VerificationRecord | UnsetType:
    """Return the doubts that stay with disks which the VM stops using; UNSET if there are none.

    :param omission: why a verification that is still running cannot finish.
    """
    if (verification := verification_of(vm)) is None:
        return UNSET
    if verification.damage:
        return replace(verification, state=VerificationState.DAMAGED, error="")
    if is_verifying(vm):
        return replace(
            verification, state=VerificationState.INCOMPLETE, omission=omission, error=""
        )
    return verification if verification.state is VerificationState.INCOMPLETE else UNSET


def needs_other_copies(vm: VmRecord) -> bool:
    """Return whether the VM's replicas and old disks may be its only intact data."""
    return is_verifying(vm) or bool(corrupt_disks(vm))


def corruption_remedy(vm: VmRecord, advice: str = "") -> str:
    """Return what an operator can do about `corrupt_disks`.

    :param advice: how to use an old disk or a backup, if that is the best copy.
    """
    replacement = advice or (
        f"run 'blixard vm recover {vm.name}' to return to a replica from before the failover"
        if vm.has_copy
        else "restore the corrupt disks as 'blixard status' advises"
    )
    options = "--copies 0 --ha none" if vm.spec.ha is HaMode.RESTART else "--copies 0"
    confirmation = Confirmation.DISCARD_REPLICAS if vm.has_copy else None
    accept = advise(f"vm update {vm.name} {options}", confirmation)
    return f"{replacement}, or accept the damage with {accept} and then turn replication on again"


def describe_verification(vm: VmRecord, advice: str = "") -> str:
    """Return the progress or the result of the verification, or '' if there was none."""
    if (verification := verification_of(vm)) is None:
        return ""
    if corrupt_disks(vm):
        return f"the promoted replica has corrupt data: {corruption_remedy(vm, advice)}"
    match verification.state:
        case VerificationState.RUNNING:
            progress = describe_progress(verification.verified_bytes, verification.total_bytes)
            error = f" (retrying: {verification.error})" if verification.error else ""
            return f"verifying the disks after the failover: {progress}{error}"
        case VerificationState.PASSED:
            return "no damage was found after the failover"
        case VerificationState.DAMAGED:
            volumes = ", ".join(damage.disk for damage in verification.damage)
            return f"corrupt data was found in the detached {volumes}"
        case VerificationState.INCOMPLETE:
            return f"not all data was verified after the failover: {verification.omission}"
        case VerificationState.CANCELLED:
            return "the verification was cancelled, because replication was turned off"


def describe_progress(done_bytes: int, total_bytes: int) -> str:
    """Return the progress of a step whose `total_bytes` is an estimate."""
    percent = min(100 * done_bytes / max(total_bytes, 1), 99.9)
    return f"{percent:.1f} % of {format_bytes(total_bytes)}"
