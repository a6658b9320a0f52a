"""Holds the fake backend's shared state: domain records, events and observed state."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection, Iterable
from pathlib import Path

from msgspec.structs import replace

from blixard.hypervisor.contract.backend import (
    ACTIVE_STATES,
    NO_SPACE,
    Accelerator,
    Domain,
    DomainState,
    Event,
    HostFacts,
    Observation,
    Overlay,
)
from blixard.hypervisor.contract.cpu import CpuPlacement
from blixard.hypervisor.contract.events import EventQueue
from blixard.hypervisor.contract.io_limits import traffic_control_error
from blixard.hypervisor.contract.migration import MigrationLimits
from blixard.hypervisor.contract.usage import UsageCounters
from blixard.hypervisor.disks.reader_lock import ReaderLock
from blixard.hypervisor.fake.agent import FakeAgents, check_agent
from blixard.hypervisor.fake.console import FakeConsole
from blixard.hypervisor.fake.display import FakeDisplay
from blixard.hypervisor.fake.faults import Faults
from blixard.hypervisor.fake.networks import guest_addresses, leases, mtus
from blixard.hypervisor.fake.overlay import PlaceholderDriver, make_placeholder, placeholder_bytes
from blixard.hypervisor.fake.snapshot_files import SnapshotFiles
from blixard.hypervisor.fake.store import DomainRecord, FakeStore
from blixard.hypervisor.fake.usage import FakeUsage
from blixard.hypervisor.host import live_disks
from blixard.hypervisor.host.check import check_uuid
from blixard.hypervisor.host.fenced_guests import FencedGuests
from blixard.hypervisor.host.keyed_queue import KeyedQueue
from blixard.hypervisor.host.rbd_names import is_rbd
from blixard.hypervisor.networks.security_policy import Enforcer
from blixard.hypervisor.networks.table import BUILT_IN_ONLY, ClusterNetworkSource, NetworkTable
from blixard.hypervisor.storage.drivers import StorageDrivers
from blixard.model.cpu import NumaNode, Topology
from blixard.model.device import HostDevice
from blixard.model.errors import BlixardError, Code
from blixard.model.foreign import ForeignDomain
from blixard.model.host_cpu import HostCpu, HostOffer
from blixard.model.replicated.health import BridgeLink
from blixard.model.vm import BUILT_IN_NETWORKS

MACHINE = "pc-q35-7.2"
DISK_ERROR_REASON = "vda: I/O error"
NO_SPACE_REASON = f"vda: {NO_SPACE}"
FACTS = HostFacts(
    cpus=4,
    memory_mib=8192,
    accelerator=Accelerator.TCG,
    hypervisor="fake",
    library="fake",
    offer=HostOffer(
        machines=(MACHINE,),
        cpu=HostCpu(vendor="fake", model="fake", features=("fake",), models=("fake",)),
        cpu_models=("fake",),
    ),
)


class FakeDomains:
    """The base class with the state and helpers that all mixins of `FakeBackend` share.

    :param root: the directory of the records, created if missing.
    :param facts: the host capabilities to report.
    :param shutdown_seconds: how long a guest takes to power off, on the event loop's clock.
    :param stage_seconds: how long each stage of a live migration takes.
    :param devices: the host's PCI and USB devices. A test can replace the attribute later.
    """

    def __init__(
        self,
        root: Path,
        *,
        facts: HostFacts = FACTS,
        faults: Faults | None = None,
        shutdown_seconds: float = 0.0,
        stage_seconds: float = 0.0,
        networks: NetworkTable = BUILT_IN_ONLY,
        devices: tuple[HostDevice, ...] = (),
        cores: int = 0,
    ) -> None:
        self.devices = devices
        numa = NumaNode(0, tuple((cpu,) for cpu in range(cores)), facts.memory_mib)
        self.topology: Topology = (numa,) if cores else ()
        self.cpu_placements: dict[str, CpuPlacement] = {}
        self._device_lock = asyncio.Lock()  # keeps two guests from taking a device concurrently
        self.faults = faults or Faults()
        self._store = FakeStore(root)
        cluster_networks = ClusterNetworkSource()
        self.use_cluster_networks = cluster_networks.use
        self.security_groups = Enforcer()
        self._storage = self.drivers = StorageDrivers(directory=PlaceholderDriver())
        self.storage = self._storage.driver
        self.use_rbd_pools = self._storage.rbd.use_pools
        self._networks = replace(networks, cluster=cluster_networks)
        self._snapshot_files = SnapshotFiles(root)
        self._facts = facts
        self._shutdown_seconds = shutdown_seconds
        self._stage_seconds = stage_seconds
        self._records: dict[str, DomainRecord] = {}
        self._events = EventQueue()
        self._serial = KeyedQueue()
        self._fenced = FencedGuests()
        self.reader_lock = ReaderLock()
        self._name_lock = asyncio.Lock()  # keeps two domains from taking the same name concurrently
        self._shutdown_tasks: set[asyncio.Task[None]] = set()
        self._consoles: dict[str, FakeConsole] = {}
        self._agents = FakeAgents(self._check_agent)
        self._displays: list[tuple[str, FakeDisplay]] = []
        self._incoming: dict[str, Domain] = {}  # incoming migrations
        self._migration_limits: dict[str, MigrationLimits] = {}  # the limits of outgoing migrations
        self._aborted_migrations: set[str] = set()  # outgoing migrations that were cancelled
        self._usage = FakeUsage()
        self._opened = False
        self.dns_names: dict[str, str] = {}  # the DNS names on the nat network, by address
        # Simulated foreign domains (domains that Blixard does not manage), with raw disk files.
        self.foreign_domains: list[ForeignDomain] = []

    @property
    def name(self) -> str:
        return "fake"

    async def facts(self) -> HostFacts:
        self._begin_call("facts")
        table = self._networks
        return replace(
            self._facts,
            nat_subnet=table.nat_subnet,
            mtus=mtus(table, self.faults.has_bridge),
        )

    async def host_devices(self) -> tuple[HostDevice, ...]:
        self._begin_call("host_devices")
        return self.devices

    async def cpu_topology(self) -> Topology:
        return self.topology

    async def pin_cpus(self, uuid: str, placement: CpuPlacement) -> None:
        self._begin_call("pin_cpus", uuid)
        self.cpu_placements[uuid] = placement

    async def sync_networks(self, names: Collection[str]) -> dict[str, str]:
        problems = await self.unavailable_networks()
        return {name: problems[name] for name in names if name in problems}

    async def unavailable_networks(self) -> dict[str, str]:
        bridges = {name: self._networks.host_bridge(name) for name in self._networks.names}
        return {
            name: f"the host has no bridge {bridge}: create the bridge"
            for name, bridge in bridges.items()
            if bridge and not self.faults.has_bridge(bridge)
        }

    async def lost_uplinks(self) -> dict[str, str]:
        return {
            name: "the network has lost its uplink: restore the uplink"
            for name in self._networks.names
            if name not in BUILT_IN_NETWORKS and not self.faults.has_uplink(name)
        }

    async def bridge_links(self) -> dict[str, BridgeLink]:
        return dict(self.faults.bridge_links)

    async def reattach_taps(self) -> dict[str, str]:
        return {}  # fake guests have no tap devices

    async def observe(self, uuid: str) -> Observation | None:
        self._begin_call("observe", check_uuid(uuid))
        record = self._records.get(uuid)
        return None if record is None else self._observation(record)

    async def observe_all(self) -> tuple[Observation, ...]:
        self._begin_call("observe_all")
        return tuple(
            self._observation(record)
            for uuid, record in sorted(self._records.items())
            if uuid not in self._fenced
        )

    def read_usage_counters(self) -> dict[str, UsageCounters]:
        # Copy the records, because this method runs in a thread while the event loop changes them.
        return self._usage.read(list(self._records.values()))

    def set_fenced(self, uuids: frozenset[str]) -> None:
        for uuid in self._fenced.replace(uuids):
            self._events.put(Event(uuid=uuid))

    async def events(self) -> AsyncIterator[Event]:
        async for event in self._events:
            yield event

    def _begin_call(self, operation: str, uuid: str = "") -> None:
        if not self._opened:
            raise BlixardError(Code.UNAVAILABLE, "the backend is not open")
        self._fenced.check(uuid)
        self._inject_fault(operation, uuid)

    def _inject_fault(self, operation: str, uuid: str = "") -> None:
        error = self.faults.failure(operation, uuid)
        if error is not None:
            raise error

    async def _create_root_disk(self, overlay: Overlay) -> bool:
        """Create a placeholder file, or a real image in an RBD pool."""
        if is_rbd(overlay.path):
            return await self._storage.rbd.create_root_disk(overlay)
        return await make_placeholder(overlay)

    async def _root_disk_bytes(self, path: str) -> int:
        if is_rbd(path):
            return await self._storage.rbd.size(path) or 0
        return await asyncio.to_thread(lambda: placeholder_bytes(live_disks.guest_path(path)))

    def _refuse_rbd(self, action: str, paths: Iterable[str]) -> None:
        """Refuse an operation on the content of RBD disks, which a fake guest does not use."""
        if any(map(is_rbd, paths)):
            message = f"the fake backend cannot {action} disks in an RBD pool: use libvirt"
            raise BlixardError(Code.UNSUPPORTED, message)

    def _check_name(self, domain: Domain) -> None:
        for other in self._records.values():
            if other.domain.name == domain.name and other.domain.uuid != domain.uuid:
                raise BlixardError(
                    Code.ALREADY_EXISTS,
                    f"the name {domain.name!r} is already used by domain {other.domain.uuid}",
                    field="name",
                )

    def _check_network_limit(self, domain: Domain) -> None:
        is_limited = domain.nics and domain.io_limits.network_mbit_per_second
        if is_limited and self.faults.lacks_traffic_control(domain.uuid):
            raise traffic_control_error("the fake host has no tc")

    async def _save_silently(self, record: DomainRecord) -> None:
        """Save a record without emitting an event, because the observed state is unchanged."""
        await asyncio.to_thread(self._store.save, record)
        self._records[record.domain.uuid] = record

    async def _save(self, record: DomainRecord) -> None:
        await self._save_silently(record)
        self._events.put(Event(uuid=record.domain.uuid))

    def _observation(self, record: DomainRecord) -> Observation:
        lacks_agent = self.faults.lacks_agent(record.domain.uuid)
        return _observation(record, self._networks, has_agent=not lacks_agent)

    def _check_agent(self, uuid: str) -> str:
        record = self._require_record(uuid)
        running = record.state is DomainState.RUNNING
        present = not self.faults.lacks_agent(uuid)
        return check_agent(record.domain.name, running=running, present=present)

    def _require_record(self, uuid: str) -> DomainRecord:
        record = self._records.get(uuid)
        if record is None:
            raise BlixardError(Code.NOT_FOUND, f"there is no domain {uuid}", field="uuid")
        return record

    def _end_console(self, uuid: str) -> None:
        if console := self._consoles.pop(uuid, None):
            console.end()
        for display in (display for owner_uuid, display in self._displays if owner_uuid == uuid):
            display.end()

    def _has_balloon(self, uuid: str) -> bool:
        return not self.faults.ignores_balloon(uuid)


def _observation(record: DomainRecord, networks: NetworkTable, *, has_agent: bool) -> Observation:
    active = record.state in ACTIVE_STATES
    booted = record.booted or record.domain
    platform = booted.platform
    nics = record.domain.nics + (booted.nics if active else ())
    return Observation(
        uuid=record.domain.uuid,
        name=record.domain.name,
        state=record.state,
        reason=record.reason,
        revision=record.domain.revision,
        addresses=guest_addresses(booted.nics, networks) if active else (),
        pid=record.boots if active else None,
        disk_bytes=record.disk_bytes or None,
        running_revision=booted.revision if active else None,
        boot_revision=(record.boot_revision or None) if active else None,
        agent_connected=active and has_agent,
        macs=tuple(sorted({nic.mac for nic in nics})),
        volumes=frozenset(disk.name for disk in (booted if active else record.domain).disks),
        vcpus=booted.vcpus if active else None,
        memory_mib=booted.memory_mib if active else None,
        max_memory_mib=(booted.max_memory_mib or booted.memory_mib) if active else None,
        reverting=record.reverting,
        machine="" if not active else MACHINE if platform is None else platform.machine,
        platform=platform.number if active and platform is not None else 0,
        cpu_model=booted.cpu_model if active else "",
        leased=leases(booted.nics, networks) if active else {},
        keeps_name=not active and record.domain.overlay.is_streamed,
        streaming=record.domain.overlay.is_streamed,
        has_disk_error=record.reason in {DISK_ERROR_REASON, NO_SPACE_REASON},
    )
