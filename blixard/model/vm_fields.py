"""Declares each field of VmSpec once.

Validation, version gates, diffs, the CLI and the OpenAPI document read this table. From the same
table, scripts/write-generated writes the options of the Ansible modules, the settings of the web UI
and the table in the VM guide. docs/development/extending.md explains how to add a setting.
"""

from __future__ import annotations

from enum import StrEnum
from itertools import compress
from operator import ne

from msgspec.structs import astuple

from blixard.model import cpu, io_limits, isolation
from blixard.model.base import Value
from blixard.model.device import DEVICES_PER_VM_MAX
from blixard.model.ha import MAX_LOSS_SECONDS_MAX, HaMode, OnCrash
from blixard.model.hardware import (
    NEWEST_REVISION,
    BootDevice,
    DiskBus,
    GuestClock,
    GuestOs,
    NicModel,
    Video,
)
from blixard.model.image import ImageStreaming
from blixard.model.quiesce import Quiesce
from blixard.model.security_group import GROUPS_PER_VM_MAX
from blixard.model.standby import COPIES_MAX
from blixard.model.vm import (
    USER_NETWORK,
    Autostart,
    CloudInitSeed,
    DhcpIdentifier,
    Firmware,
    Graphics,
    Isolation,
    VmSpec,
)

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


class FieldClass(StrEnum):
    """What a field describes, which decides its value after a clone, a restore or an undelete."""

    HARDWARE = "hardware"  # follows the disks
    IDENTITY = "identity"  # belongs to one machine, so a copy gets its own
    POLICY = "policy"  # the operator's current choice, which older disks do not take back


class FieldType(StrEnum):
    """The type of a field as users see it."""

    STRING = "string"
    INTEGER = "integer"
    NUMBER = "number"
    BOOLEAN = "true or false"
    STRING_MAP = "map of string to string"
    NIC_LIST = "list of interfaces"
    CHOICE = "one of several words"
    DISK_LIST = "list of disks"
    NAME_LIST = "list of names"
    PLACEMENT = "rules and wishes"
    PROTECT = "copies and their interval"


class Kind(StrEnum):
    """How users write a value. The kind selects the parser, the format and the shell completion."""

    PLAIN = "plain"
    SIZE = "size"  # stored in MiB
    DURATION = "duration"  # stored in seconds
    SECONDS = "seconds"  # like DURATION, but the Ansible option is an integer
    BYTE_RATE = "byte_rate"  # stored in MiB/s
    BIT_RATE = "bit_rate"  # stored in Mbit/s
    DOCUMENT = "document"  # text with several lines, which the CLI reads from a file
    NOTES = "notes"  # text that may have several lines, and is given inline
    IP_ADDRESS = "ip_address"
    HOSTNAME = "hostname"
    IMAGE = "image"
    POOL = "pool"
    SECURITY_GROUP = "security_group"
    BOOT_DEVICE = "boot_device"
    DEVICE_CLASS = "device_class"


class Group(StrEnum):
    """The subject of a field: its heading in the CLI's help, and its section in the UI's form."""

    IDENTITY = "Identity"
    CPU_AND_MEMORY = "CPU and memory"
    STORAGE = "Storage"
    NETWORK = "Network"
    IO_LIMITS = "I/O limit"
    FIRST_BOOT = "First boot (cloud-init)"
    HARDWARE = "Hardware"
    PLACEMENT = "Placement"
    REPLICATION = "Replication and backup"
    HA = "High availability"
    START = "Start"


class Field(Value, frozen=True):
    """One row of the table. `minimum` and `maximum` bound an integer, or a text's size in bytes.

    `change` is when a change normally takes effect, as the documentation states it;
    :func:`change_of` also covers the exceptions.
    `redefines` marks a field that is part of the domain definition but can change live.
    """

    name: str
    type: FieldType
    help: str
    example: str
    change: Change
    field_class: FieldClass
    is_copied: bool = False
    """Whether a copy keeps this policy: true if it confines the guest, or enrols it in nothing."""
    unit: str = ""
    default: float | str | None = None
    default_text: str = ""
    minimum: int = 0
    maximum: int = 0
    required: bool = False
    secret: bool = False
    redefines: bool = False
    group: Group = Group.HARDWARE
    kind: Kind = Kind.PLAIN
    pattern: str = ""
    """A regular expression, valid in Python and JavaScript, that a non-empty string must match."""
    option: str = ""
    """The Ansible option, if it differs from `name`."""
    flag: str = ""
    """The CLI flag without the leading hyphens, if it differs from the Ansible option."""
    aliases: tuple[str, ...] = ()
    """Other names of the Ansible option."""
    version_added: str = ""
    """The release that added the Ansible option."""
    module_notes: str = ""
    """What the module's documentation adds to `help`: one paragraph per line, in Ansible markup."""
    takes_effect: str = ""
    """The Markdown text in the VM guide's table, if `change` does not say enough."""
    label: str = ""
    """The label in the web UI. A field with a label gets a plain control in the VM form."""
    choice_labels: dict[str, str] = {}
    """The web UI's names for the choices. A choice without an entry is shown as it is."""

    @property
    def option_name(self) -> str:
        """The name of the Ansible option."""
        return self.option or self.name

    @property
    def flag_name(self) -> str:
        """The name of the CLI flag, without the leading hyphens."""
        return self.flag or self.option_name.replace("_", "-")

    @property
    def choices(self) -> tuple[str, ...]:
        """The values of a CHOICE field. Empty for other types."""
        return tuple(map(str, type(self.default))) if isinstance(self.default, StrEnum) else ()

    @property
    def empty(self) -> object:
        """The value in a spec that does not set the field. A new VM gets `default` instead."""
        return getattr(_EMPTY_SPEC, self.name)


_EMPTY_SPEC = VmSpec()
_WITHIN_MAXIMUMS = (
    "immediately within `max_vcpus` and `max_memory_mib`, otherwise at the next start. "
    "CPUs are not removed from a running guest"
)
_IO_LIMIT_EFFECT = (
    "immediately; see [disk and network limits](vm-settings.md#disk-and-network-limits)"
)
_CPU_EFFECT = "immediately; see [CPU weight and limit](vm-settings.md#cpu-weight-and-limit)"
_ISOLATION_EFFECT = (
    "immediately, but on the network `user` at the next start; see "
    "[isolation](security-groups.md#isolation)"
)

FIELDS: tuple[Field, ...] = (
    Field(
        name="name",
        field_class=FieldClass.IDENTITY,
        type=FieldType.STRING,
        help="Name of the VM, unique in the cluster: a DNS label.",
        example="web1",
        change=Change.NEVER,
        minimum=1,
        maximum=63,
        required=True,
        group=Group.IDENTITY,
        takes_effect=(
            "immediately, and only through RenameVm. The libvirt domain is renamed when the VM is "
            "off and has no snapshots"
        ),
    ),
    Field(
        name="description",
        field_class=FieldClass.POLICY,
        is_copied=True,
        type=FieldType.STRING,
        help="Free-form description of the VM, which may have several lines.",
        example="front end of the shop",
        change=Change.LIVE,
        default="",
        maximum=1024,
        group=Group.IDENTITY,
        kind=Kind.NOTES,
        label="Description",
    ),
    Field(
        name="labels",
        field_class=FieldClass.POLICY,
        type=FieldType.STRING_MAP,
        help="Key-value pairs for selecting VMs. A given mapping replaces the existing labels.",
        example="{role: web, stage: prod}",
        change=Change.LIVE,
        maximum=64,
        group=Group.IDENTITY,
    ),
    Field(
        name="image",
        field_class=FieldClass.HARDWARE,
        type=FieldType.STRING,
        help=(
            "Image of the root disk: NAME, NAME:VERSION or sha256:HEX. A name without a version "
            "selects the newest version that belongs to the VM's tenant or is shared, at the time "
            "the VM is created. A missing NAME:VERSION is pulled from the image catalogue. "
            "For another tenant's image, write TENANT/NAME:VERSION. "
            "A new VM without an image gets an empty root disk, and needs a "
            "disk size and either a CD-ROM or network boot."
        ),
        example="tiny-debian:1",
        change=Change.NEVER,
        default_text="no image",
        module_notes="For another image, the VM needs a rebuild. See O(on_image_change).",
        takes_effect="only through a [rebuild](image-catalog.md#rebuild-a-vm)",
        maximum=160,
        group=Group.STORAGE,
        kind=Kind.IMAGE,
    ),
    Field(
        name="vcpus",
        field_class=FieldClass.HARDWARE,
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
        group=Group.CPU_AND_MEMORY,
        aliases=("cores",),
        takes_effect=_WITHIN_MAXIMUMS,
    ),
    Field(
        name="memory_mib",
        field_class=FieldClass.HARDWARE,
        type=FieldType.INTEGER,
        help=(
            "Memory of the guest. The default rises to the minimum that the image asks for. "
            "A change up to max_memory_mib applies to a running guest "
            "immediately."
        ),
        example="2048",
        change=Change.REBOOT,
        redefines=True,
        unit="MiB",
        default=1024,
        minimum=32,
        maximum=16 * 1024 * 1024,
        group=Group.CPU_AND_MEMORY,
        kind=Kind.SIZE,
        option="memory",
        module_notes="A live change uses the guest's balloon driver, which Linux includes.",
        takes_effect=_WITHIN_MAXIMUMS,
    ),
    Field(
        name="disk_mib",
        field_class=FieldClass.HARDWARE,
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
        group=Group.STORAGE,
        kind=Kind.SIZE,
        option="disk",
        takes_effect="immediately. A disk can only grow",
    ),
    Field(
        name="nics",
        field_class=FieldClass.IDENTITY,
        type=FieldType.NIC_LIST,
        help=(
            "Network interfaces. Network 'user' allows only outbound connections through the "
            "host. Network 'nat' also lets its VMs reach each other, and lets the host reach "
            "them. Other networks are bridges, VLANs or VXLAN networks. A MAC address is "
            "unique in the cluster; if it is omitted, the interface on that network keeps its "
            "address, or an address is generated. The same applies to the IPv4 address on 'nat', "
            "which the guest gets by DHCP and keeps when the VM migrates. Forwards are TCP ports "
            "of the host, on 127.0.0.1 by default, that are forwarded to an interface on 'nat'. "
            "On a bridge or VLAN, an interface can have static addresses and gateways, which "
            "cloud-init applies at each start. "
            "Interfaces are added to and removed from a running guest immediately."
        ),
        example="[{network: user}]",
        change=Change.LIVE,
        default_text="one interface on network 'user'",
        maximum=8,
        redefines=True,
        group=Group.NETWORK,
        takes_effect=(
            "immediately, but [static addresses](networks.md#static-addresses) at the next start"
        ),
    ),
    Field(
        name="hostname",
        field_class=FieldClass.IDENTITY,
        type=FieldType.STRING,
        help="Host name that cloud-init gives the guest.",
        example="web1",
        change=Change.NEVER,
        default_text="the VM's name",
        maximum=253,
        group=Group.FIRST_BOOT,
        kind=Kind.HOSTNAME,
    ),
    Field(
        name="user_data",
        field_class=FieldClass.IDENTITY,
        type=FieldType.STRING,
        help=(
            "cloud-init user-data, which the guest reads at the first boot. Later changes of SSH "
            "keys and the password reach the guest through its agent. It is stored encrypted and "
            "shown only as a fingerprint."
        ),
        example="#cloud-config\nusers: []\n",
        change=Change.FIRST_BOOT,
        default="",
        maximum=512 * 1024,
        secret=True,
        redefines=True,
        group=Group.FIRST_BOOT,
        kind=Kind.DOCUMENT,
        module_notes=(
            "Either a C(#cloud-config) document or a script. A mapping is converted to YAML that "
            "begins with C(#cloud-config). A mapping with the key C(ignition) is converted to "
            "JSON, and a Talos configuration to YAML without that header. Butane is refused: "
            "convert it to Ignition's JSON first.\n"
            "User data may contain secrets, so it is neither logged nor returned. If cloud-init "
            "would be unable to parse the user data, the task prints a warning with the line "
            "number."
        ),
        takes_effect=(
            "[SSH keys and the password](#change-ssh-keys-or-the-password) immediately. The rest "
            "at the guest's next first boot: when a VM starts for the first time, or after "
            "`cloud-init clean` in the guest and `blixard vm restart`. cloud-init detects a first "
            "boot by the instance ID, which is the VM's UUID"
        ),
    ),
    Field(
        name="network_config",
        field_class=FieldClass.IDENTITY,
        type=FieldType.STRING,
        help=(
            "cloud-init network-config (version 1 or 2), which replaces the image's network "
            "configuration."
        ),
        example="version: 2\nethernets: {}\n",
        change=Change.NEVER,
        takes_effect=(
            "cannot be changed, but can be [replaced with static "
            "addresses](networks.md#change-an-address)"
        ),
        default="",
        maximum=64 * 1024,
        group=Group.FIRST_BOOT,
        kind=Kind.DOCUMENT,
        module_notes=(
            "A string or a mapping. By default, a VM with several interfaces uses DHCP on all of "
            "them, and a VM with one interface uses the image's configuration.\n"
            "A clone inherits a configuration without static addresses, updated with the clone's "
            "MAC addresses. An empty string removes the configuration of a VM that gets a static "
            "address in the same task."
        ),
    ),
    Field(
        name="firmware",
        field_class=FieldClass.HARDWARE,
        type=FieldType.CHOICE,
        help="Firmware of the guest: bios or uefi. The image must support it.",
        example="uefi",
        change=Change.REBOOT,
        default=Firmware.BIOS,
        group=Group.HARDWARE,
        version_added="0.2.0",
        label="Firmware",
        choice_labels={"bios": "BIOS", "uefi": "UEFI"},
    ),
    Field(
        name="graphics",
        field_class=FieldClass.HARDWARE,
        type=FieldType.CHOICE,
        help=(
            "Remote display of the guest's screen: none or vnc. The display is accessible only "
            "through the cluster. A new VM without an image gets vnc by default."
        ),
        example="vnc",
        change=Change.REBOOT,
        default=Graphics.NONE,
        group=Group.HARDWARE,
        version_added="0.2.0",
        module_notes=(
            "With V(vnc), C(blixard vm display) connects a VNC viewer to the display, and no port "
            "is opened on the node."
        ),
        label="Display",
        choice_labels={"none": "None", "vnc": "VNC"},
    ),
    Field(
        name="max_vcpus",
        field_class=FieldClass.HARDWARE,
        type=FieldType.INTEGER,
        help="Maximum number of virtual CPUs that the guest can have without a restart.",
        example="4",
        change=Change.REBOOT,
        unit="CPUs",
        default_text="vcpus",
        maximum=VCPUS_MAX,
        group=Group.CPU_AND_MEMORY,
        version_added="0.2.0",
        module_notes="V(0) means the same as O(vcpus).",
    ),
    Field(
        name="max_memory_mib",
        field_class=FieldClass.HARDWARE,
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
        group=Group.CPU_AND_MEMORY,
        kind=Kind.SIZE,
        option="max_memory",
        version_added="0.2.0",
        module_notes="V(0) means the same as O(memory).",
    ),
    Field(
        name="disks",
        field_class=FieldClass.HARDWARE,
        type=FieldType.DISK_LIST,
        help=(
            "Volumes to attach as additional disks. The guest sees each as "
            "/dev/disk/by-id/virtio-NAME (the first 20 characters of the name). A volume that "
            "does not exist is created with the given size. The given list replaces the existing "
            "list; an omitted volume is detached but not deleted. Each volume can have its own "
            "pool and I/O limits, and can be left out of backups or replicas."
        ),
        example="[{volume: data, size_mib: 10240}]",
        change=Change.LIVE,
        default_text="none",
        maximum=16,
        redefines=True,
        group=Group.STORAGE,
        takes_effect=(
            "immediately, but `read_only` and `bus` at the next start. A volume that a snapshot "
            "includes cannot be detached. On SATA, only while the VM is off"
        ),
    ),
    Field(
        name="cdrom",
        field_class=FieldClass.HARDWARE,
        type=FieldType.STRING,
        help=(
            "Image in the CD-ROM drive: NAME, NAME:VERSION or sha256:HEX of a raw image (an ISO "
            "file). Empty: no disc. By default, the guest boots from the disc if its root disk "
            "is not bootable."
        ),
        example="debian-netinst:13.1",
        change=Change.LIVE,
        default="",
        maximum=160,
        redefines=True,
        group=Group.STORAGE,
        kind=Kind.IMAGE,
        version_added="0.2.0",
    ),
    Field(
        name="autostart",
        field_class=FieldClass.POLICY,
        type=FieldType.CHOICE,
        help=(
            "Whether the VM starts after its host boots: previous (if it was running before), "
            "always or never."
        ),
        example="always",
        change=Change.LIVE,
        default=Autostart.PREVIOUS,
        group=Group.START,
        version_added="0.7.0",
        takes_effect="at the host's next boot",
        label="After a host boot",
        choice_labels={
            "previous": "Start if it was running",
            "always": "Always start",
            "never": "Stay stopped",
        },
    ),
    Field(
        name="autostart_order",
        field_class=FieldClass.POLICY,
        type=FieldType.INTEGER,
        help=(
            "Start order after a host boot or a failover. The VM waits for the VMs with a lower "
            "number in its own tenant and in the default tenant."
        ),
        example="10",
        change=Change.LIVE,
        default=0,
        maximum=1000,
        group=Group.START,
        version_added="0.7.0",
        takes_effect="at the host's next boot",
    ),
    Field(
        name="autostart_delay_seconds",
        field_class=FieldClass.POLICY,
        type=FieldType.INTEGER,
        help=(
            "Delay after a host boot or a failover between the start of this VM and the start of "
            "VMs with a higher autostart_order."
        ),
        example="30",
        change=Change.LIVE,
        unit="seconds",
        default=0,
        maximum=3600,
        group=Group.START,
        kind=Kind.SECONDS,
        option="autostart_delay",
        version_added="0.7.0",
        takes_effect="at the host's next boot",
    ),
    Field(
        name="placement",
        field_class=FieldClass.POLICY,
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
        group=Group.PLACEMENT,
        takes_effect=(
            "at the next placement decision. Changing it [does not migrate the VM](placement.md)"
        ),
    ),
    Field(
        name="os",
        field_class=FieldClass.HARDWARE,
        type=FieldType.CHOICE,
        help=(
            "Operating system of the guest. Unless specified otherwise, a new Windows VM gets 2 "
            "CPUs, 4 GiB, UEFI, a display, SATA, e1000e, local time, Hyper-V features and a "
            "generation ID, and windows-11 also gets a TPM and secure boot. Changing this field "
            "later does not change other fields."
        ),
        example="windows-11",
        change=Change.LIVE,
        default=GuestOs.OTHER,
        group=Group.HARDWARE,
        version_added="0.9.0",
        takes_effect="immediately, but it selects hardware only for a new VM",
        choice_labels={
            "other": "Other",
            "linux": "Linux",
            "windows-10": "Windows 10",
            "windows-11": "Windows 11",
            "windows-server": "Windows Server",
        },
    ),
    Field(
        name="disk_bus",
        field_class=FieldClass.HARDWARE,
        type=FieldType.CHOICE,
        help=(
            "Bus of the root disk, and default bus of the volumes: virtio, scsi (virtio-scsi) or "
            "sata. sata needs no driver, but its volumes can be attached only "
            "while the VM is stopped."
        ),
        example="sata",
        change=Change.REBOOT,
        default=DiskBus.VIRTIO,
        group=Group.HARDWARE,
        version_added="0.9.0",
        module_notes="O(os) can select another default.",
        label="Disk bus",
        choice_labels={"sata": "SATA", "scsi": "SCSI"},
    ),
    Field(
        name="nic_model",
        field_class=FieldClass.HARDWARE,
        type=FieldType.CHOICE,
        help="Model of the network interfaces: virtio, e1000, e1000e, vmxnet3 or rtl8139.",
        example="e1000e",
        change=Change.REBOOT,
        default=NicModel.VIRTIO,
        group=Group.HARDWARE,
        version_added="0.9.0",
        module_notes="O(os) can select another default.",
        label="Network card",
    ),
    Field(
        name="clock",
        field_class=FieldClass.HARDWARE,
        type=FieldType.CHOICE,
        help="Time base of the hardware clock: utc, or local for the node's time zone.",
        example="local",
        change=Change.REBOOT,
        default=GuestClock.UTC,
        group=Group.HARDWARE,
        version_added="0.9.0",
        module_notes="O(os) can select another default.",
    ),
    Field(
        name="tpm",
        field_class=FieldClass.HARDWARE,
        type=FieldType.BOOLEAN,
        help="Add a TPM 2.0, whose keys stay with the VM. The TPM cannot be removed later.",
        example="true",
        change=Change.REBOOT,
        default=False,
        group=Group.HARDWARE,
        version_added="0.9.0",
        module_notes=(
            "If the VM in O(clone_of) has a TPM, set V(true) to give the clone a new, empty TPM, "
            "or V(false) to give it no TPM."
        ),
        takes_effect="at the next start. A TPM cannot be removed",
        label="TPM 2.0",
    ),
    Field(
        name="secure_boot",
        field_class=FieldClass.HARDWARE,
        type=FieldType.BOOLEAN,
        help=(
            "Enable UEFI secure boot, which starts only boot loaders signed by Microsoft or "
            "Debian. The firmware keeps separate variables, including boot entries, with and "
            "without secure boot."
        ),
        example="true",
        change=Change.REBOOT,
        default=False,
        group=Group.HARDWARE,
        version_added="0.9.0",
        label="Secure boot",
    ),
    Field(
        name="hyperv",
        field_class=FieldClass.HARDWARE,
        type=FieldType.BOOLEAN,
        help="Enable Hyper-V features, which improve the performance and timekeeping of Windows.",
        example="true",
        change=Change.REBOOT,
        default=False,
        group=Group.HARDWARE,
        version_added="0.9.0",
    ),
    Field(
        name="drivers",
        field_class=FieldClass.HARDWARE,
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
        group=Group.HARDWARE,
        kind=Kind.IMAGE,
        version_added="0.9.0",
        takes_effect="immediately. The drive itself is added at the next start",
    ),
    Field(
        name="protect",
        field_class=FieldClass.POLICY,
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
        group=Group.REPLICATION,
    ),
    Field(
        name="quiesce_replicas",
        field_class=FieldClass.POLICY,
        is_copied=True,
        type=FieldType.CHOICE,
        help=(
            "Whether the guest agent freezes the file systems each time a replica is updated: "
            "auto (if the agent responds) or never (replicas are crash-consistent)."
        ),
        example="auto",
        change=Change.LIVE,
        default=Quiesce.NEVER,
        group=Group.REPLICATION,
        version_added="0.11.0",
        module_notes="V(auto) backs off after a slow or failed freeze.",
    ),
    Field(
        name="quiesce_backups",
        field_class=FieldClass.POLICY,
        is_copied=True,
        type=FieldType.CHOICE,
        help=(
            "Whether the guest agent freezes the file systems for a backup: auto (if the agent "
            "responds) or never (backups are crash-consistent)."
        ),
        example="never",
        change=Change.LIVE,
        default=Quiesce.AUTO,
        group=Group.REPLICATION,
        version_added="0.11.0",
    ),
    Field(
        name="ha",
        field_class=FieldClass.POLICY,
        type=FieldType.CHOICE,
        help=(
            "High availability: none, or restart to restart the VM on another node when its host "
            "fails or loses the VM's storage. restart needs a replica or a shared pool, three "
            "voters and fencing. When its node has no quorum, a replicated guest is frozen. A "
            "guest on a shared pool is killed, and its host is reset if the pool is unreachable. "
            "A guest with host devices is killed too."
        ),
        example="restart",
        change=Change.LIVE,
        default=HaMode.NONE,
        group=Group.HA,
        version_added="0.12.0",
        module_notes=(
            "See O(protect) and O(pool). Fencing needs a watchdog, or a BMC that may cut the "
            "power. A pool such as OCFS2 always needs that BMC. The task does not wait until the "
            "VM is protected; see M(blixard.core.blixard_ha_info)."
        ),
    ),
    Field(
        name="max_loss_seconds",
        field_class=FieldClass.POLICY,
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
        group=Group.HA,
        kind=Kind.DURATION,
        option="max_loss",
        version_added="0.12.0",
        module_notes=(
            "V(0) selects the default. M(blixard.core.blixard_vm_recover) starts an older replica."
        ),
    ),
    Field(
        name="on_crash",
        field_class=FieldClass.POLICY,
        type=FieldType.CHOICE,
        help=(
            "What happens when the guest crashes: stop, or restart on the same node with a "
            "growing delay. Turning high availability on selects restart, unless this setting is "
            "given too."
        ),
        example="restart",
        change=Change.LIVE,
        default=OnCrash.STOP,
        group=Group.HA,
        version_added="0.12.0",
        module_notes=(
            "A crash means that QEMU dies or the guest panics. A guest that shuts itself down "
            "stays off."
        ),
        label="After a crash",
        choice_labels={"stop": "Stay stopped", "restart": "Restart"},
    ),
    Field(
        name="image_streaming",
        field_class=FieldClass.POLICY,
        is_copied=True,
        type=FieldType.CHOICE,
        help=(
            "Whether a new VM starts while its node is still fetching the image: enabled, "
            "disabled, or inherit to follow the cluster's image rules."
        ),
        example="enabled",
        change=Change.LIVE,
        default=ImageStreaming.INHERIT,
        group=Group.STORAGE,
        version_added="0.12.0",
        module_notes=(
            "V(inherit) follows O(blixard.core.blixard_cluster#module:images.streaming). "
            "Snapshots, backups, replication, clones and migrations of the VM wait until the "
            "image has arrived."
        ),
        takes_effect=(
            "when the node creates the root disk; see [image streaming](image-streaming.md)"
        ),
        choice_labels={"inherit": "Cluster default", "enabled": "Enabled", "disabled": "Disabled"},
    ),
    Field(
        name="disk_limit_mib_per_second",
        field_class=FieldClass.POLICY,
        is_copied=True,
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
        group=Group.IO_LIMITS,
        kind=Kind.BYTE_RATE,
        option="disk_rate_limit",
        version_added="0.13.0",
        takes_effect=_IO_LIMIT_EFFECT,
        label="Disk rate",
    ),
    Field(
        name="disk_limit_iops",
        field_class=FieldClass.POLICY,
        is_copied=True,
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
        group=Group.IO_LIMITS,
        option="disk_iops_limit",
        version_added="0.13.0",
        takes_effect=_IO_LIMIT_EFFECT,
        label="Disk operations",
    ),
    Field(
        name="network_limit_mbit_per_second",
        field_class=FieldClass.POLICY,
        is_copied=True,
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
        group=Group.IO_LIMITS,
        kind=Kind.BIT_RATE,
        option="network_rate_limit",
        version_added="0.13.0",
        takes_effect=_IO_LIMIT_EFFECT,
        label="Network rate",
    ),
    Field(
        name="pool",
        field_class=FieldClass.POLICY,
        is_copied=True,
        type=FieldType.STRING,
        help=(
            "Storage pool of the root disk and of new volumes; default is the node's data "
            "directory. A change moves the root disk, also while the guest runs."
        ),
        example="fast",
        change=Change.LIVE,
        default_text="the node's data directory",
        maximum=63,
        group=Group.STORAGE,
        kind=Kind.POOL,
        version_added="0.13.0",
        module_notes="The disk moves in the background.",
        takes_effect="in the background; see [storage pools](storage-pools.md)",
    ),
    Field(
        name="security_groups",
        field_class=FieldClass.POLICY,
        is_copied=True,
        type=FieldType.NAME_LIST,
        help=(
            "Security groups that filter the traffic of all of the VM's interfaces. A VM without "
            "groups is not filtered. Not available on network 'user'."
        ),
        example="[web, ssh]",
        change=Change.LIVE,
        maximum=GROUPS_PER_VM_MAX,
        group=Group.NETWORK,
        kind=Kind.SECURITY_GROUP,
        flag="security-group",
        version_added="0.13.0",
        module_notes=(
            "See M(blixard.core.blixard_security_group). An empty list removes all groups. A "
            "change applies to a running guest immediately. The task also fails if an interface "
            "in O(nics) is on a VLAN trunk."
        ),
        takes_effect="immediately; see [security groups](security-groups.md)",
    ),
    Field(
        name="dns_servers",
        field_class=FieldClass.POLICY,
        is_copied=True,
        type=FieldType.NAME_LIST,
        help=(
            "IP addresses of the DNS servers that cloud-init configures in the guest. Ignored if "
            "the VM has network_config. Only a VM with a static address can change them later."
        ),
        example="[192.0.2.53]",
        change=Change.REBOOT,
        takes_effect=(
            "at the next start, if the VM has a [static address](networks.md#static-addresses). "
            "Otherwise they cannot be changed"
        ),
        maximum=3,
        group=Group.FIRST_BOOT,
        kind=Kind.IP_ADDRESS,
        flag="dns-server",
        version_added="0.14.0",
        label="DNS servers",
    ),
    Field(
        name="generation_id",
        field_class=FieldClass.HARDWARE,
        type=FieldType.BOOLEAN,
        help=(
            "Give the guest a VM generation ID, which changes at each snapshot revert, restore, "
            "clone and failover to a replica. A Windows domain controller needs it to detect a "
            "rollback."
        ),
        example="true",
        change=Change.REBOOT,
        default=False,
        group=Group.HARDWARE,
        version_added="0.14.0",
        module_notes="O(os) can select another default.",
        label="Generation ID",
    ),
    Field(
        name="smbios_uuid",
        field_class=FieldClass.IDENTITY,
        type=FieldType.STRING,
        help=(
            "System UUID that the guest sees, on which licences can depend. If empty, the guest "
            "sees the VM's UUID. A clone does not inherit it."
        ),
        example="6f1c2a9e-3b7d-4c58-9a10-5e2f8d4b7c31",
        change=Change.REBOOT,
        default="",
        maximum=36,
        group=Group.HARDWARE,
        version_added="0.14.0",
        pattern="[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}",
        label="SMBIOS UUID",
    ),
    Field(
        name="smbios_serial",
        field_class=FieldClass.IDENTITY,
        type=FieldType.STRING,
        help="System serial number that the guest sees, in ASCII. A clone does not inherit it.",
        example="SN-2041",
        change=Change.REBOOT,
        default="",
        maximum=255,
        group=Group.HARDWARE,
        version_added="0.14.0",
        pattern="[ -~]+",
        label="SMBIOS serial number",
    ),
    Field(
        name="secure_boot_2023",
        field_class=FieldClass.HARDWARE,
        type=FieldType.BOOLEAN,
        help=(
            "Add Microsoft's 2023 secure boot certificates to existing UEFI variables at the next "
            "start. Suspend BitLocker first, or it asks for its recovery key. New variables "
            "always get these certificates."
        ),
        example="true",
        change=Change.REBOOT,
        default=False,
        group=Group.HARDWARE,
        version_added="0.14.0",
        label="Add 2023 certificates",
    ),
    Field(
        name="deletion_protection",
        field_class=FieldClass.POLICY,
        type=FieldType.BOOLEAN,
        help="Refuse to delete the VM, or to replace it from a backup. Clones do not inherit this.",
        example="true",
        change=Change.LIVE,
        default=False,
        group=Group.IDENTITY,
        version_added="0.14.0",
        module_notes="To delete a protected VM, set V(false) in an earlier task.",
        takes_effect="immediately; see [deletion protection](undelete.md#deletion-protection)",
        label="Deletion protection",
    ),
    Field(
        name="boot_order",
        field_class=FieldClass.HARDWARE,
        type=FieldType.NAME_LIST,
        help=(
            "Devices that the guest tries to boot from, in order: disk (the root disk), cdrom, or "
            "network (PXE on the first interface). An empty list selects the default."
        ),
        example="[disk, network]",
        change=Change.REBOOT,
        default_text="disk, then cdrom",
        maximum=len(BootDevice),
        group=Group.HARDWARE,
        kind=Kind.BOOT_DEVICE,
        version_added="0.14.0",
    ),
    Field(
        name="cpu_model",
        field_class=FieldClass.HARDWARE,
        type=FieldType.STRING,
        help=(
            "CPU that the guest sees: a named model such as EPYC-Rome, or host for the host's CPU "
            "with all features. The VM runs only on nodes that support the model. Empty: the "
            "cluster's CPU baseline."
        ),
        example="EPYC-Rome",
        change=Change.REBOOT,
        default="",
        maximum=63,
        group=Group.CPU_AND_MEMORY,
        pattern="[A-Za-z0-9][A-Za-z0-9_.-]*",
        version_added="0.14.0",
        module_notes="C(blixard cluster platform --cpu-models) lists the models.",
    ),
    Field(
        name="hardware_revision",
        field_class=FieldClass.HARDWARE,
        type=FieldType.INTEGER,
        help=(
            "Revision of the virtual hardware. Revision 1 adds multiqueue network interfaces, free "
            "page reporting and, with a CPU baseline of QEMU 10, one CPU socket. An upgrade of "
            "Blixard never changes the revision of a VM."
        ),
        example="1",
        change=Change.REBOOT,
        default_text="the newest revision",
        maximum=NEWEST_REVISION,
        group=Group.HARDWARE,
        version_added="0.16.0",
    ),
    Field(
        name="devices",
        field_class=FieldClass.HARDWARE,
        type=FieldType.NAME_LIST,
        help=(
            "Device classes. The VM gets one PCI or USB device of its host for each entry, and "
            "cannot be live-migrated."
        ),
        example="[gpu]",
        change=Change.REBOOT,
        maximum=DEVICES_PER_VM_MAX,
        group=Group.HARDWARE,
        kind=Kind.DEVICE_CLASS,
        flag="device",
        label="Device classes",
        version_added="0.17.0",
        module_notes=(
            "See M(blixard.core.blixard_device_class). Repeat a class for several devices. An "
            "empty list removes all devices."
        ),
    ),
    Field(
        name="video",
        field_class=FieldClass.HARDWARE,
        type=FieldType.CHOICE,
        help=(
            "Video card of the guest: vga or none. Some guests, such as Debian 13's cloud image, "
            "do not boot without a card. With none, a passed-through GPU is the only card."
        ),
        example="none",
        change=Change.REBOOT,
        default=Video.VGA,
        group=Group.HARDWARE,
        version_added="0.18.0",
        module_notes="O(graphics=vnc) requires a video card.",
        label="Video card",
        choice_labels={"vga": "VGA", "none": "None"},
    ),
    Field(
        name="cloud_init_seed",
        field_class=FieldClass.IDENTITY,
        type=FieldType.CHOICE,
        help=(
            "When the guest gets a cloud-init seed: always, or auto for only with user-data, a "
            "network-config, DNS servers or a static address. "
            "An import selects auto, because a new seed makes "
            "cloud-init replace the guest's addresses and SSH host keys. A clone does not inherit "
            "the setting."
        ),
        example="auto",
        change=Change.REBOOT,
        default=CloudInitSeed.ALWAYS,
        group=Group.HARDWARE,
        version_added="0.18.0",
        label="cloud-init seed",
        choice_labels={"always": "Always", "auto": "Only with cloud-init data"},
    ),
    Field(
        name="dhcp_identifier",
        field_class=FieldClass.IDENTITY,
        type=FieldType.CHOICE,
        help=(
            "How the guest identifies itself to a DHCP server: auto leaves that to the guest, and "
            "mac makes cloud-init select the MAC address. A clone, and a backup or an archive "
            "that becomes a new VM, get mac. Use mac for an image that contains a machine ID."
        ),
        example="mac",
        change=Change.NEVER,
        default=DhcpIdentifier.AUTO,
        group=Group.FIRST_BOOT,
        version_added="0.19.0",
    ),
    Field(
        name="allow_duplicate_addresses",
        field_class=FieldClass.POLICY,
        type=FieldType.BOOLEAN,
        help=(
            "Allow an address that another VM has in its network-config, uses as its gateway or "
            "still has in its guest, as for a router or a cold standby. Two interfaces can never "
            "have the same static address. Outside the tenant default, this also turns off the "
            "VM's address filter, and only an administrator can set it."
        ),
        example="true",
        change=Change.LIVE,
        default=False,
        group=Group.NETWORK,
        version_added="0.20.0",
        label="Allow duplicate addresses",
    ),
    Field(
        name="cpu_weight",
        field_class=FieldClass.POLICY,
        is_copied=True,
        type=FieldType.INTEGER,
        help=(
            "Share of CPU time while the host's CPUs are busy, relative to the other guests: "
            f"{cpu.WEIGHT_MIN} to {cpu.WEIGHT_MAX}. 0: the normal weight of {cpu.DEFAULT_WEIGHT}."
        ),
        example="200",
        change=Change.LIVE,
        default_text="the default of the tenant's quota, or the normal weight",
        minimum=cpu.WEIGHT_MIN,
        maximum=cpu.WEIGHT_MAX,
        redefines=True,
        group=Group.CPU_AND_MEMORY,
        version_added="0.20.0",
        takes_effect=_CPU_EFFECT,
        label="CPU weight",
    ),
    Field(
        name="cpu_limit",
        field_class=FieldClass.POLICY,
        is_copied=True,
        type=FieldType.NUMBER,
        help="Limit for the host CPU time that the VM uses, in CPUs, such as 0.5. 0: no limit.",
        example="1.5",
        change=Change.LIVE,
        unit="CPUs",
        default=0.0,
        maximum=VCPUS_MAX,
        redefines=True,
        group=Group.CPU_AND_MEMORY,
        version_added="0.20.0",
        takes_effect=_CPU_EFFECT,
        label="CPU limit",
    ),
    Field(
        name="dedicated_cpus",
        field_class=FieldClass.POLICY,
        type=FieldType.BOOLEAN,
        help=(
            "Give each virtual CPU a whole host core that no other guest uses, and keep the "
            "memory on the NUMA node of those cores. Clones do not inherit this."
        ),
        example="true",
        change=Change.REBOOT,
        default=False,
        group=Group.CPU_AND_MEMORY,
        version_added="0.20.0",
        takes_effect=(
            "the cores immediately, and the placement of the memory at the next start; see "
            "[dedicated CPUs](vm-settings.md#dedicated-cpus)"
        ),
        label="Dedicated CPUs",
    ),
    Field(
        name="isolation",
        field_class=FieldClass.POLICY,
        type=FieldType.CHOICE,
        help=(
            "With standard, the guest does not reach its host's loopback address. Outside the "
            "tenant default, it also does not reach other tenants on nat, and cannot use the "
            "address of another VM or a gateway. Only an administrator can select none, which VMs "
            "from before version 0.20.0 have. On the network user, a change needs a restart."
        ),
        example="none",
        change=Change.LIVE,
        redefines=True,
        default=Isolation.STANDARD,
        group=Group.NETWORK,
        version_added="0.20.0",
        takes_effect=_ISOLATION_EFFECT,
        label="Isolation",
        choice_labels={"none": "None", "standard": "Standard"},
    ),
    Field(
        name="allow_host_loopback",
        field_class=FieldClass.POLICY,
        type=FieldType.BOOLEAN,
        help=(
            "Let a guest on the network user reach its host's loopback address, at 10.0.2.2, and "
            "the host's guests on nat, from its next start. Only an administrator can set this."
        ),
        example="true",
        change=Change.LIVE,
        redefines=True,
        default=False,
        group=Group.NETWORK,
        version_added="0.20.0",
        takes_effect=_ISOLATION_EFFECT,
        label="Allow the host's loopback address",
    ),
)

BY_NAME: dict[str, Field] = {field.name: field for field in FIELDS}

_COMPOUND_TYPES = {
    FieldType.STRING_MAP,
    FieldType.NIC_LIST,
    FieldType.DISK_LIST,
    FieldType.PLACEMENT,
    FieldType.PROTECT,
}
SETTINGS = tuple(
    field for field in FIELDS if field.name != "name" and field.type not in _COMPOUND_TYPES
)
"""The scalars and lists of names. Their CLI and Ansible options are derived from their rows."""
CITED_BY_NAME = tuple(field for field in SETTINGS if "_" in field.name or field.name == "vcpus")
"""The settings whose name is no ordinary word, so that help texts can show the option instead."""


def differing(old: VmSpec, new: VmSpec) -> list[Field]:
    """Return the fields in which two specs differ, in table order."""
    return list(compress(FIELDS, map(ne, astuple(old), astuple(new))))


def change_of(field: Field, old: VmSpec, new: VmSpec) -> Change:
    """Return when the change of `field` from `old` to `new` takes effect at the latest.

    The rules of released feature levels depend on the result. Whether a guest needs a restart after
    a REBOOT change depends on what it was started with: see `VmRecord.restart_fields`.
    """
    if field.name == "vcpus" and old.vcpus < new.vcpus <= old.max_vcpus and new.max_vcpus:
        return Change.LIVE
    if field.name == "memory_mib" and new.memory_mib <= old.max_memory_mib and new.max_memory_mib:
        return Change.LIVE
    if field.name == "disks" and _has_attachment_change(old, new):
        return Change.REBOOT
    if field.name == "nics" and _has_static_change(old, new):
        return Change.REBOOT
    if field.name == "dns_servers" and not (old.static_ips or new.static_ips):
        return Change.NEVER  # cloud-init configures such a guest's network only once
    if field.name == "network_config" and not new.network_config and new.static_ips:
        return Change.REBOOT  # cloud-init configures such a guest's network at every boot
    if field.name == "drivers" and not old.drivers:
        return Change.REBOOT  # the guest has no second drive yet
    if field.name in {"isolation", "allow_host_loopback"} and _has_loopback_change(old, new):
        return Change.REBOOT
    return field.change


def redefines(field: Field, old: VmSpec, new: VmSpec) -> bool:
    """Return whether the change of `field` alters the domain definition."""
    if field.name == "disks" and _defined_disks(old) == _defined_disks(new):
        return _own_limits(old) != _own_limits(new)
    return field.redefines or change_of(field, old, new) is Change.REBOOT


def _has_static_change(old: VmSpec, new: VmSpec) -> bool:
    """Return whether an interface of `new` has other static settings than before."""

    def settings(spec: VmSpec) -> dict[str, tuple[str, ...]]:
        return {n.mac: (*(n.static_addresses or ()), *(n.gateways or ())) for n in spec.nics}

    before = settings(old)
    return any(before.get(mac, ()) != after for mac, after in settings(new).items())


def _has_loopback_change(old: VmSpec, new: VmSpec) -> bool:
    """Return whether a guest on the network user needs a QEMU with another group ID."""
    is_on_user = any(nic.network == USER_NETWORK for nic in new.nics)
    return is_on_user and isolation.blocks_loopback(old) != isolation.blocks_loopback(new)


def _defined_disks(spec: VmSpec) -> list[tuple[str, tuple[bool, DiskBus]]]:
    return [(disk.volume, (disk.read_only, disk.bus or spec.disk_bus)) for disk in spec.disks]


def _own_limits(spec: VmSpec) -> list[tuple[int, int]]:
    return [(disk.limit_mib_per_second or 0, disk.limit_iops or 0) for disk in spec.disks]


def _has_attachment_change(old: VmSpec, new: VmSpec) -> bool:
    """Return whether an attached disk's read-only flag or bus changes, which needs a restart."""
    before = dict(_defined_disks(old))
    return any(before.get(volume, after) != after for volume, after in _defined_disks(new))
