"""Decides which identifiers a guest gets, and warns about changes that Windows notices. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from blixard.model.vm import VmSpec
from blixard.state.cluster import ClusterState


def without_used_smbios(state: ClusterState, spec: VmSpec) -> VmSpec:
    """Return an imported spec without its SMBIOS identity if another VM has that UUID.

    A second import of the same VM is a copy, so that VM gets its own SMBIOS identity.
    """
    used = (vm.spec.smbios_uuid or vm.uuid for vm in state.vms.values() if not vm.deleting)
    return with_smbios_of(spec, VmSpec()) if spec.smbios_uuid and spec.smbios_uuid in used else spec


def for_restore(spec: VmSpec, replaced: VmSpec | None, *, keep_identity: bool) -> VmSpec:
    """Return a backup's spec with the identifiers of the restored VM.

    :param replaced: the spec of the VM that the restore replaces. That VM keeps its generation ID
        device, even if the backup is older than the device.
    """
    if replaced is not None and replaced.generation_id:
        spec = replace(spec, generation_id=True)
    return spec if keep_identity else with_smbios_of(spec, replaced or VmSpec())


def with_smbios_of(spec: VmSpec, other: VmSpec) -> VmSpec:
    """Return `spec` with the SMBIOS UUID and serial number of `other`."""
    return replace(spec, smbios_uuid=other.smbios_uuid, smbios_serial=other.smbios_serial)


def change_warnings(old: VmSpec, new: VmSpec) -> Iterator[str]:
    """Yield a warning for each change of an existing VM that can lock its user out."""
    if new.secure_boot_2023 and new.secure_boot and not (old.secure_boot_2023 and old.secure_boot):
        yield (
            f"the next start of {new.name} adds Microsoft's 2023 Secure Boot certificates if they "
            "are missing, and BitLocker then asks for its recovery key: suspend BitLocker in the "
            "guest before that start"
        )
    if new.hyperv and new.smbios_uuid != old.smbios_uuid:
        yield f"the SMBIOS UUID of {new.name} changes: Windows may ask to be activated again"
