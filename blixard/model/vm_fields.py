"""Defines the VM field table, which drives validation, diffs, the CLI and the OpenAPI document.

Each row describes one field of VmSpec: its constraints, its default, and when a change takes
effect. Tests check the table against VmSpec, including the order, and against the VM guide.
"""

from __future__ import annotations

from enum import StrEnum
from itertools import compress
from operator import ne

from msgspec.structs import astuple

from blixard.model import io_limits
from blixard.model.base import Value
from blixard.model.ha import MAX_LOSS_SECONDS_MAX, HaMode, OnCrash
from blixard.model.hardware import DiskBus, GuestClock, GuestOs, NicModel
from blixard.model.image import ImageStreaming
from blixard.model.quiesce import Quiesce
from blixard.model.replicated.commands import (
    POOLS_LEVEL,
    RATE_LIMITS_LEVEL,
    SECURITY_GROUPS_LEVEL,
    STREAMING_LEVEL,
)
from blixard.model.security_group import GROUPS_PER_VM_MAX
from blixard.model.standby import COPIES_MAX, PROTECT_LEVEL
from blixard.model.vm import Autostart, Firmware, Graphics, VmSpec

VCPUS_MAX = 255
"""Maximum number of vCPUs. For more, libvirt 9.0 requires the guest to have an IOMMU."""
STORED_VCPUS_MAX = 512
"""The vCPU limit up to version 0.10.0. Existing VMs and their backups may have this many."""


class Change(StrEnum):
    """When a change of a field takes effect."""

    LIVE = "live"  # immediately
    REBOOT = "reboot"  # at the guest's next start
    FIRST_BOOT = "first_boot"  # at the next boot that cloud-init treats as a first boot
    NEVER = "never"  # only by deleting the VM and creating it again


class FieldType(StrEnum):
    """The type of a field as users see it."""

    STRING = "string"
    INTEGER = "integer"
    BOOLEAN = "true or false"
    STRING_MAP = "map of string to string"
    NIC_LIST = "list of interfaces"
    CHOICE = "one of several words"
    DISK_LIST = "list of disks"
    NAME_LIST = "list of names"
    PLACEMENT = "rules and wishes"
    PROTECT = "copies and their interval"


class Field(Value, frozen=True):
    """One row of the table. `minimum` and `maximum` bound an integer, or a text's size in bytes.

    `change` is when a change normally takes effect, as the documentation states it;
    :func:`change_of` also covers the exceptions.
    `redefines` marks a field that is part of the domain definition but can change live.
    `changes_from_level` is the first feature level at which the field may be changed. When a log
    entry of a lower level is applied, the field still counts as immutable.
    """

    name: str
    type: FieldType
    help: str
    example: str
    change: Change
    unit: str = ""
    default: int | str | None = None
    default_text: str = ""
    minimum: int = 0
    maximum: int = 0
    required: bool = False
    secret: bool = False
    redefines: bool = False
    changes_from_level: int = 1


FIELDS: tuple[Field, ...] = (
    Field(
        name="name",
        type=FieldType.STRING,
        help="Name of the VM, unique in the cluster: a DNS label.",
        example="web1",
        change=Change.NEVER,
        minimum=1,
        maximum=63,
        required=True,
    ),
    Field(
        name="description",
        type=FieldType.STRING,
        help="Free-form description of the VM.",
        example="front end of the shop",
        change=Change.LIVE,
        default="",
        maximum=1024,
    ),
    Field(
        name="labels",
        type=FieldType.STRING_MAP,
        help="Key-value pairs for selecting VMs. A given mapping replaces the existing labels.",
        example="{role: web, stage: prod}",
        change=Change.LIVE,
        maximum=64,
    ),
    Field(
        name="image",
        type=FieldType.STRING,
        help=(
            "Image of the root disk: NAME, NAME:VERSION or sha256:HEX. A name without a version "
            "selects the newest version that belongs to the VM's tenant or is shared, at the time "
            "the VM is created."
        ),
        example="tiny-debian:1",
        change=Change.NEVER,
        minimum=1,
        maximum=160,
        required=True,
    ),
    Field(
        name="vcpus",
        type=FieldType.INTEGER,
        help=(
            "Number of virtual CPUs. An increase up to max_vcpus applies to a running guest "
            "immediately."
        ),
        example="2",
        change=Change.REBOOT,
        redefines=True,
        unit="CPUs",
        default=1,
        minimum=1,
        maximum=VCPUS_MAX,
    ),
    Field(
        name="memory_mib",
        type=FieldType.INTEGER,
        help=(
            "Memory of the guest. A change up to max_memory_mib applies to a running guest "
            "immediately."
        ),
        example="2048",
        change=Change.REBOOT,
        redefines=True,
        unit="MiB",
        default=1024,
        minimum=32,
        maximum=16 * 1024 * 1024,
    ),
    Field(
        name="disk_mib",
        type=FieldType.INTEGER,
        help=(
            "Size of the root disk, at least the size of the image. The disk can grow but not "
            "shrink. A running guest sees the new size immediately."
        ),
        example="20480",
        change=Change.LIVE,
        unit="MiB",
        default_text="the image's virtual size",
        maximum=64 * 1024 * 1024,
    ),
    Field(
        name="nics",
        type=FieldType.NIC_LIST,
        help=(
            "Network interfaces. Network 'user' allows only outbound connections through the "
            "host. Network 'nat' also lets its VMs reach each other, and lets the host reach "
            "them. Other networks are bridges named in the node's configuration. A MAC address is "
            "unique in the cluster; if it is omitted, the interface at that position keeps its "
            "address, or an address is generated. The same applies to the IPv4 address on 'nat', "
            "which the guest gets by DHCP and keeps when the VM migrates. Forwards are TCP ports "
            "of the host, on 127.0.0.1 by default, that are forwarded to an interface on 'nat'. "
            "Interfaces are added to and removed from a running guest immediately."
        ),
        example="[{network: user}]",
        change=Change.LIVE,
        default_text="one interface on network 'user'",
        maximum=8,
        redefines=True,
        changes_from_level=2,
    ),
    Field(
        name="hostname",
        type=FieldType.STRING,
        help="Host name that cloud-init gives the guest.",
        example="web1",
        change=Change.NEVER,
        default_text="the VM's name",
        maximum=253,
    ),
    Field(
        name="user_data",
        type=FieldType.STRING,
        help=(
            "cloud-init user-data. The guest reads it at the first boot, and again after "
            "'cloud-init clean' is run in the guest. It is stored encrypted and shown only as a "
            "fingerprint."
        ),
        example="#cloud-config\nusers: []\n",
        change=Change.FIRST_BOOT,
        default="",
        maximum=512 * 1024,
        secret=True,
        redefines=True,
        changes_from_level=8,
    ),
    Field(
        name="network_config",
        type=FieldType.STRING,
        help=(
            "cloud-init network-config (version 1 or 2), which replaces the image's network "
            "configuration."
        ),
        example="version: 2\nethernets: {}\n",
        change=Change.NEVER,
        default="",
        maximum=64 * 1024,
    ),
    Field(
        name="firmware",
        type=FieldType.CHOICE,
        help="Firmware of the guest: bios or uefi. The image must support it.",
        example="uefi",
        change=Change.REBOOT,
        default=Firmware.BIOS,
    ),
    Field(
        name="graphics",
        type=FieldType.CHOICE,
        help=(
            "Graphical display of the guest: none or vnc. The display is accessible only through "
            "the cluster."
        ),
        example="vnc",
        change=Change.REBOOT,
        default=Graphics.NONE,
    ),
    Field(
        name="max_vcpus",
        type=FieldType.INTEGER,
        help="Maximum number of virtual CPUs that the guest can have without a restart.",
        example="4",
        change=Change.REBOOT,
        unit="CPUs",
        default_text="vcpus",
        maximum=VCPUS_MAX,
    ),
    Field(
        name="max_memory_mib",
        type=FieldType.INTEGER,
        help=(
            "Maximum memory that the guest can have without a restart. The node must have this "
            "much memory."
        ),
        example="4096",
        change=Change.REBOOT,
        unit="MiB",
        default_text="memory_mib",
        maximum=16 * 1024 * 1024,
    ),
    Field(
        name="disks",
        type=FieldType.DISK_LIST,
        help=(
            "Volumes to attach as additional disks. The guest sees each as "
            "/dev/disk/by-id/virtio-NAME (the first 20 characters of the name). A volume that "
            "does not exist is created with the given size. The given list replaces the existing "
            "list; an omitted volume is detached but not deleted."
        ),
        example="[{volume: data, size_mib: 10240}]",
        change=Change.LIVE,
        default_text="none",
        maximum=16,
        redefines=True,
    ),
    Field(
        name="cdrom",
        type=FieldType.STRING,
        help=(
            "Image in the CD-ROM drive: NAME, NAME:VERSION or sha256:HEX of a raw image (an ISO "
            "file). Empty: no disc. The guest boots from the disc if its root disk is not "
            "bootable."
        ),
        example="debian-netinst:13.1",
        change=Change.LIVE,
        default="",
        maximum=160,
        redefines=True,
    ),
    Field(
        name="autostart",
        type=FieldType.CHOICE,
        help=(
            "Whether the VM starts after its host boots: previous (if it was running before), "
            "always or never."
        ),
        example="always",
        change=Change.LIVE,
        default=Autostart.PREVIOUS,
        changes_from_level=9,
    ),
    Field(
        name="autostart_order",
        type=FieldType.INTEGER,
        help=(
            "Start order after the host boots. VMs with a lower number start first, and VMs with "
            "the same number start together."
        ),
        example="10",
        change=Change.LIVE,
        default=0,
        maximum=1000,
        changes_from_level=9,
    ),
    Field(
        name="autostart_delay_seconds",
        type=FieldType.INTEGER,
        help=(
            "Delay after a host boot between the start of this VM and the start of VMs with a "
            "higher autostart_order."
        ),
        example="30",
        change=Change.LIVE,
        unit="seconds",
        default=0,
        maximum=3600,
        changes_from_level=9,
    ),
    Field(
        name="placement",
        type=FieldType.PLACEMENT,
        help=(
            "Placement constraints. VMs of a tenant that list the same group in apart run on "
            "different nodes (anti-affinity), and VMs that list the same group in together run on "
            "one node (affinity). prefer_apart and prefer_together are preferences that apply "
            "when possible. node_labels are labels that the node must have. A change does not "
            "migrate an existing VM."
        ),
        example="{apart: [web], node_labels: {disk: ssd}}",
        change=Change.LIVE,
        default_text="any node",
        maximum=16,
        changes_from_level=10,
    ),
    Field(
        name="os",
        type=FieldType.CHOICE,
        help=(
            "Operating system of the guest. Unless specified otherwise, a new Windows VM gets 2 "
            "CPUs, 4 GiB, UEFI, a display, SATA, e1000e, local time and Hyper-V features, and "
            "windows-11 also gets a TPM and secure boot. Changing this field later does not "
            "change other fields."
        ),
        example="windows-11",
        change=Change.LIVE,
        default=GuestOs.OTHER,
        changes_from_level=11,
    ),
    Field(
        name="disk_bus",
        type=FieldType.CHOICE,
        help=(
            "Bus of the root disk and the volumes: virtio, scsi (virtio-scsi) or sata. sata needs "
            "no driver, but volumes can be attached only while the VM is stopped."
        ),
        example="sata",
        change=Change.REBOOT,
        default=DiskBus.VIRTIO,
        changes_from_level=11,
    ),
    Field(
        name="nic_model",
        type=FieldType.CHOICE,
        help="Model of the network interfaces: virtio, e1000, e1000e, vmxnet3 or rtl8139.",
        example="e1000e",
        change=Change.REBOOT,
        default=NicModel.VIRTIO,
        changes_from_level=11,
    ),
    Field(
        name="clock",
        type=FieldType.CHOICE,
        help="Time base of the hardware clock: utc, or local for the node's time zone.",
        example="local",
        change=Change.REBOOT,
        default=GuestClock.UTC,
        changes_from_level=11,
    ),
    Field(
        name="tpm",
        type=FieldType.BOOLEAN,
        help="Add a TPM 2.0, whose keys stay with the VM. The TPM cannot be removed later.",
        example="true",
        change=Change.REBOOT,
        default=False,
        changes_from_level=11,
    ),
    Field(
        name="secure_boot",
        type=FieldType.BOOLEAN,
        help=(
            "Enable UEFI secure boot, which starts only boot loaders signed by Microsoft or "
            "Debian. The firmware keeps separate variables, including boot entries, with and "
            "without secure boot."
        ),
        example="true",
        change=Change.REBOOT,
        default=False,
        changes_from_level=11,
    ),
    Field(
        name="hyperv",
        type=FieldType.BOOLEAN,
        help="Enable Hyper-V features, which improve the performance and timekeeping of Windows.",
        example="true",
        change=Change.REBOOT,
        default=False,
        changes_from_level=11,
    ),
    Field(
        name="drivers",
        type=FieldType.STRING,
        help=(
            "Image with drivers for an installer, in a second CD-ROM drive. Same format as cdrom. "
            "The guest never boots from this drive, and gets the drive at its next start. Empty: "
            "no disc."
        ),
        example="virtio-win:0.1.271",
        change=Change.LIVE,
        default="",
        maximum=160,
        redefines=True,
        changes_from_level=11,
    ),
    Field(
        name="protect",
        type=FieldType.PROTECT,
        help=(
            "Replication of the VM's disks for failover. copies is the number of replicas on "
            "other nodes; 0 removes the replicas. every_seconds is the replication interval, one "
            "minute by default."
        ),
        example="{copies: 1, every_seconds: 60}",
        change=Change.LIVE,
        default_text="no replicas",
        maximum=COPIES_MAX,
        changes_from_level=PROTECT_LEVEL,
    ),
    Field(
        name="quiesce_replicas",
        type=FieldType.CHOICE,
        help=(
            "Whether the guest agent freezes the file systems each time a replica is updated: "
            "auto (if the agent responds) or never (replicas are crash-consistent)."
        ),
        example="auto",
        change=Change.LIVE,
        default=Quiesce.NEVER,
        changes_from_level=13,
    ),
    Field(
        name="quiesce_backups",
        type=FieldType.CHOICE,
        help=(
            "Whether the guest agent freezes the file systems for a backup: auto (if the agent "
            "responds) or never (backups are crash-consistent)."
        ),
        example="never",
        change=Change.LIVE,
        default=Quiesce.AUTO,
        changes_from_level=13,
    ),
    Field(
        name="ha",
        type=FieldType.CHOICE,
        help=(
            "High availability: none, or restart to restart the VM on another node when its host "
            "fails or loses the VM's storage. restart needs a replica or a shared pool, three "
            "voters and fencing. When its node has no quorum, a replicated guest is frozen. A "
            "guest on a shared pool is killed, and its host is reset if the pool is unreachable."
        ),
        example="restart",
        change=Change.LIVE,
        default=HaMode.NONE,
        changes_from_level=15,
    ),
    Field(
        name="max_loss_seconds",
        type=FieldType.INTEGER,
        help=(
            "Largest replication lag at which the VM fails over automatically. An older replica "
            "starts only on request."
        ),
        example="300",
        change=Change.LIVE,
        unit="seconds",
        default_text="two replication intervals plus 30 seconds",
        maximum=MAX_LOSS_SECONDS_MAX,
        changes_from_level=15,
    ),
    Field(
        name="on_crash",
        type=FieldType.CHOICE,
        help=(
            "What happens when the guest crashes: stop, or restart on the same node with a "
            "growing delay."
        ),
        example="restart",
        change=Change.LIVE,
        default=OnCrash.STOP,
        changes_from_level=15,
    ),
    Field(
        name="image_streaming",
        type=FieldType.CHOICE,
        help=(
            "Whether a new VM starts while its node is still fetching the image: enabled, "
            "disabled, or inherit to follow the cluster's image rules."
        ),
        example="enabled",
        change=Change.LIVE,
        default=ImageStreaming.INHERIT,
        changes_from_level=STREAMING_LEVEL,
    ),
    Field(
        name="disk_limit_mib_per_second",
        type=FieldType.INTEGER,
        help=(
            "Limit for the data that the guest reads and writes per second, on the root disk and "
            "all volumes together. 0: no limit."
        ),
        example="100",
        change=Change.LIVE,
        unit="MiB/s",
        default=0,
        maximum=io_limits.DISK_MIB_PER_SECOND_MAX,
        redefines=True,
        changes_from_level=RATE_LIMITS_LEVEL,
    ),
    Field(
        name="disk_limit_iops",
        type=FieldType.INTEGER,
        help=(
            "Limit for the guest's read and write operations per second, on the root disk and all "
            "volumes together. 0: no limit."
        ),
        example="2000",
        change=Change.LIVE,
        unit="operations per second",
        default=0,
        maximum=io_limits.DISK_IOPS_MAX,
        redefines=True,
        changes_from_level=RATE_LIMITS_LEVEL,
    ),
    Field(
        name="network_limit_mbit_per_second",
        type=FieldType.INTEGER,
        help=(
            "Limit for the rate of each network interface, in each direction. Not available on "
            "network 'user'. 0: no limit."
        ),
        example="100",
        change=Change.LIVE,
        unit="Mbit/s",
        default=0,
        maximum=io_limits.NETWORK_MBIT_PER_SECOND_MAX,
        redefines=True,
        changes_from_level=RATE_LIMITS_LEVEL,
    ),
    Field(
        name="pool",
        type=FieldType.STRING,
        help=(
            "Storage pool of the root disk and of new volumes; default is the node's data "
            "directory. A change moves the root disk, also while the guest runs."
        ),
        example="fast",
        change=Change.LIVE,
        default_text="the node's data directory",
        maximum=63,
        changes_from_level=POOLS_LEVEL,
    ),
    Field(
        name="security_groups",
        type=FieldType.NAME_LIST,
        help=(
            "Security groups that filter the traffic of all of the VM's interfaces. A VM without "
            "groups is not filtered. Not available on network 'user'."
        ),
        example="[web, ssh]",
        change=Change.LIVE,
        maximum=GROUPS_PER_VM_MAX,
        changes_from_level=SECURITY_GROUPS_LEVEL,
    ),
)

BY_NAME: dict[str, Field] = {field.name: field for field in FIELDS}


def differing(old: VmSpec, new: VmSpec) -> list[Field]:
    """Return the fields in which two specs differ, in table order."""
    return list(compress(FIELDS, map(ne, astuple(old), astuple(new))))


def change_of(field: Field, old: VmSpec, new: VmSpec) -> Change:
    """Return when the change of `field` from `old` to `new` takes effect.

    vCPUs and memory change live within the maximums that the guest was started with. Without such a
    maximum, or beyond it, the change needs a restart. vCPUs cannot be removed from a running guest.
    """
    if field.name == "vcpus" and old.vcpus < new.vcpus <= old.max_vcpus and new.max_vcpus:
        return Change.LIVE
    if field.name == "memory_mib" and new.memory_mib <= old.max_memory_mib and new.max_memory_mib:
        return Change.LIVE
    if field.name == "disks" and _has_read_only_change(old, new):
        return Change.REBOOT
    if field.name == "drivers" and not old.drivers:
        return Change.REBOOT  # the guest has no second drive yet
    return field.change


def redefines(field: Field, old: VmSpec, new: VmSpec) -> bool:
    """Return whether the change of `field` alters the domain definition."""
    if field.name == "disks" and _defined_disks(old) == _defined_disks(new):
        return False  # only sizes differ
    return field.redefines or change_of(field, old, new) is Change.REBOOT


def _defined_disks(spec: VmSpec) -> list[tuple[str, bool]]:
    return [(disk.volume, disk.read_only) for disk in spec.disks]


def _has_read_only_change(old: VmSpec, new: VmSpec) -> bool:
    """Return whether an attached disk's read-only flag changes, which needs a restart."""
    before = {disk.volume: disk.read_only for disk in old.disks}
    return any(before.get(disk.volume, disk.read_only) != disk.read_only for disk in new.disks)
