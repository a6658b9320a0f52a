"""The devices that a guest needs drivers for, and the kinds of guests that choose among them."""

from __future__ import annotations

from enum import StrEnum


class GuestOs(StrEnum):
    """What a guest runs. It chooses the hardware of a new VM: blixard.scheduler.hardware."""

    OTHER = "other"
    LINUX = "linux"
    WINDOWS_10 = "windows-10"
    WINDOWS_11 = "windows-11"
    WINDOWS_SERVER = "windows-server"


class DiskBus(StrEnum):
    """How the root disk and the volumes are connected."""

    VIRTIO = "virtio"
    SATA = "sata"  # AHCI, which every system can drive; nothing is plugged while the guest runs
    SCSI = "scsi"  # virtio-scsi


class NicModel(StrEnum):
    """What the network cards are, by QEMU's names."""

    VIRTIO = "virtio"
    E1000 = "e1000"
    E1000E = "e1000e"
    VMXNET3 = "vmxnet3"
    RTL8139 = "rtl8139"


class GuestClock(StrEnum):
    """What the hardware clock shows."""

    UTC = "utc"
    LOCAL = "local"  # the time of the host's zone, as Windows expects


FIELDS = ("os", "disk_bus", "nic_model", "clock", "tpm", "secure_boot", "hyperv", "drivers")
"""Those of VmSpec that came with HARDWARE_LEVEL."""
