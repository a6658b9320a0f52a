"""Implements the backend that runs guests with QEMU through libvirt."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from blixard.foreign_vms.machine import Machine
from blixard.hypervisor.contract.adoption import Left, nothing_left
from blixard.hypervisor.contract.agent import GuestCommand, GuestExit, GuestFile, GuestOutput
from blixard.hypervisor.contract.backend import (
    ON,
    Accelerator,
    ConsoleStream,
    Domain,
    DomainState,
    Event,
    HostFacts,
    Observation,
    Proceed,
)
from blixard.hypervisor.contract.clone_source import Original
from blixard.hypervisor.contract.display import DisplayStream
from blixard.hypervisor.contract.events import RESYNC, EventQueue
from blixard.hypervisor.disks import bitmap_files
from blixard.hypervisor.disks.clone import check_original
from blixard.hypervisor.disks.copy import copy_root_disk
from blixard.hypervisor.disks.flatten import flatten
from blixard.hypervisor.disks.overlay import ensure_overlay, inspect_overlay, read_header
from blixard.hypervisor.host import migration_sockets, nvram_tpm
from blixard.hypervisor.host.check import (
    check_directory,
    check_domain,
    check_name,
    check_names,
    check_owner,
    check_uuid,
)
from blixard.hypervisor.host.domain_dir import prepared_storage, remove_storage
from blixard.hypervisor.host.files import supports_direct_io
from blixard.hypervisor.host.keyed_queue import SerialWork
from blixard.hypervisor.libvirt.checkpoints.calls import CheckpointCalls
from blixard.hypervisor.libvirt.checkpoints.clones import Clones
from blixard.hypervisor.libvirt.checkpoints.jobs import Jobs
from blixard.hypervisor.libvirt.checkpoints.sessions import Readings
from blixard.hypervisor.libvirt.connection.dedicated import Apart
from blixard.hypervisor.libvirt.connection.main import CALL_TIMEOUT_SECONDS, Connection
from blixard.hypervisor.libvirt.definitions import Definitions
from blixard.hypervisor.libvirt.disk_calls import DiskCalls
from blixard.hypervisor.libvirt.domain import foreign, lookup, names, tpm_state
from blixard.hypervisor.libvirt.domain import lifecycle as domains
from blixard.hypervisor.libvirt.domain import observe as observing
from blixard.hypervisor.libvirt.domain.hotplug import update
from blixard.hypervisor.libvirt.guest.agent_watch import AgentWatch
from blixard.hypervisor.libvirt.guest.agents import LibvirtAgents
from blixard.hypervisor.libvirt.guest.console import LibvirtConsole
from blixard.hypervisor.libvirt.guest.display import Handover, LibvirtDisplay, hand_display
from blixard.hypervisor.libvirt.guest.time_sync import Clocks
from blixard.hypervisor.libvirt.host import host_cpu
from blixard.hypervisor.libvirt.migration.live_calls import MigrationCalls
from blixard.hypervisor.libvirt.networks.address_watch import AddressWatch, Leases
from blixard.hypervisor.libvirt.networks.dhcp import keep_names
from blixard.hypervisor.libvirt.networks.host import leases, offered
from blixard.hypervisor.libvirt.power_calls import PowerCalls
from blixard.hypervisor.libvirt.snapshots.calls import SnapshotCalls
from blixard.hypervisor.libvirt.xml.domain import Cache, domain_xml
from blixard.hypervisor.networks.table import BUILT_IN_ALONE, NAT_NETWORK, NetworkTable
from blixard.model.errors import BlixardError, Code
from blixard.model.foreign import ForeignDomain
from blixard.model.image import ImageFormat

SYSTEM_URI = "qemu:///system"

GUEST_CALLS = 8
"""Maximum concurrent calls that may wait for QEMU. A hung QEMU holds its call until killed."""

END_CALLS = 6
"""Maximum concurrent forced stops, in a separate pool that hung guests cannot exhaust.

Each takes a second or two, nearly all of it waiting for QEMU to exit.
"""

MEMORY_CALLS = 4
"""Maximum concurrent calls that save or restore guest memory, which takes minutes."""

_log = logging.getLogger(__name__)


class LibvirtBackend(PowerCalls, DiskCalls, SnapshotCalls, MigrationCalls, CheckpointCalls):
    """Manages Blixard's domains on one libvirtd.

    :param accelerator: the accelerator for guests; see
        :func:`blixard.hypervisor.libvirt.host.accelerator.probe`.
    :param owner: written into each definition. The backend manages only domains with this owner, so
        several backends can share one libvirtd. Must not change while the domains exist. At most
        128 letters, digits, dots, underscores or hyphens.
    :param call_timeout_seconds: the timeout for calls to libvirtd.
    :param networks: the networks that guests can use.
    :param clock_trusted: returns whether guest clocks may be set from this host's clock.
    """

    def __init__(
        self,
        accelerator: Accelerator,
        *,
        owner: str = "",
        uri: str = SYSTEM_URI,
        call_timeout_seconds: float = CALL_TIMEOUT_SECONDS,
        networks: NetworkTable = BUILT_IN_ALONE,
        clock_trusted: Callable[[], bool] = lambda: True,
    ) -> None:
        self._accelerator = accelerator
        self._owner = check_owner(owner)
        self._uri = uri
        self._call_timeout_seconds = call_timeout_seconds
        self._connection = Connection(
            uri,
            on_change=self._changed,
            on_connect=self._connected,
            on_agent=self._agent_changed,
            on_run=self._runs,
            call_timeout_seconds=call_timeout_seconds,
        )
        apart = partial(Apart, uri, timeout_seconds=call_timeout_seconds)
        self._guests = apart("libvirt-guest", GUEST_CALLS)
        self._ends = apart("libvirt-end", END_CALLS)
        self._memories = apart("libvirt-memory", MEMORY_CALLS)
        self._apart = (self._guests, self._ends, self._memories)
        self._departures = {}
        self._receptions, self._histories = {}, {}
        self._ways = {}
        self._define_anew = self._define
        self._definitions = Definitions(accelerator)
        self._events = EventQueue()
        self._ours: set[str] = set()  # known managed domains, so their removal is reported
        self._serial = SerialWork()
        self.jobs = Jobs(self._connection, self._guests, self._serial, self._owner)
        self.turns = self.jobs.turns
        shared = (self.jobs, self._guests, self._serial, self._owner)
        self._clones = Clones(*shared)
        self._readings = Readings(*shared, lambda uuid: tpm_state.file_of(uuid, self.tpm_states))
        self._agents = LibvirtAgents(uri, self._owner, timeout_seconds=call_timeout_seconds)
        self._watch = AgentWatch(
            connected=self._agent_connected,
            addresses=self._agents.addresses,
            on_change=self._changed,
        )
        self._clocks = Clocks(self._agents.catch_up, clock_trusted)
        self._networks = networks
        self._addresses = AddressWatch(leases=self._leases, changed=self._changed)

    @property
    def name(self) -> str:
        return "libvirt"

    async def open(self) -> None:
        self._events = EventQueue()
        await self._connection.open()
        for apart in self._apart:
            apart.open()
        try:
            await self.observe_all()
            self._addresses.open()
            self.jobs.open()
        except BaseException:
            await self._watch.close()
            await self._clocks.close()
            await self._hang_up()
            raise

    async def close(self) -> None:
        for uuid in tuple(self._ways):
            await self._close_way(uuid)
        await self._watch.close()
        await self._clocks.close()
        await self._addresses.close()
        await self._hang_up()
        self._events.close()

    async def facts(self) -> HostFacts:
        found = await self._connection.call("describe the host", observing.host)
        describe_cpu = partial(host_cpu.offer, accelerator=self._accelerator)
        offer = await self._connection.call("describe the host's CPU", describe_cpu)
        describe_networks = partial(offered, table=self._networks, owner=self._owner)
        subnet, mtus = await self._connection.call("describe the networks", describe_networks)
        return HostFacts(
            cpus=found.cpus,
            memory_mib=found.memory_mib,
            accelerator=self._accelerator,
            hypervisor=f"QEMU {_version(found.hypervisor_version)}",
            library=f"libvirt {_version(found.library_version)}",
            offer=offer,
            nat_subnet=subnet,
            mtus=mtus,
        )

    async def define(self, domain: Domain) -> None:
        check_domain(domain, self._networks.names)
        await self._serial.run(domain.uuid, self._define(domain))

    async def update(self, domain: Domain) -> None:
        check_domain(domain, self._networks.names)
        self._follow(domain)
        act = partial(
            update,
            domain=domain,
            owner=self._owner,
            networks=self._networks,
            cache=await _cache(domain),
        )

        async def in_its_turn() -> None:
            await self._readings.before_plugs(domain, on=True)
            await self._guests.call(f"update domain {domain.uuid}", act)

        await self._serial.run(domain.uuid, in_its_turn())

    async def undefine(self, uuid: str, directory: str) -> None:
        check_uuid(uuid)
        check_directory(directory)
        await self._serial.run(uuid, self._undefine(uuid, directory))

    async def observe(self, uuid: str) -> Observation | None:
        check_uuid(uuid)
        observe = partial(
            observing.observe, uuid=uuid, owner=self._owner, definitions=self._definitions
        )
        found = await self._connection.call(f"observe domain {uuid}", observe)
        if found is None:
            self._ours.discard(uuid)
            self._watch.forget(uuid)
            self._definitions.forget(uuid)
            return None
        self._ours.add(uuid)
        return self._with_watched(found)

    async def observe_all(self) -> tuple[Observation, ...]:
        uuids = await self._connection.call("list domains", lookup.uuids)
        found = await asyncio.gather(*(self._observe_if_possible(uuid) for uuid in uuids))
        return tuple(observation for observation in found if observation is not None)

    async def console(self, uuid: str, *, force: bool = False) -> ConsoleStream:
        check_uuid(uuid)
        console = LibvirtConsole(self._uri, uuid, timeout_seconds=self._call_timeout_seconds)
        try:
            await console.open(self._owner, force=force)
        except BaseException:
            await console.close()
            raise
        return console

    def run_in_guest(
        self, uuid: str, command: GuestCommand
    ) -> AsyncGenerator[GuestOutput | GuestExit, None]:
        return self._agents.run(check_uuid(uuid), command)

    async def write_to_guest(
        self, uuid: str, path: str, mode: int, body: AsyncIterator[bytes]
    ) -> GuestFile:
        return await self._agents.write(check_uuid(uuid), path, mode, body)

    def read_from_guest(self, uuid: str, path: str) -> AsyncGenerator[GuestFile | bytes, None]:
        return self._agents.read(check_uuid(uuid), path)

    async def write_directory(self, uuid: str, path: str, body: AsyncIterator[bytes]) -> GuestFile:
        return await self._agents.write_directory(check_uuid(uuid), path, body)

    def read_directory(self, uuid: str, path: str) -> AsyncGenerator[GuestFile | bytes, None]:
        return self._agents.read_directory(check_uuid(uuid), path)

    async def display(self, uuid: str) -> DisplayStream:
        check_uuid(uuid)
        handover = Handover()
        hand = partial(hand_display, uuid=uuid, owner=self._owner, handover=handover)
        try:
            await self._guests.call(f"open the display of domain {uuid}", hand)
            return await LibvirtDisplay.over(handover.take())
        finally:
            handover.give_up()

    async def copy_disk(self, domain: Domain, source: str, proceed: Proceed) -> bool:
        check_domain(domain, self._networks.names)
        check_uuid(source)
        return await self._serial.run(source, self._copy_disk(domain, source, proceed))

    async def clone_disks(self, domain: Domain, original: Original, proceed: Proceed) -> bool:
        check_domain(domain, self._networks.names)
        check_original(original)
        return await self._clones.clone(domain, original, proceed)

    async def export_disk(self, uuid: str, fd: int, proceed: Proceed) -> ImageFormat | None:
        check_uuid(uuid)
        complete = await self._serial.run(uuid, self._export_disk(uuid, fd, proceed))
        return ImageFormat.QCOW2 if complete else None

    async def discard_foreign(self, name: str, left: Left) -> None:
        remove = partial(foreign.discard, name=name, owner=self._owner, left=left)
        directory = await self._guests.call(f"remove domain {name}", remove)
        await asyncio.to_thread(tpm_state.remove, Path(directory).name, self.tpm_states)
        await remove_storage(directory)

    async def foreign(self, left: Left = nothing_left) -> tuple[ForeignDomain, ...]:
        query = partial(foreign.foreign, owner=self._owner, left=left)
        return await self._guests.call("list foreign domains", query)

    async def describe(self, name: str, left: Left = nothing_left) -> tuple[ForeignDomain, Machine]:
        query = partial(foreign.describe, name=name, owner=self._owner, left=left)
        return await self._guests.call(f"look at domain {name}", query)

    async def tpm_of(self, uuid: str) -> bytes:
        file = tpm_state.file_of(check_uuid(uuid), self.tpm_states)
        return await asyncio.to_thread(nvram_tpm.read, file)

    async def export_foreign(
        self, name: str, fd: int, proceed: Proceed, left: Left = nothing_left, *, disk: int = 0
    ) -> ImageFormat | None:
        _, machine = await self.describe(name, left)
        if disk >= len(machine.disks):
            raise BlixardError(Code.CONFLICT, f"domain {name} has lost a disk while it was read")
        part = machine.disks[disk]
        path = Path(part.file)
        before = await asyncio.to_thread(path.stat)
        complete = await flatten(path, part.size_bytes, fd, proceed=proceed, format_=part.format)
        if complete:
            await asyncio.to_thread(foreign.unchanged_since, path, before)
        return ImageFormat.QCOW2 if complete else None

    async def rename(self, uuid: str, name: str) -> None:
        act = partial(names.rename, name=check_name(name))
        await self._in_turn(self._guests, f"rename domain {uuid}", uuid, act)

    async def name_guests(self, names: Mapping[str, str]) -> None:
        check_names(names)
        keep = partial(keep_names, name=self._networks.nat_name, owner=self._owner, names=names)
        await self._connection.call("name the guests on nat", keep)

    async def events(self) -> AsyncIterator[Event]:
        async for event in self._events:
            if event.resync or await self._concerns_us(event.uuid):
                yield event

    async def _observe_if_possible(self, uuid: str) -> Observation | None:
        """Observe a domain, logging any error so that the other domains are still reported."""
        try:
            return await self.observe(uuid)
        except BlixardError as error:
            _log.warning("domain %s is left out of a look at all: %s", uuid, error)
            return None

    async def _hang_up(self) -> None:
        await self.jobs.close()
        for apart in self._apart:
            apart.close()
        await self._connection.close()

    async def _concerns_us(self, uuid: str) -> bool:
        """Return whether the domain is managed by this backend, or was when last observed."""
        if uuid in self._ours:
            return True
        try:
            found = await self._connection.call(
                f"look up domain {uuid}", partial(lookup.is_ours, uuid=uuid, owner=self._owner)
            )
        except BlixardError as error:
            if error.code is not Code.UNAVAILABLE:
                raise
            return False  # libvirtd is down; a resync follows the reconnection
        if found:
            self._ours.add(uuid)
        return found

    def _changed(self, uuid: str) -> None:
        self._events.put(Event(uuid=uuid))

    def _connected(self) -> None:
        self._events.put(RESYNC)
        self._watch.ring_all()
        self.jobs.settle_soon()

    def _agent_changed(self, uuid: str) -> None:
        self._watch.ring(uuid)
        self._clocks.ring(uuid)

    def _runs(self, uuid: str, restored: bool) -> None:
        if uuid in self._ours:
            self._clocks.went_on(uuid, restored=restored)
        if (sockets := self._ways.pop(uuid, None)) is not None:
            migration_sockets.remove(sockets)  # the guest has arrived; fast, as this is a tmpfs
        if (history := self._histories.pop(uuid, None)) is not None:
            history.end()

    async def _agent_connected(self, uuid: str) -> bool:
        return await self._connection.call(
            f"look for the guest agent of domain {uuid}",
            partial(observing.agent_connected, uuid=uuid, owner=self._owner),
        )

    def _with_watched(self, seen: Observation) -> Observation:
        """Add the cached guest agent state to an observation, without waiting for the guest."""
        self._addresses.owns(seen.uuid, seen.macs)
        if seen.state is DomainState.PAUSED:
            self._clocks.stands_still(seen.uuid)
        known = self._watch.known(seen.uuid, on=seen.state in ON)
        return replace(
            seen,
            agent_connected=known.connected,
            addresses=known.addresses or seen.addresses,
        )

    async def _define(self, domain: Domain, known: str = "") -> None:
        name = await self._guests.call(
            "check names", partial(lookup.check_identity, domain=domain, owner=self._owner)
        )
        domain = replace(domain, name=name)
        await self._readings.before_plugs(domain, on=False)
        async with prepared_storage(domain, ensure_overlay):
            await asyncio.to_thread(tpm_state.prepare, domain, self.tpm_states)
            cache = await _cache(domain)
            xml = domain_xml(domain, self._accelerator, cache, self._owner, self._networks)
            define = partial(
                domains.define,
                domain=domain,
                xml=xml,
                owner=self._owner,
                network=self._networks.nat_name,
                known=known,
            )
            await self._guests.call(f"define domain {domain.uuid}", define)
        self._ours.add(domain.uuid)
        self._follow(domain)

    def _follow(self, domain: Domain) -> None:
        """Watch the domain's addresses now, because a lease may come right after its start."""
        self._addresses.owns(domain.uuid, (nic.mac for nic in domain.nics))
        if any(nic.network == NAT_NETWORK for nic in domain.nics):
            self._addresses.follow_leases()

    async def _leases(self) -> Leases:
        read = partial(leases, name=self._networks.nat_name)
        return await self._connection.call("list the leases", read)

    async def _copy_disk(self, domain: Domain, source: str, proceed: Proceed) -> bool:
        find = partial(names.disk_to_copy, uuid=source, owner=self._owner)
        path = Path(await self._connection.call(f"look at the disk of domain {source}", find))
        if complete := await copy_root_disk(path, domain, inspect=inspect_overlay, proceed=proceed):
            await bitmap_files.drop(Path(domain.overlay.path), bitmap_files.ours)
        return complete

    async def _export_disk(self, uuid: str, fd: int, proceed: Proceed) -> bool:
        find = partial(names.disk_to_copy, uuid=uuid, owner=self._owner)
        path = Path(await self._connection.call(f"look at the disk of domain {uuid}", find))
        header = await asyncio.to_thread(read_header, path)
        if header is None:
            raise BlixardError(Code.FAILED_PRECONDITION, f"the disk to export, {path}, is missing")
        return await flatten(path, header.size_bytes, fd, proceed=proceed, own=True)

    async def _undefine(self, uuid: str, directory: str) -> None:
        await self._close_way(uuid)
        await self._readings.free_files(uuid, "the domain is removed")
        await self._ends.call(
            f"undefine domain {uuid}",
            partial(
                domains.undefine,
                uuid=uuid,
                directory=directory,
                owner=self._owner,
                network=self._networks.nat_name,
                macs=self._addresses.macs(uuid),
            ),
        )
        await self.turns.end(uuid, "the domain is removed")
        await remove_storage(directory)
        await asyncio.to_thread(tpm_state.remove, uuid, self.tpm_states)
        self._ours.discard(uuid)
        self._addresses.forget(uuid)


async def _cache(domain: Domain) -> Cache:
    """Choose the cache mode. O_DIRECT requires support for the overlay, base and volumes."""
    direct = await asyncio.to_thread(_direct_io, domain)
    return Cache.NONE if direct else Cache.WRITEBACK


def _direct_io(domain: Domain) -> bool:
    volumes = [Path(disk.path) for disk in domain.disks]
    # A missing file is reported when it is used.
    existing = [path for path in volumes if path.exists()]
    return supports_direct_io(Path(domain.overlay.path), Path(domain.overlay.base_path), *existing)


def _version(number: int) -> str:
    """Format a libvirt version, packed as 1,000,000 * major + 1,000 * minor + release."""
    return f"{number // 1_000_000}.{number // 1_000 % 1_000}.{number % 1_000}"
