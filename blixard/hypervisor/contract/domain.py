"""Defines `Domain`, the description of a VM that a backend needs to run it, and its parts."""

from __future__ import annotations

import msgspec

from blixard.hypervisor.contract.cpu import CpuPlacement, CpuShare
from blixard.hypervisor.contract.io_limits import IoLimits
from blixard.model.device import DeviceAssignment
from blixard.model.hardware import (
    DEFAULT_BOOT_ORDER,
    BootDevice,
    DiskBus,
    GuestClock,
    NicModel,
    Video,
)
from blixard.model.machine_layout import MachineLayout
from blixard.model.platform import GuestCpu
from blixard.model.vm import USER_NETWORK, Firmware, Graphics


class Nic(msgspec.Struct, frozen=True, kw_only=True):
    """A network interface card (NIC).

    :param mac: unicast MAC address, lower-case, colon-separated.
    :param network: a name in :class:`blixard.hypervisor.networks.table.NetworkTable`. ``user`` is
        QEMU's user-mode network, which allows only outbound connections.
    :param address: the address that DHCP reserves for the guest; '' for no reservation. An address
        outside the range that the network assigns to guests is treated as ''.
    :param isolated_mac: if set, the NIC has a link and a private DHCP server, but reaches nothing,
        and the guest sees this address instead of `mac`. Only for the network ``user``.
    """

    mac: str
    network: str = USER_NETWORK
    address: str = ""
    model: NicModel = NicModel.VIRTIO
    isolated_mac: str = ""


class Overlay(msgspec.Struct, frozen=True, kw_only=True):
    """The root disk, which stores the differences from a read-only base image.

    :param path: the disk's path (see `blixard.hypervisor.contract.storage`), inside the domain's
        directory or a storage pool. undefine() never removes or changes a disk in a shared pool.
    :param base_path: absolute path of the base image, which is never written.
    :param base_format: ``raw`` or ``qcow2``; never probed from the content.
    :param size_bytes: virtual size; a multiple of 512 and at least the size of the base.
    :param must_exist: if the file is missing, define() fails with CONFLICT instead of creating it.
    :param is_streamed: `base_path` need not exist yet, because the guest reads the base image over
        NBD; see `blixard.hypervisor.contract.streaming`.
    :param has_subclusters: whether a new qcow2 file gets subclusters. An existing file keeps its
        format.
    """

    path: str
    base_path: str
    base_format: str
    size_bytes: int
    must_exist: bool = False
    is_streamed: bool = False
    has_subclusters: bool = False


class Seed(msgspec.Struct, frozen=True, kw_only=True):
    """A cloud-init seed: a NoCloud data source, attached to the guest as an ISO 9660 disk.

    :param path: absolute path of the ISO, inside the domain's directory.
    :param hostname: ``local-hostname`` of the meta-data.
    :param instance_id: a new ID makes cloud-init treat the next boot as a first boot.
    :param user_data: text of ``user-data``; may contain secrets.
    :param network_config: text of ``network-config``; if empty, the file is omitted.
    :param vendor_data: text of ``vendor-data``; if empty, the file is omitted.
    :param is_attached: whether the guest sees the seed. The ISO is written in either case, because
        a running guest or a memory snapshot can still have the disk.
    """

    path: str
    hostname: str
    instance_id: str
    user_data: str
    network_config: str = ""
    vendor_data: str = ""
    is_attached: bool = True


class Disk(msgspec.Struct, frozen=True, kw_only=True):
    """A volume attached as an additional disk, writable by default.

    :param name: the volume's name. The guest sees the first 20 characters as the disk's serial.
    :param path: the volume's path, outside the domain's directory.
    :param bus: None for the bus of the root disk.
    :param original_name: if set, the serial is derived from this name instead.
    """

    name: str
    path: str
    read_only: bool = False
    bus: DiskBus | None = None
    original_name: str = ""


class Cdrom(msgspec.Struct, frozen=True, kw_only=True):
    """CD-ROM media: the absolute path of a raw image, which is never written."""

    path: str


class GuestPlatform(msgspec.Struct, frozen=True, kw_only=True):
    """A CPU baseline: the machine type and CPU that a guest sees on every host of the cluster.

    :param number: the baseline's number, which :class:`Observation` reports.
    :param cpu: None to use the host's CPU.
    :param nic_boot_roms: whether NICs have a boot ROM.
    """

    number: int
    machine: str
    cpu: GuestCpu | None
    nic_boot_roms: bool = True


class Domain(msgspec.Struct, frozen=True, kw_only=True):
    """Everything needed to run one VM on this host.

    :param uuid: canonical lower-case UUID, which identifies the domain in all other calls.
    :param has_ignition: whether the guest also gets the seed's user-data through fw_cfg.
    :param directory: absolute path that holds the overlay, cloud-init seed, console log and
        firmware variables. undefine() removes the directory, so files that must outlive the domain
        belong elsewhere.
    :param revision: the spec revision this definition came from; :class:`Observation` reports it.
    :param max_vcpus: the highest vCPU count that update() can reach by hot-plugging; 0 disables
        hot-plug.
    :param max_memory_mib: the highest memory size that update() can reach without a restart.
    :param disks: volumes. Those that have no place yet get their places in this order.
    :param cdrom: the media in the CD-ROM drive that every domain has; None for an empty drive.
    :param platform: the CPU baseline; None for the host's CPU and newest machine type.
    :param drivers: the media in a second CD-ROM drive, which exists only if this is set.
    :param generation_uuid: the VM generation ID; '' for a guest without that device.
    :param smbios_uuid: the system UUID that the guest sees; '' for `uuid`.
    :param secure_boot_2023: whether a boot adds Microsoft's 2023 certificates to an existing
        variable store.
    :param cpu_model: a named model or ``host``, which replaces the CPU of `platform`; '' for none.
    :param links_down: whether all NICs are unplugged, so that the guest sends and receives nothing.
    :param hardware_revision: see `blixard.model.hardware.TUNED_REVISION`.
    :param layout: the places of the devices that an existing domain does not have yet. Its machine
        type replaces that of `platform`.
    :param devices: the host's PCI and USB devices that the guest gets at its next boot.
    :param blocks_loopback: whether NICs on ``user`` are kept from the host's loopback address, from
        the next boot on.
    """

    uuid: str
    name: str
    vcpus: int
    memory_mib: int
    overlay: Overlay
    seed: Seed | None
    nics: tuple[Nic, ...]
    console_log: str
    directory: str
    revision: int
    firmware: Firmware = Firmware.BIOS
    graphics: Graphics = Graphics.NONE
    video: Video = Video.VGA
    max_vcpus: int = 0
    max_memory_mib: int = 0
    disks: tuple[Disk, ...] = ()
    cdrom: Cdrom | None = None
    platform: GuestPlatform | None = None
    disk_bus: DiskBus = DiskBus.VIRTIO
    clock: GuestClock = GuestClock.UTC
    tpm: bool = False
    has_ignition: bool = False
    secure_boot: bool = False
    hyperv: bool = False
    drivers: Cdrom | None = None
    io_limits: IoLimits = IoLimits()
    generation_uuid: str = ""
    smbios_uuid: str = ""
    smbios_serial: str = ""
    secure_boot_2023: bool = False
    boot_order: tuple[BootDevice, ...] = DEFAULT_BOOT_ORDER
    cpu_model: str = ""
    links_down: bool = False
    hardware_revision: int = 0
    layout: MachineLayout = MachineLayout()
    devices: tuple[DeviceAssignment, ...] = ()
    cpu_share: CpuShare = CpuShare()
    cpu_placement: CpuPlacement = CpuPlacement()
    blocks_loopback: bool = False

    @property
    def disk_paths(self) -> tuple[str, ...]:
        """The files of the root disk and of the volumes."""
        return self.overlay.path, *(disk.path for disk in self.disks)
