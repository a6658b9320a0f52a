"""Defines a VM's desired state (spec), its observed state (status), and the legal transitions."""

from __future__ import annotations

from enum import StrEnum
from ipaddress import ip_address, ip_interface

from msgspec import UNSET, UnsetType

from blixard.model.backup_coverage import BackupCoverage
from blixard.model.base import Value
from blixard.model.device import DeviceAssignment
from blixard.model.forward import Forward
from blixard.model.ha import HaMode, OnCrash, VmHa
from blixard.model.hardware import TUNED_REVISION, DiskBus, GuestClock, GuestOs, NicModel, Video
from blixard.model.image import ImageStreaming
from blixard.model.live_copy import LiveCopyStatus
from blixard.model.pending_change import PendingChange
from blixard.model.placement import PlacementSpec
from blixard.model.quiesce import Quiesce
from blixard.model.standby import Protect, Protection


class VmState(StrEnum):
    """Observed life-cycle state of a VM."""

    CREATING = "creating"
    STARTING = "starting"
    RUNNING = "running"
    PAUSED = "paused"
    STOPPING = "stopping"
    STOPPED = "stopped"
    MIGRATING = "migrating"
    FAILED = "failed"
    UNKNOWN = "unknown"
    DELETING = "deleting"


class Power(StrEnum):
    """A VM's desired power state, as last requested by a caller."""

    RUNNING = "running"
    STOPPED = "stopped"
    PAUSED = "paused"


class PowerAction(StrEnum):
    """How a request to run is carried out, if it is not a plain start."""

    RESUME = "resume"  # resumes a paused guest, and never boots a stopped VM
    RESTART = "restart"  # off, then on
    RESET = "reset"  # presses the reset button
    REVERT = "revert"  # reverts to a snapshot


class DesiredState(StrEnum):
    """The declared end state of an ApplyVm call."""

    PRESENT = "present"
    ABSENT = "absent"
    STARTED = "started"
    STOPPED = "stopped"
    PAUSED = "paused"
    RESTARTED = "restarted"  # running after a new start; the only state that is not idempotent


class WaitCondition(StrEnum):
    """What WaitVm can wait for."""

    RUNNING = "running"
    STOPPED = "stopped"
    DEFINED = "defined"
    ABSENT = "absent"
    ADDRESS = "address"
    CONSOLE = "console"
    PAUSED = "paused"
    AGENT = "agent"
    DETACHED = "detached"
    UPDATED = "updated"  # the node has applied each change that does not have to wait
    DISKS_MOVED = "disks_moved"
    APPLIED = "applied"  # no change is pending
    COPIED = "copied"  # no live restore or live import is in progress
    CLOUD_INIT = "cloud_init"  # cloud-init has finished in the current boot


class Firmware(StrEnum):
    """The firmware that starts the guest's boot loader."""

    BIOS = "bios"
    UEFI = "uefi"


class Graphics(StrEnum):
    """The guest's graphical display."""

    NONE = "none"  # no display
    VNC = "vnc"  # reachable only through OpenVmDisplay; no network port is opened


_S = VmState
_SETTLED = frozenset({_S.RUNNING, _S.PAUSED, _S.STOPPED, _S.FAILED, _S.UNKNOWN, _S.DELETING})

TRANSITIONS: dict[VmState, frozenset[VmState]] = {
    # Guests change state outside Blixard (power button, crash, virsh), so any state that a
    # hypervisor can report may follow any other. The table excludes returning to CREATING, leaving
    # DELETING, and migrating a guest that is not running.
    _S.CREATING: _SETTLED | {_S.STARTING},
    _S.STARTING: _SETTLED | {_S.STOPPING},
    _S.RUNNING: _SETTLED | {_S.STOPPING, _S.STARTING, _S.MIGRATING},
    _S.PAUSED: _SETTLED | {_S.STOPPING, _S.STARTING, _S.MIGRATING},
    _S.STOPPING: _SETTLED | {_S.STARTING},
    _S.STOPPED: _SETTLED | {_S.STARTING, _S.STOPPING},
    _S.MIGRATING: _SETTLED | {_S.STOPPING},
    _S.FAILED: _SETTLED | {_S.STARTING, _S.STOPPING},
    _S.UNKNOWN: _SETTLED | {_S.STARTING, _S.STOPPING, _S.MIGRATING},
    _S.DELETING: frozenset(),
}
"""Maps each state to the states that may be reported next."""


def may_follow(old: VmState, new: VmState) -> bool:
    """Return whether a report may change a VM's state from `old` to `new`.

    Staying in the same state is always allowed.
    """
    return old is new or new in TRANSITIONS[old]


USER_NETWORK = "user"
"""QEMU's user networking: outbound connections only."""
NAT_NETWORK = "nat"
"""A node-local network: guests and the host reach each other, and guests have outbound access."""
BUILT_IN_NETWORKS = (USER_NETWORK, NAT_NETWORK)


class NicSpec(Value, frozen=True):
    """A VM's network interface. If `mac` is empty, a MAC address is generated.

    `address` is the interface's address on nat or on a VXLAN network. In a request, UNSET means any
    address. In a stored VM, UNSET means that the node's DHCP server chooses, as it did before
    feature level 9. A stored '' means that the VM has moved from another node and cannot
    keep its address. The VM's current node must then assign a new address.

    `forwards` are the host ports that are forwarded to the interface; UNSET if there
    are none.

    `static_addresses`, each with a prefix length, and `gateways` are what cloud-init configures in
    the guest instead of DHCP. Both are UNSET if empty.
    """

    network: str = USER_NETWORK
    mac: str = ""
    address: str | UnsetType = UNSET
    forwards: tuple[Forward, ...] | UnsetType = UNSET
    static_addresses: tuple[str, ...] | UnsetType = UNSET
    gateways: tuple[str, ...] | UnsetType = UNSET

    @property
    def static_ips(self) -> tuple[str, ...]:
        """The static addresses without their prefix lengths."""
        return tuple(text.partition("/")[0] for text in self.static_addresses or ())

    @property
    def on_link_gateways(self) -> tuple[str, ...]:
        """The gateways that are in none of the interface's subnets, and are not IPv6 link-local."""
        try:
            subnets = [ip_interface(text).network for text in self.static_addresses or ()]
            gateways = [ip_address(text) for text in self.gateways or ()]
        except ValueError:
            return ()  # The version gate also reads interfaces that have not been validated.
        return tuple(
            str(ip)
            for ip in gateways
            if not (ip.version == 6 and ip.is_link_local) and not any(ip in net for net in subnets)
        )


class DiskSpec(Value, frozen=True):
    """A volume to attach, by name.

    `size_mib` 0 leaves the volume's size unchanged. A larger size grows the volume, or creates it
    if it does not exist. `bus` is UNSET for a volume on the VM's `disk_bus`.

    `pool` creates the volume in that storage pool, or moves it there. Only a request has this
    field: afterwards the volume's own record names the pool.

    `backup` False leaves the volume out of backups, and `replicate` False out of replicas. A stored
    VM has UNSET instead of True. `limit_mib_per_second` and `limit_iops` are the volume's own I/O
    limits, which are a part of the VM's disk limits.
    """

    volume: str = ""
    size_mib: int = 0
    read_only: bool = False
    bus: DiskBus | UnsetType = UNSET
    pool: str | UnsetType = UNSET
    backup: bool | UnsetType = UNSET
    replicate: bool | UnsetType = UNSET
    limit_mib_per_second: int | UnsetType = UNSET
    limit_iops: int | UnsetType = UNSET

    @property
    def is_backed_up(self) -> bool:
        """Whether backups include the volume's data."""
        return self.backup is not False

    @property
    def is_replicated(self) -> bool:
        """Whether replicas include the volume's data."""
        return self.replicate is not False

    @property
    def has_own_limit(self) -> bool:
        """Whether the volume has an I/O budget apart from the VM's other disks."""
        return bool(self.limit_mib_per_second or self.limit_iops)


class Autostart(StrEnum):
    """Whether a VM starts when its host has booted."""

    PREVIOUS = "previous"  # if the VM was running when the host went down
    ALWAYS = "always"
    NEVER = "never"


class CloudInitSeed(StrEnum):
    """When a guest gets a cloud-init seed."""

    ALWAYS = "always"
    AUTO = "auto"  # only if the VM has user-data or network settings for cloud-init


class DhcpIdentifier(StrEnum):
    """How a guest identifies itself to a DHCP server."""

    AUTO = "auto"  # the guest decides; systemd-networkd derives the identifier from the machine ID
    MAC = "mac"


class Isolation(StrEnum):
    """Whether a guest is kept from its host's loopback address and from other tenants."""

    NONE = "none"  # a VM from before version 0.20.0 has this value
    STANDARD = "standard"


class VmSpec(Value, frozen=True):
    """A VM's desired configuration. See `blixard.model.vm_fields` for units, defaults, limits.

    `protect` holds the replication settings. `pool` is the storage pool of the root disk.
    """

    name: str = ""
    description: str = ""
    labels: dict[str, str] = {}
    image: str = ""
    vcpus: int = 0
    memory_mib: int = 0
    disk_mib: int = 0
    nics: tuple[NicSpec, ...] = ()
    hostname: str = ""
    user_data: str = ""
    network_config: str = ""
    firmware: Firmware = Firmware.BIOS
    graphics: Graphics = Graphics.NONE
    max_vcpus: int = 0
    max_memory_mib: int = 0
    disks: tuple[DiskSpec, ...] = ()
    cdrom: str = ""
    autostart: Autostart = Autostart.PREVIOUS
    autostart_order: int = 0
    autostart_delay_seconds: int = 0
    placement: PlacementSpec = PlacementSpec()
    os: GuestOs = GuestOs.OTHER
    disk_bus: DiskBus = DiskBus.VIRTIO
    nic_model: NicModel = NicModel.VIRTIO
    clock: GuestClock = GuestClock.UTC
    tpm: bool = False
    secure_boot: bool = False
    hyperv: bool = False
    drivers: str = ""
    protect: Protect = Protect()
    quiesce_replicas: Quiesce = Quiesce.NEVER
    quiesce_backups: Quiesce = Quiesce.AUTO
    ha: HaMode = HaMode.NONE
    max_loss_seconds: int = 0
    on_crash: OnCrash = OnCrash.STOP
    image_streaming: ImageStreaming = ImageStreaming.INHERIT
    disk_limit_mib_per_second: int = 0
    disk_limit_iops: int = 0
    network_limit_mbit_per_second: int = 0
    pool: str = ""
    security_groups: tuple[str, ...] = ()
    dns_servers: tuple[str, ...] = ()
    generation_id: bool = False
    smbios_uuid: str = ""
    smbios_serial: str = ""
    secure_boot_2023: bool = False
    deletion_protection: bool = False
    boot_order: tuple[str, ...] = ()
    cpu_model: str = ""
    hardware_revision: int = 0
    devices: tuple[str, ...] = ()
    video: Video = Video.VGA
    cloud_init_seed: CloudInitSeed = CloudInitSeed.ALWAYS
    dhcp_identifier: DhcpIdentifier = DhcpIdentifier.AUTO
    allow_duplicate_addresses: bool = False
    cpu_weight: int = 0
    cpu_limit: float = 0.0
    dedicated_cpus: bool = False
    isolation: Isolation = Isolation.NONE
    allow_host_loopback: bool = False

    def has_seed(self, *, has_user_data: bool) -> bool:
        """Return whether the guest sees a seed. A stored spec does not contain its user-data."""
        is_always = self.cloud_init_seed is CloudInitSeed.ALWAYS
        has_network_data = self.network_config or self.dns_servers or self.static_ips
        return is_always or has_user_data or bool(has_network_data)

    @property
    def static_ips(self) -> tuple[str, ...]:
        """The static addresses of all interfaces, without their prefix lengths."""
        return tuple(ip for nic in self.nics for ip in nic.static_ips)

    @property
    def allowed_loss_seconds(self) -> int:
        """The replication lag up to which the VM fails over automatically."""
        return self.max_loss_seconds or self.protect.late_after_seconds

    @property
    def has_subclusters(self) -> bool:
        """Whether a new file for the root disk gets qcow2 subclusters.

        Nodes below feature level 20 mishandle such files, and never run a VM of this revision.
        """
        return bool(self.image) and self.hardware_revision >= TUNED_REVISION

    @property
    def most_vcpus(self) -> int:
        """The maximum number of vCPUs that the guest can have without a restart."""
        return self.max_vcpus or self.vcpus

    @property
    def most_memory_mib(self) -> int:
        """The maximum memory that the guest can have without a restart.

        The host must have this much memory.
        """
        return self.max_memory_mib or self.memory_mib


class VmStatus(Value, frozen=True):
    """A VM's observed state, as last reported by its node.

    `since_ms` is when `state` was entered (Unix ms). If `agent_connected` is true, a guest agent
    responds, and `addresses` come from it. `vcpus` and `memory_mib` are the running guest's current
    values; 0 while it is stopped. `machine` is its machine type.

    `protection` is the replication status; None for a VM without replication. `disk_damage`
    describes which of the VM's own disks failed their check; '' for none. `ha` is None for a VM
    without high availability. `crash_restarts` counts the restarts after a crash of the guest.
    `streaming` is true if the VM started before its node had the whole image, and does not read
    from a complete local copy yet. `pool` is the storage pool that holds the root disk now.
    `pending_changes` are the saved changes that have not taken effect.

    `root_disk_lost` and `lost_volumes` tell which disks have existed and are missing.
    `lost_firmware_state` has ``tpm`` for a lost TPM state, and ``uefi`` or ``secure_boot`` for lost
    UEFI variables.
    `live_copy` is set until a live restore or a live import has finished.
    `backup` is None for a VM that is being deleted, and for the temporary VM of a restore drill.
    `devices` are the host devices that the VM holds.
    `unexamined` is true while the node has yet to look for the disks, after a state restore or an
    outage of their pool. A loss may then not be listed yet.
    `rolled_back` is true while a disk has gone back in time, and a replica or a backup is newer.
    """

    state: VmState = VmState.CREATING
    message: str = ""
    addresses: tuple[str, ...] = ()
    since_ms: int = 0
    reboot_required: bool = False
    agent_connected: bool = False
    vcpus: int = 0
    memory_mib: int = 0
    machine: str = ""
    protection: Protection | None = None
    disk_damage: str = ""
    ha: VmHa | None = None
    crash_restarts: int = 0
    streaming: bool = False
    pool: str = ""
    pending_changes: tuple[PendingChange, ...] = ()
    root_disk_lost: bool = False
    lost_volumes: tuple[str, ...] = ()
    backup: BackupCoverage | None = None
    live_copy: LiveCopyStatus | None = None
    devices: tuple[DeviceAssignment, ...] = ()
    lost_firmware_state: tuple[str, ...] = ()
    unexamined: bool = False
    rolled_back: bool = False


class SnapshotState(StrEnum):
    """The life-cycle state of a snapshot."""

    CREATING = "creating"
    READY = "ready"
    DELETING = "deleting"
    FAILED = "failed"  # the snapshot was not taken, or the node no longer has it


class VmSnapshot(Value, frozen=True):
    """The public view of a VM snapshot.

    `power` and `disk_mib` are the guest's power state and the root disk's size when the snapshot
    was taken. `memory` is whether the snapshot includes the guest's memory. `code` and `message`
    describe the last error. A `disk_only` snapshot has the `power` STOPPED, even if the guest was
    on. `later_volumes` were attached after the snapshot, so a revert does not change them.
    """

    name: str = ""
    description: str = ""
    state: SnapshotState = SnapshotState.CREATING
    created_at_ms: int = 0
    memory: bool = False
    power: Power = Power.STOPPED
    disk_mib: int = 0
    code: str = ""
    message: str = ""
    disk_only: bool = False
    later_volumes: tuple[str, ...] = ()


class Vm(Value, frozen=True):
    """The public view of a VM, with secrets replaced by their fingerprints.

    `user_data_sha256` is an HMAC-SHA-256 (hex) of the user-data under a cluster key. Equal texts
    have equal values within the cluster. Without that key, the value cannot be used to check a
    guess of the text. `reverting_to` is the snapshot of a pending revert, if any. `platform` is the
    number of the CPU baseline that the guest gets at a start; 0 for the host's CPU. `home` is the
    node on which the VM was explicitly placed, and to which it returns after a drain; '' if there
    is none. `drill` is the operation of a restore drill if this is the drill's temporary VM.
    """

    uuid: str = ""
    spec: VmSpec = VmSpec()
    status: VmStatus = VmStatus()
    node: str = ""
    power: Power = Power.STOPPED
    image: str = ""
    image_sha256: str = ""
    user_data_sha256: str = ""
    revision: int = 0
    created_at_ms: int = 0
    snapshots: tuple[VmSnapshot, ...] = ()
    reverting_to: str = ""
    tenant: str = ""
    platform: int = 0
    home: str = ""
    drill: str = ""
    was_undeleted: bool = False
