"""Virtual hardware options that need guest drivers, and the guest OS types that select them."""

from __future__ import annotations

from enum import StrEnum

# The prefixes of the QEMU arguments with which a domain definition sets the guest's UUIDs.
QEMU_SMBIOS_UUID = "type=1,uuid="
QEMU_GENERATION_ID = "vmgenid,guid="


class GuestOs(StrEnum):
    """The guest operating system, which selects the default hardware of a new VM."""

    OTHER = "other"
    LINUX = "linux"
    WINDOWS_10 = "windows-10"
    WINDOWS_11 = "windows-11"
    WINDOWS_SERVER = "windows-server"


class DiskBus(StrEnum):
    """The bus to which a disk is attached."""

    VIRTIO = "virtio"
    SATA = "sata"  # AHCI: supported by every OS, but has no hotplug
    SCSI = "scsi"  # virtio-scsi


class NicModel(StrEnum):
    """The model of the network interfaces, by QEMU's name."""

    VIRTIO = "virtio"
    E1000 = "e1000"
    E1000E = "e1000e"
    VMXNET3 = "vmxnet3"
    RTL8139 = "rtl8139"


class Video(StrEnum):
    """The guest's video card."""

    VGA = "vga"
    NONE = "none"


class GuestClock(StrEnum):
    """The time base of the guest's hardware clock."""

    UTC = "utc"
    LOCAL = "local"  # the host's time zone, as Windows expects


class BootDevice(StrEnum):
    """An entry of a VM's boot order."""

    DISK = "disk"  # the root disk
    CDROM = "cdrom"  # the first CD-ROM drive
    NETWORK = "network"  # the first network interface


DEFAULT_BOOT_ORDER = (BootDevice.DISK, BootDevice.CDROM)

HOST_CPU_MODEL = "host"
"""The value of `VmSpec.cpu_model` that gives a guest its host's CPU with all features."""

TUNED_REVISION = 1
"""The hardware revision that adds one CPU socket, multiqueue NICs and free page reporting."""
NEWEST_REVISION = TUNED_REVISION
"""The hardware revision of a new VM."""

FIELDS = ("os", "disk_bus", "nic_model", "clock", "tpm", "secure_boot", "hyperv", "drivers")
"""The fields of VmSpec that were added in feature level 11."""
