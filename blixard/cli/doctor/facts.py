"""What is known of a host before anything is judged. A fact that could not be had says why."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum

from blixard.model.cluster import Member
from blixard.model.vm import Vm
from blixard.model.vm_backup import VmBackupStore


class Level(StrEnum):
    """How bad a finding is. Only FAIL makes the command fail."""

    OK = "ok"
    WARN = "warn"
    FAIL = "FAIL"


@dataclass(frozen=True, kw_only=True)
class Finding:
    """One line: what was looked at, how it is, and what to do about it (empty where nothing)."""

    check: str
    level: Level
    message: str
    remedy: str = ""


@dataclass(frozen=True, kw_only=True)
class PathFacts:
    """A file, socket or directory. `mode` are the permission bits; None where it is absent."""

    path: str
    mode: int | None = None
    owner: str = ""
    group: str = ""
    usable: bool = False  # readable and writable for the caller


@dataclass(frozen=True, kw_only=True)
class Software:
    """Versions; '' where the thing is missing. `problem` says why libvirt gives no answer."""

    python: tuple[int, int, int]
    blixard: str
    qemu: str = ""
    qemu_img: str = ""
    confiners: bool = True  # setpriv and prlimit, which qemu-img is run through
    image_user: bool = True
    libvirt: str = ""
    hypervisor: str = ""
    libvirt_problem: str = ""
    uefi: bool = False  # firmware for guests that boot by UEFI
    swtpm: bool = False  # with its tools, for guests that have a TPM


@dataclass(frozen=True, kw_only=True)
class Kvm:
    """KVM on this host. `runs_guest` None: not tried, as asked, or unable to."""

    device: PathFacts
    cpu_flag: bool
    runs_guest: bool | None = None


@dataclass(frozen=True, kw_only=True)
class Access:
    """Who may use the daemon's sockets."""

    group: str
    group_exists: bool
    user: str
    is_root: bool
    is_member: bool
    in_session: bool  # the membership holds for the running login session
    sockets: tuple[PathFacts, ...]


@dataclass(frozen=True, kw_only=True)
class Daemon:
    """What the daemon answers over its socket. `members` are those of its cluster, as it says."""

    endpoint: str
    version: str = ""
    healthy: bool = False
    message: str = ""  # why it is not healthy, or cannot be reached
    denied: bool = False
    members: tuple[Member, ...] = ()
    stores: tuple[VmBackupStore, ...] = ()
    stores_problem: str = ""  # why it does not say how they are
    split_brains: int = 0
    vms: tuple[Vm, ...] = ()
    accelerator: str = ""  # of this host's node; '' where it is not known


@dataclass(frozen=True, kw_only=True)
class Port:
    """A TCP port of the settings, and the process that listens on it."""

    setting: str
    number: int
    listening: bool = False
    process: str = ""  # name and pid, '' where it cannot be seen
    ours: bool = False


@dataclass(frozen=True, kw_only=True)
class Storage:
    """The file system of the data directory, or of the nearest parent that is there."""

    path: str
    looked_at: str
    filesystem: str
    free_bytes: int
    total_bytes: int
    direct_io: bool | None = None  # None: not to be found out without write access


@dataclass(frozen=True, kw_only=True)
class Certificate:
    """The node's certificate. `problem` says why it cannot be read."""

    path: str
    not_after: datetime | None = None
    problem: str = ""


@dataclass(frozen=True, kw_only=True)
class System:
    """The rest of the host. Unit states are systemd's words, '' where there is no systemd.

    `hook`: libvirt can ask Blixard's hook which guests may start.
    """

    clock_synchronized: bool
    node_unit: str
    guests_unit: str
    hook: bool
    apparmor: bool
    selinux_enforcing: bool


@dataclass(frozen=True, kw_only=True)
class Config:
    """The configuration file: `present`, what is wrong with it, and what it warns about."""

    path: str
    present: bool
    problems: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    unreadable: str = ""


@dataclass(frozen=True, kw_only=True)
class Wanted:
    """What the settings ask of the host."""

    backend: str
    accelerator: str
    libvirt_uri: str


@dataclass(frozen=True, kw_only=True)
class GuestLogs:
    """How guests' serial logs are written, with libvirt's defaults. `problem` says what could not
    be read.
    """

    handler: str = "logd"
    max_bytes: int = 2 << 20
    max_backups: int = 3
    logrotate: bool = False
    problem: str = ""


@dataclass(frozen=True, kw_only=True)
class NetworkFacts:
    """What the networks for VMs need. `bridges` by network; `missing` the networks without one."""

    dnsmasq: str = ""
    nat_subnet: str = ""
    colliding_route: str = ""
    bridges: Mapping[str, str] = field(default_factory=dict)
    missing: tuple[str, ...] = ()


@dataclass(frozen=True, kw_only=True)
class Facts:
    """Everything that the checks look at."""

    now: datetime
    wanted: Wanted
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
    scratch_free_bytes: int | None = None
