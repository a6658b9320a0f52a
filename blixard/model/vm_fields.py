"""Defines the VM field table, which drives validation, diffs, the CLI and the Ansible module docs.

Each row describes one field of VmSpec: its constraints, its default, and when a change takes
effect. A test checks the table against VmSpec, including the order, and against the collection's
documentation.
"""

from __future__ import annotations

from enum import StrEnum
from itertools import compress
from operator import ne

from msgspec.structs import astuple

from blixard.model.base import Value
from blixard.model.hardware import DiskBus, GuestClock, GuestOs, NicModel
from blixard.model.quiesce import Quiesce
from blixard.model.standby import COPIES_MAX, PROTECT_LEVEL
from blixard.model.vm import Autostart, Firmware, Graphics, VmSpec

VCPUS_MAX = 255
"""A guest with more needs an emulated IOMMU, without which libvirt 9.0 refuses to define it."""
STORED_VCPUS_MAX = 512
"""The limit up to version 0.10.0, which stored VMs and their backups may still reach."""


class Change(StrEnum):
    """When a change of a field takes effect."""

    LIVE = "live"  # immediately
    REBOOT = "reboot"  # at the guest's next start
    FIRST_BOOT = "first_boot"  # when cloud-init in the guest next treats a boot as the first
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
    PLACEMENT = "rules and wishes"
    PROTECT = "copies and their interval"


class Field(Value, frozen=True):
    """One row of the table. `minimum` and `maximum` bound an integer, or a text's size in bytes.

    `change` is for documentation; :func:`change_of` gives the effect of a specific change.
    `redefines` marks a field that is part of the domain definition but can change live.
    `changes_from_level` is the feature level from which the field may change; older logs keep their
    older rule.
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
        help="Free text for people.",
        example="front end of the shop",
        change=Change.LIVE,
        default="",
        maximum=1024,
    ),
    Field(
        name="labels",
        type=FieldType.STRING_MAP,
        help="Key-value pairs to select VMs by; a given mapping replaces the old one.",
        example="{role: web, stage: prod}",
        change=Change.LIVE,
        maximum=64,
    ),
    Field(
        name="image",
        type=FieldType.STRING,
        help="Image of the root disk: NAME, NAME:VERSION or sha256:HEX. "
        "A name alone means the newest version that is the VM's tenant's or shared, when the VM is "
        "created.",
        example="tiny-debian:1",
        change=Change.NEVER,
        minimum=1,
        maximum=160,
        required=True,
    ),
    Field(
        name="vcpus",
        type=FieldType.INTEGER,
        help="Number of virtual CPUs. A running guest takes up more at once, up to max_vcpus.",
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
        help="Memory of the guest. A running guest follows at once, up to max_memory_mib.",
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
        help="Size of the root disk; at least the image's. It can grow, which a running guest "
        "sees at once, and never shrinks.",
        example="20480",
        change=Change.LIVE,
        unit="MiB",
        default_text="the image's virtual size",
        maximum=64 * 1024 * 1024,
    ),
    Field(
        name="nics",
        type=FieldType.NIC_LIST,
        help="Network interfaces. Network 'user' reaches out through the host and takes no "
        "connections from outside. 'nat' reaches out too, its VMs reach each other, and the host "
        "reaches them. Others are bridges that the node's configuration names. A MAC is unique in "
        "the cluster; one that is not given is the one that the interface at this place has, or "
        "drawn. So is the IPv4 address on 'nat', which the guest gets by DHCP and keeps when the "
        "VM moves. Forwards are TCP ports of its host, on 127.0.0.1 by default, that "
        "lead to an interface on 'nat'. "
        "A running guest gets and loses interfaces at once.",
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
        help="cloud-init user-data, read by the guest at its first boot, and again after "
        "'cloud-init clean' in it. Kept encrypted, and shown as a fingerprint only.",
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
        help="cloud-init network-config (version 1 or 2) in place of the image's own.",
        example="version: 2\nethernets: {}\n",
        change=Change.NEVER,
        default="",
        maximum=64 * 1024,
    ),
    Field(
        name="firmware",
        type=FieldType.CHOICE,
        help="What starts the boot loader: bios or uefi. The image must suit it.",
        example="uefi",
        change=Change.REBOOT,
        default=Firmware.BIOS,
    ),
    Field(
        name="graphics",
        type=FieldType.CHOICE,
        help="The guest's screen: none, or vnc, which is reached through the cluster alone.",
        example="vnc",
        change=Change.REBOOT,
        default=Graphics.NONE,
    ),
    Field(
        name="max_vcpus",
        type=FieldType.INTEGER,
        help="How many virtual CPUs the guest can have without a restart.",
        example="4",
        change=Change.REBOOT,
        unit="CPUs",
        default_text="vcpus",
        maximum=VCPUS_MAX,
    ),
    Field(
        name="max_memory_mib",
        type=FieldType.INTEGER,
        help="How much memory the guest can have without a restart. The node must hold it.",
        example="4096",
        change=Change.REBOOT,
        unit="MiB",
        default_text="memory_mib",
        maximum=16 * 1024 * 1024,
    ),
    Field(
        name="disks",
        type=FieldType.DISK_LIST,
        help="Volumes to attach as further disks, which the guest finds as "
        "/dev/disk/by-id/virtio-NAME (20 characters of the name). One that does not exist is made, "
        "with the size given. The given list replaces the old one; a volume that is left out is "
        "detached and kept.",
        example="[{volume: data, size_mib: 10240}]",
        change=Change.LIVE,
        default_text="none",
        maximum=16,
        redefines=True,
    ),
    Field(
        name="cdrom",
        type=FieldType.STRING,
        help="Image in the CD-ROM drive: NAME, NAME:VERSION or sha256:HEX of a raw image (an "
        "ISO file). Empty: no disc. The guest boots from it where its root disk does not boot.",
        example="debian-netinst:13.1",
        change=Change.LIVE,
        default="",
        maximum=160,
        redefines=True,
    ),
    Field(
        name="autostart",
        type=FieldType.CHOICE,
        help="Whether the VM starts when its host has booted: previous (if it was on before), "
        "always or never.",
        example="always",
        change=Change.LIVE,
        default=Autostart.PREVIOUS,
        changes_from_level=9,
    ),
    Field(
        name="autostart_order",
        type=FieldType.INTEGER,
        help="When its host has booted, VMs with a lower number start first, and those with the "
        "same one together.",
        example="10",
        change=Change.LIVE,
        default=0,
        maximum=1000,
        changes_from_level=9,
    ),
    Field(
        name="autostart_delay_seconds",
        type=FieldType.INTEGER,
        help="When its host has booted, those with a higher autostart_order wait so long after "
        "this VM has started.",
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
        help="Which nodes the VM may be on. VMs of a tenant that name the same group in apart are "
        "on different nodes, those that name it in together on one; in prefer_apart and "
        "prefer_together that is a wish, which holds where it can. node_labels are labels that its "
        "node must have. A change moves no VM that is there.",
        example="{apart: [web], node_labels: {disk: ssd}}",
        change=Change.LIVE,
        default_text="any node",
        maximum=16,
        changes_from_level=10,
    ),
    Field(
        name="os",
        type=FieldType.CHOICE,
        help="What the guest runs. A new Windows VM gets 2 CPUs, 4 GiB, UEFI, a screen, SATA, "
        "e1000e, local time and Hyper-V features, windows-11 a TPM and secure boot too, except "
        "where something else is given. A later change sets nothing.",
        example="windows-11",
        change=Change.LIVE,
        default=GuestOs.OTHER,
        changes_from_level=11,
    ),
    Field(
        name="disk_bus",
        type=FieldType.CHOICE,
        help="How the root disk and the volumes are connected: virtio, scsi (virtio-scsi), or "
        "sata, which needs no driver and takes volumes only while the VM is off.",
        example="sata",
        change=Change.REBOOT,
        default=DiskBus.VIRTIO,
        changes_from_level=11,
    ),
    Field(
        name="nic_model",
        type=FieldType.CHOICE,
        help="What the network cards are: virtio, e1000, e1000e, vmxnet3 or rtl8139.",
        example="e1000e",
        change=Change.REBOOT,
        default=NicModel.VIRTIO,
        changes_from_level=11,
    ),
    Field(
        name="clock",
        type=FieldType.CHOICE,
        help="What the hardware clock shows: utc, or local, the time of its node's zone.",
        example="local",
        change=Change.REBOOT,
        default=GuestClock.UTC,
        changes_from_level=11,
    ),
    Field(
        name="tpm",
        type=FieldType.BOOLEAN,
        help="A TPM 2.0, whose keys stay with the VM. It cannot be taken away again, and a VM that "
        "has one takes no snapshots.",
        example="true",
        change=Change.REBOOT,
        default=False,
        changes_from_level=11,
    ),
    Field(
        name="secure_boot",
        type=FieldType.BOOLEAN,
        help="UEFI starts only loaders that Microsoft or Debian has signed. With and without it "
        "the firmware has separate variables, boot entries among them.",
        example="true",
        change=Change.REBOOT,
        default=False,
        changes_from_level=11,
    ),
    Field(
        name="hyperv",
        type=FieldType.BOOLEAN,
        help="Hyper-V features, with which Windows runs faster and keeps its time.",
        example="true",
        change=Change.REBOOT,
        default=False,
        changes_from_level=11,
    ),
    Field(
        name="drivers",
        type=FieldType.STRING,
        help="Image in a second CD-ROM drive, as for cdrom: drivers for an installer. The guest "
        "never boots from it, and gets the drive at its next start. Empty: no disc.",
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
        help="How many other nodes keep a copy of the VM's disks, from which it can be recovered, "
        "and how often they get what has changed: each minute unless every_seconds says otherwise. "
        "0 copies removes them.",
        example="{copies: 1, every_seconds: 60}",
        change=Change.LIVE,
        default_text="no copies",
        maximum=COPIES_MAX,
        changes_from_level=PROTECT_LEVEL,
    ),
    Field(
        name="quiesce_replicas",
        type=FieldType.CHOICE,
        help="Whether the guest agent freezes the file systems each time a replica is renewed: "
        "auto (if the agent answers) or never (replicas are crash-consistent).",
        example="auto",
        change=Change.LIVE,
        default=Quiesce.NEVER,
        changes_from_level=13,
    ),
    Field(
        name="quiesce_backups",
        type=FieldType.CHOICE,
        help="Whether the guest agent freezes the file systems for a backup: auto (if the agent "
        "answers) or never (backups are crash-consistent).",
        example="never",
        change=Change.LIVE,
        default=Quiesce.AUTO,
        changes_from_level=13,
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
    if field.name == "disks" and _access_changes(old, new):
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


def _access_changes(old: VmSpec, new: VmSpec) -> bool:
    """Return whether an attached disk's read-only flag changes, which needs a restart."""
    before = {disk.volume: disk.read_only for disk in old.disks}
    return any(before.get(disk.volume, disk.read_only) != disk.read_only for disk in new.disks)
