"""Defines the interface between a node and the hypervisor that runs its guests.

The value types are immutable and contain everything a backend needs, so a backend never queries
another layer. Every backend passes ``tests/hypervisor/contract/test_backend.py``. Guarantees that
apply to all methods are documented on :class:`Backend`.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from enum import StrEnum
from typing import Protocol

import msgspec

from blixard.hypervisor.ceph.connection import CephConnection
from blixard.hypervisor.contract.adoption import AdoptionBackend
from blixard.hypervisor.contract.agent import GuestAgentBackend
from blixard.hypervisor.contract.changes import ChangesBackend
from blixard.hypervisor.contract.checkpoints import CheckpointBackend
from blixard.hypervisor.contract.clone_source import CloneSource
from blixard.hypervisor.contract.cpu import CpuPlacement
from blixard.hypervisor.contract.display import DisplayBackend
from blixard.hypervisor.contract.domain import (
    Cdrom,
    Disk,
    Domain,
    GuestPlatform,
    Nic,
    Overlay,
    Seed,
)
from blixard.hypervisor.contract.live_copy import LiveCopyBackend
from blixard.hypervisor.contract.migration import MigrationBackend
from blixard.hypervisor.contract.pools import PoolBackend
from blixard.hypervisor.contract.snapshots import SnapshotBackend
from blixard.hypervisor.contract.storage import DriverTable, StorageDriver
from blixard.hypervisor.contract.streaming import StreamingBackend
from blixard.hypervisor.contract.usage import UsageBackend
from blixard.hypervisor.contract.volumes import VolumeBackend
from blixard.hypervisor.networks.security_policy import Enforcer
from blixard.hypervisor.networks.table import ClusterNetworks
from blixard.model.cpu import Topology
from blixard.model.device import HostDevice
from blixard.model.host_cpu import HostOffer, RunningCpu
from blixard.model.image import ImageFormat
from blixard.model.machine_layout import MachineLayout
from blixard.model.replicated.health import BridgeLink

__all__ = [
    "ACTIVE_STATES",
    "NO_SPACE",
    "Accelerator",
    "Backend",
    "Cdrom",
    "ConsoleStream",
    "Disk",
    "Domain",
    "DomainState",
    "Event",
    "GuestPlatform",
    "HostFacts",
    "Nic",
    "Observation",
    "Overlay",
    "ProgressCallback",
    "Seed",
]

NO_SPACE = "no space left on the host's disk"
"""The part of `Observation.reason` that identifies a full file system."""

ProgressCallback = Callable[[int, int], Awaitable[bool]]
"""Receives the bytes done and the total. Returning False cancels and undoes the operation."""


class DomainState(StrEnum):
    """What a domain is doing now, as the hypervisor reports it."""

    RUNNING = "running"
    PAUSED = "paused"  # vCPUs halted, memory kept: by request, or by a disk error
    STOPPING = "stopping"  # the guest has powered off, its process is going away
    STOPPED = "stopped"
    FAILED = "failed"  # off, although neither the guest nor an operator requested it
    UNKNOWN = "unknown"


ACTIVE_STATES = (DomainState.RUNNING, DomainState.PAUSED, DomainState.STOPPING)
"""States in which a domain is active, which means that its QEMU process exists."""


class Accelerator(StrEnum):
    """The accelerator that executes guest instructions."""

    KVM = "kvm"
    TCG = "tcg"


class Observation(msgspec.Struct, frozen=True, kw_only=True):
    """The observed state of a domain at one moment.

    :param reason: human-readable reason for the state; may be empty.
    :param revision: the revision of the VM's spec from which the persistent definition was
        generated. That definition applies at the next boot.
    :param running_revision: the latest revision whose hot-pluggable settings the running guest has.
        The value is set at boot and by each update(); None while off.
    :param boot_revision: the revision that the running guest booted from; None if off or unknown.
    :param changed: the parts of the persistent definition that have drifted since define():
        ``memory``, ``vcpus``, ``disks``, ``cards`` (NICs).
    :param addresses: the guest's IP addresses; empty while off.
    :param pid: identifies the current boot and differs after every start; None while off.
    :param disk_bytes: virtual size of the root disk; None if unknown, as it may be for a disk in a
        storage pool.
    :param agent_connected: a guest agent has opened its channel, although it may still be
        unresponsive. ``addresses`` holds the agent's last report, if there is one.
    :param macs: the MAC addresses in the persistent definition and in the running guest.
    :param volumes: the names of the running guest's volumes; while off, those in the definition.
    :param vcpus: the running guest's vCPU count; None while off.
    :param memory_mib: the running guest's actual memory; None while off. A resize takes time, and
        never takes effect in a guest without a balloon driver.
    :param max_memory_mib: the memory limit that the guest booted with; None while off.
    :param reverting: the number of a pending request to revert to a snapshot, which record_revert()
        stored in the definition; 0 if no revert is pending.
    :param saved: the domain is off, and its next start restores saved memory (managed save).
    :param keeps_name: the domain is off, but the hypervisor currently cannot rename it, for example
        because the domain has snapshots or a managed save.
    :param machine: the running guest's machine type; '' while off.
    :param platform: the number of the CPU baseline (the cluster's common CPU model and machine
        type) that the guest booted with; 0 for none.
    :param cpu_model: the `Domain.cpu_model` that the guest booted with; '' while off.
    :param cpu: how the running guest's CPU differs from its named model; None if unknown.
    :param leased: the running guest's DHCP leases on the ``nat`` network, by MAC address.
    :param other_accelerator: the persistent definition was written for a different accelerator (KVM
        or TCG) than the backend now uses.
    :param layout: the machine layout of the persistent definition; None if it is unknown.
    :param streaming: the root disk still reads its base image over NBD, or has not finished
        switching to the local copy of that image.
    :param has_disk_error: the guest is paused because a read or write of a disk has failed.
    """

    uuid: str
    name: str
    state: DomainState
    reason: str
    revision: int
    addresses: tuple[str, ...] = ()
    pid: int | None = None
    disk_bytes: int | None = None
    running_revision: int | None = None
    boot_revision: int | None = None
    changed: tuple[str, ...] = ()
    agent_connected: bool = False
    macs: tuple[str, ...] = ()
    volumes: frozenset[str] = frozenset()
    vcpus: int | None = None
    memory_mib: int | None = None
    max_memory_mib: int | None = None
    reverting: int = 0
    saved: bool = False
    keeps_name: bool = False
    machine: str = ""
    platform: int = 0
    cpu_model: str = ""
    cpu: RunningCpu | None = None
    leased: Mapping[str, str] = {}
    other_accelerator: bool = False
    layout: MachineLayout | None = None
    streaming: bool = False
    has_disk_error: bool = False

    @property
    def is_out_of_space(self) -> bool:
        """Whether the guest is paused because the file system of one of its disks is full."""
        return self.has_disk_error and NO_SPACE in self.reason

    @property
    def has_io_error(self) -> bool:
        """Whether the guest is paused because of a disk error other than a full disk."""
        return self.has_disk_error and not self.is_out_of_space


class Event(msgspec.Struct, frozen=True, kw_only=True):
    """A prompt to observe one domain again, or all domains if ``resync`` is set (uuid is "").

    Events are level-triggered and carry no state. Several changes may produce one event, so act on
    the result of :meth:`Backend.observe`.
    """

    uuid: str
    resync: bool = False


class HostFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The host's logical CPUs, memory in MiB, and hypervisor.

    :param memory_mib: the physical memory without that of Ceph, ZFS and reserved huge pages.
    :param offer: the machine types and CPU available to guests; None if the hypervisor does not
        report them.
    :param nat_subnet: the IPv4 subnet of the built-in network ``nat``. If that network does not
        exist yet, this is the subnet with which the network will be created.
    :param mtus: the MTU in bytes of each configured network whose bridge exists.
    """

    cpus: int
    memory_mib: int
    accelerator: Accelerator
    hypervisor: str
    library: str
    offer: HostOffer | None = None
    nat_subnet: str = ""
    mtus: Mapping[str, int] = {}


class ConsoleStream(Protocol):
    """An open serial console. Reads and writes may run concurrently. The caller closes it.

    A slow reader does not block the guest: excess output is replaced by a line that reports the
    gap. The console log always receives all output.
    """

    async def read(self) -> bytes:
        """Return the guest's next output; b'' once the guest is off or the console is closed."""

    async def write(self, data: bytes) -> None:
        """Send input to the guest. Return when the stream can accept more.

        Raises FAILED_PRECONDITION if the console has ended, and UNAVAILABLE on a timeout.
        """

    async def close(self) -> None:
        """Disconnect without affecting the guest, and end :meth:`read`. Idempotent."""


class Backend(
    GuestAgentBackend,
    DisplayBackend,
    SnapshotBackend,
    VolumeBackend,
    AdoptionBackend,
    MigrationBackend,
    ChangesBackend,
    CheckpointBackend,
    UsageBackend,
    StreamingBackend,
    LiveCopyBackend,
    PoolBackend,
    Protocol,
):
    """Runs guests on one host.

    Every call is idempotent. Calls for one domain are serialized. A call runs to completion even if
    its caller is cancelled, so that no partial state remains. The backend reports and changes only
    the domains that it defined.

    Every method raises BlixardError: UNAVAILABLE if the hypervisor does not respond (the outcome is
    then unknown), NOT_FOUND for an unknown uuid if the method needs the domain, and
    INVALID_ARGUMENT for a value that no backend accepts.
    """

    @property
    def name(self) -> str:
        """The backend's name in configuration and metrics."""

    async def open(self) -> None:
        """Connect to the hypervisor. Raises UNAVAILABLE on failure; the call may be retried."""

    async def close(self) -> None:
        """Disconnect; guests keep running. Ends :meth:`events`."""

    async def facts(self) -> HostFacts:
        """Return the host's resources and capabilities."""

    async def host_devices(self) -> tuple[HostDevice, ...]:
        """Return the host's PCI and USB devices, including those that guests use."""

    async def cpu_topology(self) -> Topology:
        """Return the host's NUMA nodes with their online cores; empty if they are unknown."""

    async def pin_cpus(self, uuid: str, placement: CpuPlacement) -> None:
        """Move the threads of an active guest to their host CPUs. Do nothing if it is off.

        Raises UNAVAILABLE if the guest's hypervisor process is busy or hangs.
        """

    async def define(self, domain: Domain) -> None:
        """Write the persistent definition, and create the domain's missing files.

        Those files are the directory, the root disk's overlay and the cloud-init seed ISO.

        A running guest picks up a changed definition at its next boot. An existing overlay is left
        unchanged; use grow_disk() to enlarge it. An existing domain keeps its name; use rename() to
        change it. If the first define() of a domain fails, nothing is left behind. The exception is
        UNAVAILABLE, after which the outcome is unknown. The caller then reaches a known state by
        calling define() or undefine().

        Raises ALREADY_EXISTS if another domain has the name or the uuid; FAILED_PRECONDITION if an
        existing overlay has a different base image or is larger than `domain` specifies, or the
        base image is unusable; RESOURCE_EXHAUSTED if the disk is full; and FAILED_PRECONDITION with
        field ``firmware`` if the host lacks the firmware.
        """

    async def update(self, domain: Domain) -> None:
        """Apply the definition set by define() to a running guest. Do nothing if it is off.

        Changes that cannot be hot-plugged wait for the next boot. Changes that are already in
        effect are skipped, so an interrupted call can be repeated.

        Raises FAILED_PRECONDITION if the guest does not release or accept a device, or the host
        cannot enforce the network rate limit. Raises UNAVAILABLE if the guest has not released a
        device yet but may still do so, and RESOURCE_EXHAUSTED if the host lacks a resource.
        """

    async def start(self, uuid: str) -> None:
        """Boot the guest, or resume a paused guest. Do nothing if it is running.

        Raises RESOURCE_EXHAUSTED if the host lacks memory; FAILED_PRECONDITION if the host cannot
        enforce the network rate limit; and FAILED_PRECONDITION with field ``firmware`` if the host
        lacks the firmware. The field is ``devices`` if one of `Domain.devices` is missing, has been
        replaced, or is needed by the host.
        """

    async def shutdown(self, uuid: str) -> None:
        """Press the power button, which the guest may ignore, and return. Do nothing if off.

        A paused guest cannot react to the button, so it is resumed first.
        """

    async def destroy(self, uuid: str) -> None:
        """Force the guest off. Do nothing if it is off."""

    async def pause(self, uuid: str) -> None:
        """Pause the guest, keeping its memory. Do nothing if it is off or paused."""

    async def resume(self, uuid: str) -> None:
        """Resume a paused guest. Do nothing if it is off or running."""

    async def reset(self, uuid: str) -> None:
        """Press the reset button. Do nothing if the guest is off.

        The guest reboots in the same process and keeps its live definition. A paused guest is
        resumed and boots.
        """

    async def grow_disk(self, uuid: str, size_bytes: int) -> None:
        """Grow the root disk to `size_bytes`, a multiple of 512, unless it is already as large.

        A running guest sees the new size immediately. A crash leaves the old size or the new size.
        Raises RESOURCE_EXHAUSTED if the disk is full.
        """

    async def undefine(self, uuid: str, directory: str) -> None:
        """Force the guest off, then remove the definition and directory if they exist.

        Raises FAILED_PRECONDITION if `directory` is not the directory in the domain's definition.
        """

    async def undefine_keeping_files(self, uuid: str, directory: str) -> None:
        """Remove the definition of a domain that is off, so that define() can bring it back.

        The disks, the UEFI variables, the TPM state and the snapshots stay, and saved memory is
        discarded. After define(), restore_snapshots() makes the snapshots usable. undefine()
        removes what has stayed. Does nothing if the domain does not exist.
        """

    async def observe(self, uuid: str) -> Observation | None:
        """Return the domain's current state; None if this backend manages no such domain."""

    async def observe_all(self) -> tuple[Observation, ...]:
        """Return the state of all domains that this backend manages, sorted by uuid."""

    async def console(self, uuid: str, *, force: bool = False) -> ConsoleStream:
        """Open the serial console of an active domain. Earlier output is not replayed.

        ``force`` closes another client's stream. Raises FAILED_PRECONDITION if the domain is off,
        or if the console is already open and ``force`` is not set.
        """

    async def copy_disk(self, domain: Domain, source: str, on_progress: ProgressCallback) -> bool:
        """Copy the root disk of `source` to `domain`, which is not defined yet.

        `source` is the uuid of a stopped domain with the same base image. The source cannot start
        and its disk cannot grow during the copy. An existing copy counts as success.

        `on_progress` is called several times a second. If it returns False, the partial copy is
        removed and this method returns False. Cancelling the calling task does not stop the copy,
        so `on_progress` must return False once that task is cancelled.

        Raises FAILED_PRECONDITION if the source is missing, is active, or has a managed save.
        Raises the same code if the source has a different base image or a larger disk than
        `domain`. Raises CONFLICT if the source disk changed during the copy, and RESOURCE_EXHAUSTED
        if the file system is full.
        """

    async def clone_disks(
        self, domain: Domain, clone_source: CloneSource, on_progress: ProgressCallback
    ) -> bool:
        """Copy the root disk and volumes of a domain in any state, or of one of its snapshots.

        Works like copy_disk. The copies are from one point in time and contain no snapshots, and
        either all or none are created. A running guest keeps running; its guest agent, if
        responsive, briefly freezes the file systems. The guest is always thawed, at the latest when
        the backend is opened again after a crash.

        Raises like copy_disk, except that an active source is allowed. Also raises
        FAILED_PRECONDITION for a missing snapshot, and a retryable CONFLICT if the guest stopped.
        """

    async def export_disk(
        self, uuid: str, fd: int, on_progress: ProgressCallback
    ) -> ImageFormat | None:
        """Write the root disk of a stopped domain, including its base image, to an empty file.

        Returns the format of the written image, or None if `on_progress` returned False. The domain
        cannot start during the export. Cancelling the calling task does not stop the export, so
        `on_progress` must return False once that task is cancelled.

        Raises FAILED_PRECONDITION if the domain is missing, is active or has a managed save, and
        RESOURCE_EXHAUSTED if the disk is full.
        """

    async def rename(self, uuid: str, name: str) -> None:
        """Rename a stopped domain. Do nothing if the domain is active or already has the name.

        Raises ALREADY_EXISTS if another domain has the name.
        """

    async def set_dns_names(self, names: Mapping[str, str]) -> None:
        """Replace Blixard's DNS records on the ``nat`` network with `names`, keyed by IPv4 address.

        Does nothing while the network does not exist. The network is created when the first guest
        needs it, so the caller repeats the call once a guest runs.
        """

    @property
    def security_groups(self) -> Enforcer:
        """Filters the guests' traffic. The backend prepares the filters before a guest starts."""

    def use_cluster_networks(self, read: Callable[[], ClusterNetworks]) -> None:
        """Set the function that returns the networks that are defined for the whole cluster.

        The backend calls `read` from any thread.
        """

    @property
    def drivers(self) -> DriverTable:
        """The storage drivers, for calls that concern a whole pool."""

    def storage(self, path: str) -> StorageDriver:
        """Return the driver of the disk at `path`, for calls that do not involve a domain."""

    def use_rbd_pools(self, find_connection: Callable[[str], CephConnection | None]) -> None:
        """Set the function that returns the connection to an RBD pool, given the pool's ID.

        The backend calls the function from any thread. It returns None for an unknown pool.
        """

    async def sync_networks(self, names: Collection[str]) -> dict[str, str]:
        """Update the firewall and the named cluster networks, and remove deleted networks.

        A network that no guest on this host has needed yet is skipped.

        :returns: an error message for each failure. If the failure concerns an existing network,
            the key is that network's name.
        """

    async def unavailable_networks(self) -> dict[str, str]:
        """Return ``CAUSE: REMEDY`` for each configured or cluster network that cannot work here."""

    async def lost_uplinks(self) -> dict[str, str]:
        """Return ``CAUSE: REMEDY`` for each network that no longer leads off this host."""

    async def bridge_links(self) -> dict[str, BridgeLink]:
        """Return the link of each network whose host bridge exists."""

    async def reattach_taps(self) -> dict[str, str]:
        """Attach the tap devices of running guests that have lost their bridge.

        :returns: the cause for each guest that stays disconnected, by UUID.
        """

    def set_fenced(self, uuids: frozenset[str]) -> None:
        """Set the guests that the guard (the self-fencing service) has frozen.

        May be called before open().

        Calls for these guests raise UNAVAILABLE without reaching the hypervisor. A guest that is no
        longer in `uuids` has been thawed: the backend sends an event for that guest and corrects
        its clock, which fell behind during the freeze.
        """
        ...

    def events(self) -> AsyncIterator[Event]:
        """Yield change events from open() until close(). Supports only one consumer."""
