"""Applies guest OS presets to a VM's hardware and checks hardware combinations. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code, invalid
from blixard.model.hardware import BootDevice, DiskBus, GuestClock, GuestOs, NicModel, Video
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import Firmware, Graphics, VmSpec

# SATA and e1000e: Windows has drivers for both, and none for virtio.
_WINDOWS: Mapping[str, object] = {
    "vcpus": 2,
    "memory_mib": 4096,
    "firmware": Firmware.UEFI,
    "graphics": Graphics.VNC,
    "disk_bus": DiskBus.SATA,
    "nic_model": NicModel.E1000E,
    "clock": GuestClock.LOCAL,
    "hyperv": True,
    "generation_id": True,
}
PRESETS: Mapping[GuestOs, Mapping[str, object]] = {
    GuestOs.WINDOWS_10: _WINDOWS,
    GuestOs.WINDOWS_SERVER: _WINDOWS,
    GuestOs.WINDOWS_11: {**_WINDOWS, "tpm": True, "secure_boot": True},
}
"""For each guest OS, the values that replace the defaults. The defaults are meant for Linux."""


def apply_preset(spec: VmSpec, given: frozenset[str]) -> VmSpec:
    """Return a new VM's spec with the guest OS preset applied to fields that were not given."""
    values = {name: value for name, value in PRESETS.get(spec.os, {}).items() if name not in given}
    if "firmware" not in given and spec.secure_boot:
        values["firmware"] = Firmware.UEFI
    if "firmware" in given and spec.firmware is Firmware.BIOS:
        values.pop("secure_boot", None)
    if "graphics" not in given and spec.video is Video.NONE:
        values["graphics"] = Graphics.NONE
    return replace(spec, **values) if values else spec


def check_devices(spec: VmSpec) -> None:
    """Check that the devices are compatible.

    :raises BlixardError: INVALID_ARGUMENT.
    """
    if spec.secure_boot and spec.firmware is not Firmware.UEFI:
        raise invalid(
            "spec.secure_boot", "requires UEFI: set firmware to uefi, or turn secure_boot off"
        )
    if spec.video is Video.NONE and spec.graphics is Graphics.VNC:
        raise invalid(
            "spec.video",
            "the VNC display needs a video card: set video to vga, or graphics to none",
        )
    if BootDevice.NETWORK in spec.boot_order and not spec.nics:
        raise invalid(
            "spec.boot_order",
            "network boot requires a network interface: add an interface, or change the boot order",
        )
    for position, disk in enumerate(spec.disks):
        if disk.read_only and (disk.bus or spec.disk_bus) is DiskBus.SATA:
            raise invalid(
                f"spec.disks[{position}].read_only",
                "a SATA disk cannot be read-only: omit read_only, or set the volume's bus to scsi "
                "or virtio",
            )


def check_change(record: VmRecord, spec: VmSpec, *, keeps_running: bool) -> None:
    """Check that an existing VM can change to the hardware of `spec`.

    :param keeps_running: whether the guest is on and stays on.
    :raises BlixardError: FAILED_PRECONDITION.
    """
    old_spec = record.spec
    if old_spec.tpm and not spec.tpm:
        raise _precondition_error(
            "tpm",
            f"the keys in the TPM of {record.name} would be lost: to get a VM without a TPM, "
            "clone this VM with tpm off",
        )
    if spec.tpm and not old_spec.tpm and record.kept_snapshots:
        raise _precondition_error(
            "tpm",
            f"VM {record.name} has snapshots, which would contain no TPM state: delete the "
            "snapshots first",
        )
    if keeps_running and _hotplugs_sata(old_spec, spec):
        raise _precondition_error(
            "disks",
            "SATA disks cannot be attached or detached while the guest is running: stop "
            f"{record.name} first",
        )


def _hotplugs_sata(old: VmSpec, new: VmSpec) -> bool:
    changed = {disk.volume for disk in old.disks} ^ {disk.volume for disk in new.disks}
    return any(
        (disk.bus or old.disk_bus) is (disk.bus or new.disk_bus) is DiskBus.SATA
        for disk in (*old.disks, *new.disks)
        if disk.volume in changed
    )


def check_clone(source: VmRecord, given: frozenset[str]) -> None:
    """Require an explicit ``tpm`` value when the source VM has a TPM.

    A TPM is part of a VM's identity and is never cloned.

    :raises BlixardError: FAILED_PRECONDITION.
    """
    if source.spec.tpm and "tpm" not in given:
        raise _precondition_error(
            "tpm",
            f"a clone does not inherit the keys in the TPM of {source.name}, so BitLocker will "
            "ask for its recovery key: set tpm on for a new, empty TPM, or off for no TPM",
        )


def _precondition_error(field: str, reason: str) -> BlixardError:
    return BlixardError(Code.FAILED_PRECONDITION, reason, field=f"spec.{field}")
