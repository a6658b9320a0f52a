"""Decides which identifiers a guest gets, and warns about changes of its identity. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from msgspec import UNSET
from msgspec.structs import replace

from blixard.cloud_init.network import RENEW_MACHINE_ID, uses_dhcp_in_version_1
from blixard.foreign_vms.seed import FIRST_BOOT_EFFECTS
from blixard.model.errors import BlixardError, Code
from blixard.model.hardware import GuestOs
from blixard.model.vm import (
    BUILT_IN_NETWORKS,
    CloudInitSeed,
    DhcpIdentifier,
    NicSpec,
    VmSpec,
)
from blixard.model.vm_fields import FieldClass
from blixard.scheduler.vm.address_conflicts import network_config_addresses
from blixard.scheduler.vm.inheritance import with_fields_of, with_policy_of_copy
from blixard.scheduler.vm.nics import fresh_nics
from blixard.state.cluster import ClusterState


def without_used_smbios(state: ClusterState, spec: VmSpec) -> VmSpec:
    """Return an imported spec without its SMBIOS identity if another VM has that UUID.

    A second import of the same VM is a copy, so that VM gets its own SMBIOS identity.
    """
    used = (vm.spec.smbios_uuid or vm.uuid for vm in state.vms.values() if not vm.deleting)
    return with_smbios_of(spec, VmSpec()) if spec.smbios_uuid and spec.smbios_uuid in used else spec


def for_copy(spec: VmSpec) -> VmSpec:
    """Return the spec of a second machine, whose seed makes cloud-init give it a new identity."""
    own = VmSpec(
        name=spec.name,
        nics=fresh_nics(spec.nics),
        network_config="" if network_config_addresses(spec) else spec.network_config,
    )
    return _with_own_lease(with_fields_of(with_policy_of_copy(spec), own, FieldClass.IDENTITY))


def _with_own_lease(spec: VmSpec) -> VmSpec:
    """Return a spec whose seed keeps the guest from using its source's DHCP client identifier.

    Windows always sends its MAC address, and needs no network-config for that.
    """
    if spec.os in {GuestOs.OTHER, GuestOs.LINUX}:
        spec = replace(spec, dhcp_identifier=DhcpIdentifier.MAC)
    return replace(spec, cloud_init_seed=CloudInitSeed.ALWAYS)


def for_archive(state: ClusterState, archived: VmSpec, given: Collection[str] = ()) -> VmSpec:
    """Return an archive's spec with the identifiers of the imported VM.

    A guest without a seed keeps its MACs, because its network settings can depend on them. If the
    cluster still has the exported VM, the import is a copy.

    :param given: the fields that the caller has set, and that a copy therefore keeps.
    """
    spec = without_used_smbios(state, archived)
    if spec != archived or any(nic.mac.lower() in state.macs for nic in spec.nics):
        chosen = {name: getattr(spec, name) for name in given}
        return _with_own_lease(replace(for_copy(spec), **chosen | {"nics": fresh_nics(spec.nics)}))
    if spec.has_seed(has_user_data=False):
        return _with_own_lease(replace(spec, nics=fresh_nics(spec.nics)))
    return replace(spec, nics=tuple(NicSpec(nic.network, nic.mac.lower()) for nic in spec.nics))


def for_restore(spec: VmSpec, replaced: VmSpec | None, *, keep_identity: bool) -> VmSpec:
    """Return a backup's spec with the identity and the policy of the restored VM.

    :param replaced: the spec of the VM that the restore replaces.
    :param keep_identity: whether the restored VM is the VM that was backed up.
    """
    if replaced is None:
        return spec if keep_identity else for_copy(spec)
    restored = replace(
        with_fields_of(spec, replaced, FieldClass.POLICY),
        # The device must stay even if the backup is older, because it announces this rollback.
        generation_id=spec.generation_id or replaced.generation_id,
    )
    if keep_identity:
        # An address in the backup may now belong to another VM or to another node's subnet.
        current = {nic.mac: nic for nic in replaced.nics}
        nics = tuple(current.get(nic.mac, replace(nic, address=UNSET)) for nic in spec.nics)
        return replace(restored, nics=nics, network_config=replaced.network_config)
    # A stored spec has no user-data, so none runs on the other VM's data.
    restored = with_fields_of(restored, replaced, FieldClass.IDENTITY)
    # The VM keeps its own MACs, which the backup's guest can learn only from a seed.
    has_same_macs = [nic.mac for nic in replaced.nics] == [nic.mac for nic in spec.nics]
    return restored if has_same_macs else _with_own_lease(restored)


def with_smbios_of(spec: VmSpec, other: VmSpec) -> VmSpec:
    """Return `spec` with the SMBIOS UUID and serial number of `other`."""
    return replace(spec, smbios_uuid=other.smbios_uuid, smbios_serial=other.smbios_serial)


def copy_warnings(original: VmSpec, copy: VmSpec) -> tuple[str, ...]:
    """Warn if the copy of an imported guest gets a seed, or if a copy may take a DHCP lease."""
    warnings = []
    if copy.cloud_init_seed not in {original.cloud_init_seed, CloudInitSeed.AUTO}:
        warnings.append(
            f"{copy.name} is a new machine with its own cloud-init seed: {FIRST_BOOT_EFFECTS}"
        )
    if (
        copy.dhcp_identifier is DhcpIdentifier.MAC
        and any(nic.network not in BUILT_IN_NETWORKS for nic in copy.nics)
        and uses_dhcp_in_version_1(copy.network_config)
    ):
        warnings.append(
            f"{copy.name} can get the same DHCP address as {original.name}, because a "
            f"network-config of version 1 cannot set a DHCP identifier: {RENEW_MACHINE_ID}"
        )
    return tuple(warnings)


def check_new_seed(old: VmSpec, new: VmSpec, *, had_user_data: bool, has_user_data: bool) -> None:
    """Refuse a change that gives an imported guest a seed, unless the request asks for the seed."""
    is_implied = new.cloud_init_seed is CloudInitSeed.AUTO
    gets_seed = new.has_seed(has_user_data=has_user_data)
    if is_implied and gets_seed and not old.has_seed(has_user_data=had_user_data):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"this change needs a cloud-init seed, which {new.name} does not have. With a seed, "
            f"{FIRST_BOOT_EFFECTS}: to accept that, also set cloud_init_seed to always",
            field="spec.cloud_init_seed",
        )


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
