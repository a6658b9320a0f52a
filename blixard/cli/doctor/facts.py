"""Defines the facts that are gathered about a host, and the findings that the checks produce."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum

from blixard.guard.messages import Status
from blixard.model.cluster import Member
from blixard.model.problem import Problem
from blixard.model.requests import TransportStatusReply
from blixard.model.vm import Vm
from blixard.model.vm_backup import VmBackupStore


class Level(StrEnum):
    """The severity of a finding. Only FAIL makes the command fail."""

    OK = "ok"
    WARN = "warn"
    FAIL = "FAIL"


@dataclass(frozen=True, kw_only=True)
class Finding:
    """The result of a check: its name, severity, message and remedy (empty if none is needed)."""

    check: str
    level: Level
    message: str
    remedy: str = ""


@dataclass(frozen=True, kw_only=True)
class PathFacts:
    """A file, socket or directory. `mode` is the permission bits; None if the path is absent."""

    path: str
    mode: int | None = None
    owner: str = ""
    group: str = ""
    usable: bool = False  # readable and writable for the caller


@dataclass(frozen=True, kw_only=True)
class Software:
    """Software versions; '' if not installed. `libvirt_problem` explains a libvirt failure."""

    python: tuple[int, int, int]
    blixard: str
    qemu: str = ""
    qemu_img: str = ""
    xz: bool = True
    has_sandbox_tools: bool = True  # setpriv and prlimit, which qemu-img is run through
    image_user: bool = True
    libvirt: str = ""
    hypervisor: str = ""
    libvirt_problem: str = ""
    uefi: bool = False  # firmware for guests that boot by UEFI
    secure_boot_problem: str = ""  # why new guests would lack Microsoft's 2023 certificates
    swtpm: bool = False  # with its tools, for guests that have a TPM


@dataclass(frozen=True, kw_only=True)
class Kvm:
    """The state of KVM on this host. `runs_guest` is None if no test guest was run."""

    device: PathFacts
    cpu_flag: bool
    runs_guest: bool | None = None


@dataclass(frozen=True, kw_only=True)
class Access:
    """The caller's access to the daemon's sockets."""

    group: str
    group_exists: bool
    user: str
    is_root: bool
    is_member: bool
    in_session: bool  # the group membership is active in the current login session
    sockets: tuple[PathFacts, ...]


@dataclass(frozen=True, kw_only=True)
class Daemon:
    """The status that the daemon reports over its socket, including its cluster's members."""

    endpoint: str
    version: str = ""
    healthy: bool = False
    message: str = ""  # why the daemon is unhealthy or unreachable
    denied: bool = False
    members: tuple[Member, ...] = ()
    stores: tuple[VmBackupStore, ...] = ()
    stores_problem: str = ""  # why the stores could not be listed
    problems: tuple[Problem, ...] = ()
    vms: tuple[Vm, ...] = ()
    accelerator: str = ""  # used by this host's node; '' if unknown
    transport: TransportStatusReply = field(default_factory=TransportStatusReply)


@dataclass(frozen=True, kw_only=True)
class Port:
    """A configured TCP port, and the process that listens on it."""

    setting: str
    number: int
    listening: bool = False
    process: str = ""  # name and PID; '' if not visible to the caller
    is_blixard: bool = False


@dataclass(frozen=True, kw_only=True)
class Storage:
    """The file system of the data directory, or of its nearest existing parent."""

    path: str
    checked_path: str
    filesystem: str
    free_bytes: int
    total_bytes: int
    direct_io: bool | None = None  # None if there is no write access to test it


@dataclass(frozen=True, kw_only=True)
class DirectDisk:
    """A disk on btrfs or ZFS to which a running guest writes with O_DIRECT."""

    guest: str
    path: str
    filesystem: str


@dataclass(frozen=True, kw_only=True)
class Certificate:
    """The node's certificate. `problem` explains why it cannot be read."""

    path: str
    not_after: datetime | None = None
    problem: str = ""


@dataclass(frozen=True, kw_only=True)
class System:
    """The host's clock, systemd units and security modules.

    Unit states are as systemd reports them; '' without systemd. `hook` is whether Blixard's libvirt
    hook is installed.
    """

    clock_synchronized: bool
    time_service: str = ""  # the installed NTP client, such as chrony
    time_service_active: bool = False
    node_unit: str
    guests_unit: str
    libvirt_daemon: str = "libvirtd"  # or virtqemud
    hook: bool
    apparmor: bool
    selinux_enforcing: bool


@dataclass(frozen=True, kw_only=True)
class Config:
    """The configuration file: whether it is `present`, and its errors and warnings."""

    path: str
    present: bool
    problems: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    unreadable: str = ""


@dataclass(frozen=True, kw_only=True)
class Requirements:
    """The settings that determine what the host must provide."""

    backend: str
    accelerator: str
    libvirt_uri: str
    witness: bool = False


@dataclass(frozen=True, kw_only=True)
class GuestLogs:
    """The settings for guests' serial logs, which default to libvirt's own defaults.

    `problem` explains why the settings could not be read.
    """

    handler: str = "logd"
    max_bytes: int = 2 << 20
    max_backups: int = 3
    logrotate: bool = False
    problem: str = ""


@dataclass(frozen=True, kw_only=True)
class NativeTlsFacts:
    """The host's setup for live migration over QEMU's native TLS.

    If `checked` is true, `problem` says what is wrong with the setup. Otherwise it says why the
    setup was not checked.
    """

    enabled: bool = True
    checked: bool = True
    problem: str = ""
    ports: str = ""


@dataclass(frozen=True, kw_only=True)
class NetworkFacts:
    """The prerequisites of VM networks.

    `bridges` maps each network to its bridge. `missing` lists the networks whose bridge is absent.
    `bridge_faults` has ``CAUSE: REMEDY`` for each bridge that cuts its guests off.
    `stp_bridges` are the guests' bridges that run STP. `degraded` describes bonds and RAID arrays.
    """

    dnsmasq: str = ""
    nat_subnet: str = ""
    colliding_route: str = ""
    bridges: Mapping[str, str] = field(default_factory=dict)
    missing: tuple[str, ...] = ()
    gateway: tuple[Finding, ...] = ()
    bridge_faults: Mapping[str, str] = field(default_factory=dict)
    is_firewall_unreadable: bool = False
    stp_bridges: tuple[str, ...] = ()
    degraded: tuple[Finding, ...] = ()


@dataclass(frozen=True, kw_only=True)
class GuardFacts:
    """The guard (the self-fencing service) and the configured watchdog.

    `status` is None if the guard is not running. `cannot_stop` is the watchdog's nowayout flag.
    `shared` has the UUIDs of the guests that the guard kills if the lease expires, and
    `timeout_seconds` is the configured timeout.
    """

    status: Status | None
    device: str
    has_device: bool
    cannot_stop: bool = False
    shared: frozenset[str] = frozenset()
    timeout_seconds: int = 0
    has_huge_pages: bool = True


@dataclass(frozen=True, kw_only=True)
class WebUiFacts:
    """The web UI's libraries, the certificate for browsers, and the identity provider."""

    has_libraries: bool
    is_root: bool = True
    certificate_names: tuple[str, ...] = ()
    certificate_not_after: datetime | None = None
    certificate_problem: str = ""
    # The host of ui.url, if the certificate is not valid for that host.
    uncovered_url_host: str = ""
    issuer: str = ""
    oidc_problem: str = ""


@dataclass(frozen=True, kw_only=True)
class SriovCard:
    """A network card that should have `wanted` virtual functions, and has `count`."""

    interface: str
    wanted: int
    count: int
    is_up: bool
    shares_groups: bool
    is_bridged: bool


@dataclass(frozen=True, kw_only=True)
class DeviceFacts:
    """The IOMMU and the SR-IOV cards. `needs_iommu`: the host is set up for PCI passthrough."""

    needs_iommu: bool
    iommu_groups: int
    remaps_interrupts: bool
    overrides_acs: bool
    cards: tuple[SriovCard, ...]


@dataclass(frozen=True, kw_only=True)
class Facts:
    """All inputs of the checks."""

    now: datetime
    requirements: Requirements
    config: Config
    software: Software
    kvm: Kvm
    access: Access
    daemon: Daemon
    ports: tuple[Port, ...]
    storage: Storage
    certificate: Certificate
    system: System
    guest_logs: GuestLogs = GuestLogs()
    networks: NetworkFacts = NetworkFacts()
    scratch_dir: str = ""
    scratch_free_bytes: int | None = None
    native_tls: NativeTlsFacts | None = None
    guard: GuardFacts | None = None
    web_ui: WebUiFacts | None = None
    direct_disks: tuple[DirectDisk, ...] = ()
    devices: DeviceFacts | None = None
