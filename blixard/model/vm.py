"""Virtual machines: what is wanted (spec), what is seen (status), and the legal transitions."""

from __future__ import annotations

from enum import StrEnum

from msgspec import UNSET, UnsetType

from blixard.model.base import Value
from blixard.model.forward import Forward
from blixard.model.hardware import DiskBus, GuestClock, GuestOs, NicModel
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
    """What a caller last asked of a VM's power."""

    RUNNING = "running"
    STOPPED = "stopped"
    PAUSED = "paused"


class PowerAction(StrEnum):
    """How an order to run is carried out where switching on does not say it all."""

    RESUME = "resume"  # lets a paused guest go on, and boots nothing
    RESTART = "restart"  # off, then on
    RESET = "reset"  # presses the reset button
    REVERT = "revert"  # goes back to a snapshot


class DesiredState(StrEnum):
    """The declared end state of an ApplyVm call."""

    PRESENT = "present"
    ABSENT = "absent"
    STARTED = "started"
    STOPPED = "stopped"
    PAUSED = "paused"
    RESTARTED = "restarted"  # on, from a start of its own: the one that acts each time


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


class Firmware(StrEnum):
    """What starts the guest's boot loader."""

    BIOS = "bios"
    UEFI = "uefi"


class Graphics(StrEnum):
    """How the guest's screen is reached."""

    NONE = "none"  # there is no screen
    VNC = "vnc"  # through OpenVmDisplay alone: nothing listens


_S = VmState
_SETTLED = frozenset({_S.RUNNING, _S.PAUSED, _S.STOPPED, _S.FAILED, _S.UNKNOWN, _S.DELETING})

TRANSITIONS: dict[VmState, frozenset[VmState]] = {
    # Guests change state behind our back (power button, crash, virsh), so every state that a
    # hypervisor can report is reachable from every other settled one. What is excluded is
    # going back to CREATING, leaving DELETING, and migrating what does not run.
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
"""The one transition table: state -> states it may be reported as next."""


def may_follow(old: VmState, new: VmState) -> bool:
    """Whether a status report may move a VM from `old` to `new`; staying is always legal."""
    return old is new or new in TRANSITIONS[old]


USER_NETWORK = "user"
"""QEMU's user network: the guest reaches out, and nothing reaches in."""
NAT_NETWORK = "nat"
"""A network of the node's own: guests and their host reach each other, and guests reach out."""
BUILT_IN_NETWORKS = (USER_NETWORK, NAT_NETWORK)


class NicSpec(Value, frozen=True):
    """One network interface: on a built-in network or one of its node's. `mac` '' is drawn.

    `address` is what it has on network nat. In a wish it is UNSET where any will do. In a record it
    is UNSET where the node's DHCP server chooses, as it did before ADDRESSES_LEVEL, and '' where
    the VM came from a node at which its address was another: its node then gives it one.
    `forwards` are the ports of its host that lead to it there; UNSET where there are none.
    """

    network: str = USER_NETWORK
    mac: str = ""
    address: str | UnsetType = UNSET
    forwards: tuple[Forward, ...] | UnsetType = UNSET


class DiskSpec(Value, frozen=True):
    """A volume to attach, by its name.

    `size_mib` is the volume's: 0 leaves it as it is, more grows it, and makes the volume where
    there is none.
    """

    volume: str = ""
    size_mib: int = 0
    read_only: bool = False


class Autostart(StrEnum):
    """Whether a VM starts when its host has booted."""

    PREVIOUS = "previous"  # if it was on before
    ALWAYS = "always"
    NEVER = "never"


class VmSpec(Value, frozen=True):
    """What a VM should be. Fields, units, defaults and limits: blixard.model.vm_fields."""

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

    @property
    def most_vcpus(self) -> int:
        """How many CPUs the guest can come to have while it runs."""
        return self.max_vcpus or self.vcpus

    @property
    def most_memory_mib(self) -> int:
        """How much memory the guest can come to have while it runs; what its host must hold."""
        return self.max_memory_mib or self.memory_mib


class VmStatus(Value, frozen=True):
    """What the owning node last reported. `since_ms` is when `state` was entered (Unix ms).

    `agent_connected`: a guest agent is there, and `addresses` are those that it tells. `vcpus`
    and `memory_mib` are what the running guest has now; 0 while it is off. `machine` is its machine
    type. `protection` is None for a VM without standby copies. `disk_damage` says which of its own
    disks failed their check; '' for none.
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


class SnapshotState(StrEnum):
    """The life of a snapshot."""

    CREATING = "creating"
    READY = "ready"
    DELETING = "deleting"
    FAILED = "failed"  # it was not taken, or its node no longer has it


class VmSnapshot(Value, frozen=True):
    """A snapshot as callers see it.

    `power` is what the guest was doing; `memory` says that its memory is part of the snapshot.
    `disk_mib` is the root disk's size then. `code` and `message` say what went wrong last.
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


class Vm(Value, frozen=True):
    """A VM as callers see it: secrets replaced by their fingerprints.

    `user_data_sha256` is an HMAC-SHA-256 (hex) under a key of the cluster: equal for equal
    texts within it, and nothing that a guess could be checked against without that key.
    `reverting_to` is the snapshot that it is about to be taken back to, if any. `platform` is the
    number of the one that its guest gets at a start; 0: its host's own CPU. `home` is the node that
    it was put on by name, and returns to; '' where any node will do.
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
