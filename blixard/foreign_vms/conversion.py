"""Converts another hypervisor's VM (a `Machine`) to the closest spec, and lists the differences."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Container, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import compress
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from blixard.foreign_vms import interface_names, seed
from blixard.foreign_vms.machine import ForeignNic, Machine, MachineFile, sanitize
from blixard.foreign_vms.vlans import creation_hint
from blixard.model import hardware
from blixard.model.errors import BlixardError, invalid
from blixard.model.formats.boot_state import BootState
from blixard.model.hardware import DiskBus, NicModel
from blixard.model.syntax import validate
from blixard.model.vm import (
    Autostart,
    CloudInitSeed,
    DiskSpec,
    Firmware,
    Graphics,
    Isolation,
    NicSpec,
    VmSpec,
)
from blixard.model.vm_fields import BY_NAME
from blixard.model.volume import MIB

EXPLICIT_FIELDS = frozenset(
    {
        "vcpus",
        "memory_mib",
        "nics",
        "disks",
        "firmware",
        "graphics",
        "generation_id",
        "isolation",
        *hardware.FIELDS,
    }
)
"""Fields that the import always sets, even to an empty value.

If these fields were left unset, the defaults for the guest's operating system could change them.
"""

_NAME_MAX = BY_NAME["name"].maximum
_BUSES = {bus.value: bus for bus in DiskBus}
_MODELS = {model.value: model for model in NicModel}


def name_for(machine: Machine) -> str:
    """Derive a valid VM name.

    :raises BlixardError: INVALID_ARGUMENT if the machine's name has no characters from which a
        valid name can be built.
    """
    letters = unicodedata.normalize("NFKD", machine.name[:1000].casefold())
    plain = "".join(char for char in letters if not unicodedata.combining(char))
    name = re.sub(r"[^a-z0-9]+", "-", plain).strip("-")[:_NAME_MAX].rstrip("-")
    if not name:
        raise invalid(
            "name", "missing: the description contains no valid VM name: give one with --name"
        )
    return name


def spec_for(machine: Machine, name: str, used_macs: Container[str]) -> VmSpec:
    """Return the VM's spec, with no image set. All disks except the boot disk become volumes.

    :param used_macs: the MAC addresses that other VMs already use.
    """
    # A disconnected NIC is left out, because Blixard has no link-down state for a NIC. Importing
    # the NIC as connected would be unsafe: the VM may be a standby copy that was disconnected to
    # keep it off the active VM's network.
    connected_nics = [foreign_nic for foreign_nic in machine.cards if foreign_nic.connected]
    model = next(
        (foreign_nic.model for foreign_nic in (*connected_nics, *machine.cards)), NicModel.VIRTIO
    )
    macs = [_mac(foreign_nic) for foreign_nic in connected_nics]
    # Fall back to SATA and e1000, for which every OS has drivers.
    bus = _BUSES.get(machine.disks[0].bus, DiskBus.SATA)
    return VmSpec(
        name=name,
        description=_description_line(machine.description),
        vcpus=machine.vcpus,
        memory_mib=machine.memory_mib,
        max_vcpus=machine.max_vcpus,
        max_memory_mib=machine.max_memory_mib,
        labels=_labels(machine.tags),
        autostart=Autostart.ALWAYS if machine.autostart else Autostart.PREVIOUS,
        nics=tuple(
            NicSpec(mac="" if mac in used_macs or mac in macs[:position] else mac)
            for position, mac in enumerate(macs)
        ),
        disks=tuple(
            _volume_spec(part, f"disk{position}-{name}", bus)
            for position, part in enumerate(machine.disks[1:], 2)
        ),
        firmware=machine.firmware,
        graphics=Graphics.VNC if machine.screen else Graphics.NONE,
        os=machine.os,
        disk_bus=bus,
        nic_model=_MODELS.get(model, NicModel.E1000),
        clock=machine.clock,
        tpm=machine.tpm,
        secure_boot=machine.secure_boot,
        hyperv=machine.hyperv,
        cloud_init_seed=CloudInitSeed.AUTO,
        generation_id=_needs_generation_id(machine),
        smbios_uuid=machine.smbios_uuid,
        smbios_serial=_serial(machine),
        isolation=Isolation.STANDARD,
    )


def with_overrides(spec: VmSpec, overrides: Mapping[str, Any]) -> VmSpec:
    """Return the spec with `overrides` applied.

    Overriding `vcpus` or `memory_mib` also clears the imported maximum of that field. Overriding
    `disk_bus` puts all disks on that bus.
    """
    if "disk_bus" in overrides:
        spec = replace(spec, disks=tuple(replace(disk, bus=UNSET) for disk in spec.disks))
    maximums = {f"max_{name}": 0 for name in ("vcpus", "memory_mib") if name in overrides}
    return replace(spec, **{**maximums, **seed.implied_settings(overrides), **overrides})


def connected_networks(machine: Machine, networks: tuple[str, ...]) -> tuple[str, ...]:
    """Return `networks` without the entries for disconnected NICs.

    `networks` holds either one network per NIC of `machine` or a single network for all NICs. The
    result is the input for `assign_networks`.
    """
    if len(networks) == len(machine.cards):
        return tuple(compress(networks, (foreign_nic.connected for foreign_nic in machine.cards)))
    all_unplugged = machine.cards and not any(
        foreign_nic.connected for foreign_nic in machine.cards
    )
    return () if all_unplugged and len(networks) == 1 else networks


def assign_networks(nics: Sequence[NicSpec], networks: Sequence[str]) -> tuple[NicSpec, ...]:
    """Assign networks to NICs.

    `networks` holds either one network per NIC or a single network for all NICs. If `networks` is
    empty, the NICs are returned unchanged. A NIC that changes its network loses its address and
    its forwarded ports.

    :raises BlixardError: INVALID_ARGUMENT for any other number of networks.
    """
    if not networks:
        return tuple(nics)
    if not nics or len(networks) not in {1, len(nics)}:
        raise invalid(
            "networks",
            f"the number of networks ({len(networks)}) does not match the number of network "
            f"interfaces ({len(nics)}): give one network per interface, or one for all",
        )
    per_nic = networks if len(networks) > 1 else [networks[0]] * len(nics)
    return tuple(
        nic if nic.network == network else NicSpec(network, nic.mac)
        for nic, network in zip(nics, per_nic, strict=True)
    )


def differences(machine: Machine, spec: VmSpec, state: BootState) -> tuple[str, ...]:
    """Return a sentence for each difference that the guest will see in a VM with this spec.

    :param state: the firmware variables and TPM state that were imported.
    """
    return (
        *_boot_differences(machine, spec, state),
        *_identity_differences(machine, spec),
        *seed.differences(machine, spec),
        *_disk_differences(machine, spec),
        *_nic_differences(machine, spec),
        *interface_names.differences(machine, spec),
        *_setting_differences(machine, spec),
        *machine.differences,
    )


def _description_line(text: str) -> str:
    return _single_line(text).encode()[: BY_NAME["description"].maximum].decode(errors="ignore")


def _single_line(text: str) -> str:
    return " ".join("".join(char if char.isprintable() else " " for char in text).split())


def _labels(tags: Sequence[str]) -> dict[str, str]:
    """Return ``TAG=true`` for each tag that is a valid label key."""
    labels: dict[str, str] = {}
    for tag in tags[: BY_NAME["labels"].maximum]:
        with suppress(BlixardError):
            validate.string_map({tag: "true"}, "labels", entries=1)
            labels[tag] = "true"
    return labels


def _mac(nic: ForeignNic) -> str:
    """Return the NIC's normalized MAC, or '' if the MAC is not valid in Blixard."""
    mac = nic.mac.lower().replace("-", ":")
    if len(mac) == 12:  # VirtualBox writes no separators
        mac = ":".join(mac[start : start + 2] for start in range(0, 12, 2))
    try:
        validate.mac(mac)
    except BlixardError:
        return ""
    return mac


def _needs_generation_id(machine: Machine) -> bool:
    return machine.has_generation_id or machine.hyperv or machine.os.startswith("windows")


def _serial(machine: Machine) -> str:
    """Return the SMBIOS serial number, or '' if it is not valid in Blixard."""
    try:
        validate.SPEC["smbios_serial"].check(machine.smbios_serial, "smbios_serial")
    except BlixardError:
        return ""
    return machine.smbios_serial


def _volume_spec(part: MachineFile, name: str, root_bus: DiskBus) -> DiskSpec:
    bus = _BUSES.get(part.bus, root_bus)
    return DiskSpec(
        # The disk number is at the start of `name`, because a guest sees only the first 20
        # characters of a volume's name.
        volume=name[:_NAME_MAX].rstrip("-"),
        size_mib=max(1, -(-part.size_bytes // MIB)),
        read_only=part.read_only and bus is not DiskBus.SATA,
        bus=UNSET if bus is root_bus else bus,
    )


def _boot_differences(machine: Machine, spec: VmSpec, state: BootState) -> Iterator[str]:
    if machine.tpm and not (spec.tpm and state.tpm):
        tpm_change = "the TPM is new and empty" if spec.tpm else "there is no TPM"
        yield f"{tpm_change}: a guest with BitLocker will ask for its recovery key"
    elif machine.tpm:
        yield (
            "the TPM keeps its keys, but its boot measurements change: BitLocker may ask for "
            "recovery"
        )
    if machine.firmware is Firmware.UEFI and not state.variables:
        yield (
            "the UEFI variables are reset and have no boot entries: the firmware starts Windows "
            "or EFI/BOOT/BOOTX64.EFI, and offers a menu on the display for other boot loaders"
        )


def _identity_differences(machine: Machine, spec: VmSpec) -> Iterator[str]:
    if machine.smbios_uuid and spec.smbios_uuid != machine.smbios_uuid:
        yield f"the SMBIOS UUID {machine.smbios_uuid} is not imported"
    if machine.hyperv and not spec.smbios_uuid:
        yield "the VM has a new UUID: Windows may ask to be activated again"
    if machine.smbios_serial and spec.smbios_serial != machine.smbios_serial:
        yield "the SMBIOS serial number is not imported"
    if _needs_generation_id(machine) and not spec.generation_id:
        yield "the VM has no generation ID, so the guest cannot detect a rollback of its disks"


def _disk_differences(machine: Machine, spec: VmSpec) -> Iterator[str]:
    root = machine.disks[0]
    if machine.root_disk_guessed:
        yield (
            f"disk {root.label} is the root disk, but the description does not say which "
            "controller boots first: name another disk with --root-disk if that is wrong"
        )
    if root.read_only:
        yield f"disk {root.label} was read-only, but is writable as the root disk"
    buses = (spec.disk_bus, *(disk.bus or spec.disk_bus for disk in spec.disks))
    for part, bus in zip(machine.disks, buses, strict=False):
        if part.bus != bus:
            yield f"disk {part.label} is on bus {bus} instead of {part.bus}"
    for part, disk in zip(machine.disks[1:], spec.disks, strict=False):
        writable = ", which is writable" if part.read_only and not disk.read_only else ""
        yield f"disk {part.label} becomes volume {disk.volume}{writable}"


def _nic_differences(machine: Machine, spec: VmSpec) -> Iterator[str]:
    nics = iter(spec.nics)
    for position, foreign_nic in enumerate(machine.cards, 1):
        if not foreign_nic.connected:
            mac = f" with the MAC address {_mac(foreign_nic)}" if _mac(foreign_nic) else ""
            yield (
                f"interface {position} is not imported because it was disconnected (link down): it "
                f"was on {foreign_nic.network or 'user'}{mac}; to connect it, use blixard vm "
                "update --nic"
            )
            continue
        nic = next(nics, None)
        if nic is None:
            yield f"interface {position} is not imported"
            continue
        if foreign_nic.network or nic.network != NicSpec().network:
            yield (
                f"interface {position} is on network {nic.network}; it was on "
                f"{foreign_nic.network or 'user'}"
            )
        if nic.network == NicSpec().network and (hint := creation_hint(foreign_nic)):
            yield (
                f"to keep the VLANs of interface {position}, create a network ({hint}) and connect "
                "the interface with blixard vm update --nic"
            )
        if foreign_nic.model != spec.nic_model:
            yield (
                f"interface {position} has the model {spec.nic_model} instead of "
                f"{foreign_nic.model}"
            )
        if not nic.mac or nic.mac != _mac(foreign_nic):
            yield (
                f"interface {position} has a new MAC address, so the guest's settings for the old "
                "address do not apply"
            )


def _setting_differences(machine: Machine, spec: VmSpec) -> Iterator[str]:
    if machine.autostart and spec.autostart is Autostart.ALWAYS:
        yield (
            "the original VM started at host boot, so this VM has autostart always: disable "
            "autostart on the old host, or both VMs will run after a reboot"
        )
    if lost := [tag for tag in machine.tags if tag not in spec.labels]:
        yield f"these tags are not imported as labels: {sanitize(', '.join(lost))}"
    notes = _description_line(machine.description)
    if spec.description == notes != _single_line(machine.description):
        yield f"the notes are truncated to {BY_NAME['description'].maximum} bytes"
