"""Tells which parts of a VM's firmware state must exist, and has the rule that records them."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.formats.boot_state import BootState, is_variable_store, tpm_in
from blixard.model.replicated import commands as c
from blixard.model.replicated.disk_damage import DiskDamageRecord
from blixard.model.replicated.firmware_state import (
    FirmwarePart,
    FirmwareStateRecord,
    ReportFirmwareState,
    describe_parts,
)
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Firmware, VmSpec, VmState
from blixard.state.cluster import ClusterState
from blixard.state.outcome import Refused
from blixard.state.tables import vms as vm_table
from blixard.state.vm import permits


class FirmwareLoss(DiskDamageRecord, frozen=True):
    """A lost part, in the form of the damage that protects a VM's other copies. Never stored."""

    part: FirmwarePart

    @property
    def disk(self) -> str:
        """The part's name in a sentence."""
        return describe_parts([self.part])


def used_parts(spec: VmSpec) -> tuple[FirmwarePart, ...]:
    """Return the parts with which a guest of this spec boots."""
    tpm = (FirmwarePart.TPM,) if spec.tpm else ()
    if spec.firmware is not Firmware.UEFI:
        return tpm
    return (*tpm, FirmwarePart.SECURE_BOOT if spec.secure_boot else FirmwarePart.UEFI)


def intact_parts(spec: VmSpec, content: BootState) -> tuple[FirmwarePart, ...]:
    """Return the used parts that have a valid header and their full length in `content`."""
    has_tpm, has_variables = tpm_in(content.tpm), is_variable_store(content.variables)
    return tuple(
        part
        for part in used_parts(spec)
        if (has_tpm if part is FirmwarePart.TPM else has_variables)
    )


def created_parts(vm: VmRecord) -> tuple[FirmwarePart, ...]:
    """Return the parts that must exist, because a blank part would hide a loss."""
    if vm.firmware_state is UNSET:
        return ()
    return tuple(part for part in used_parts(vm.spec) if part in vm.firmware_state.created)


def missing_parts(vm: VmRecord, content: BootState) -> tuple[FirmwarePart, ...]:
    """Return the parts that must exist, and that are missing or damaged in `content`."""
    return tuple(part for part in created_parts(vm) if part not in intact_parts(vm.spec, content))


def lost_firmware(vm: VmRecord) -> tuple[FirmwarePart, ...]:
    """Return the parts that are recorded as lost."""
    if vm.firmware_state is UNSET:
        return ()
    return tuple(part for part in used_parts(vm.spec) if part in vm.firmware_state.lost)


def firmware_losses(vm: VmRecord) -> tuple[FirmwareLoss, ...]:
    """Return the lost parts as damage."""
    return tuple(FirmwareLoss("", "is missing or damaged", part) for part in lost_firmware(vm))


def restore_command(vm: VmRecord) -> str:
    """Return the command that restores the lost parts from a backup, and spares the disks."""
    return f"blixard vm backup restore-firmware {vm.name}"


def require_firmware(vm: VmRecord, missing: Sequence[FirmwarePart], action: str) -> None:
    """Raise FAILED_PRECONDITION if any part is `missing`. `action` follows "cannot be"."""
    if not missing:
        return
    remedy = "see 'blixard status' for the remedy"
    if vm.state in {VmState.RUNNING, VmState.PAUSED}:
        remedy = f"stop the VM, and {remedy}"
        if FirmwarePart.TPM in missing:
            remedy += ". Do not force the stop: a clean shutdown can write the TPM state again"
    message = (
        f"VM {vm.name} cannot be {action}, because it has lost {describe_parts(missing)}: {remedy}"
    )
    raise BlixardError(Code.FAILED_PRECONDITION, message, reason=Reason.DISK_LOST)


def without_losses(vm: VmRecord) -> FirmwareStateRecord | UnsetType:
    """Return the record for files that take the place of the lost files, and must be complete."""
    return vm.firmware_state and replace(vm.firmware_state, lost=())


def with_losses_discarded(vm: VmRecord) -> FirmwareStateRecord:
    """Return the record with which the node may create the lost parts again."""
    lost = lost_firmware(vm)
    kept = tuple(part for part in created_parts(vm) if part not in lost)
    return FirmwareStateRecord(created=kept, discarded=lost)


def report(
    state: ClusterState, command: c.Command, body: ReportFirmwareState
) -> tuple[ClusterState, str]:
    """Record what the VM's node has found, unless the VM has changed meanwhile."""
    vm = permits.require_vm(state, body.uuid)
    if body.revision != vm.revision:
        raise Refused(Code.CONFLICT, f"VM {vm.name} was changed concurrently")
    found = body.found if body.found.created else UNSET
    return vm_table.put(state, replace(vm, firmware_state=found)), vm.uuid


def audit_fields(
    before: ClusterState, command: c.Command, body: ReportFirmwareState
) -> tuple[str, ...]:
    """Return the audit fields: the lost parts."""
    return (f"lost={','.join(body.found.lost) or 'none'}",)
