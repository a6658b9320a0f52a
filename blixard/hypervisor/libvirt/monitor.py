"""Observes the managed domains, and turns libvirt's callbacks into change events."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable
from functools import partial

import structlog
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import (
    ACTIVE_STATES,
    Accelerator,
    Domain,
    DomainState,
    Event,
    Observation,
)
from blixard.hypervisor.contract.events import RESYNC, EventQueue
from blixard.hypervisor.host.check import check_uuid
from blixard.hypervisor.libvirt.client import LibvirtClient
from blixard.hypervisor.libvirt.definitions import DefinitionCache
from blixard.hypervisor.libvirt.domain import lookup
from blixard.hypervisor.libvirt.domain import observe as observing
from blixard.hypervisor.libvirt.guest.agent_watch import AgentWatch
from blixard.hypervisor.libvirt.guest.agents import LibvirtAgents
from blixard.hypervisor.libvirt.guest.time_sync import GuestClockSync
from blixard.hypervisor.libvirt.guest.usage import GuestProcesses
from blixard.hypervisor.libvirt.networks.address_watch import AddressWatch, Leases
from blixard.hypervisor.libvirt.networks.host import list_leases
from blixard.hypervisor.networks.table import NAT_NETWORK, NetworkTable
from blixard.model.errors import BlixardError, Code

_log = structlog.get_logger(__name__)


class DomainMonitor:
    """Tracks which domains the backend manages, with their guest agents, addresses and clocks.

    :param clock_trusted: returns whether guest clocks may be set from this host's clock.
    """

    def __init__(
        self,
        client: LibvirtClient,
        agents: LibvirtAgents,
        accelerator: Accelerator,
        networks: NetworkTable,
        clock_trusted: Callable[[], bool],
    ) -> None:
        self._client = client
        self._networks = networks
        self._definitions = DefinitionCache(accelerator)
        self.processes = GuestProcesses()
        self._events = EventQueue()
        self._managed_uuids: set[str] = set()  # known managed domains, so their removal is reported
        self._agent_watch = AgentWatch(
            connected=self._is_agent_connected, addresses=agents.addresses, on_change=self.on_change
        )
        self._clock_sync = GuestClockSync(agents.sync_clock, clock_trusted)
        self._addresses = AddressWatch(read_leases=self._list_leases, on_change=self.on_change)

    def open_events(self) -> None:
        """Start a new event stream.

        Call this before connecting to libvirtd, because events can arrive as soon as the connection
        is open.
        """
        self._events = EventQueue()

    async def start(self) -> None:
        """Find the managed domains and start watching their addresses."""
        await self.observe_all()
        self._addresses.open()

    async def stop(self) -> None:
        """Stop all background tasks."""
        await self._agent_watch.close()
        await self._clock_sync.close()
        await self._addresses.close()

    def close_events(self) -> None:
        """End the event stream."""
        self._events.close()

    async def observe(self, uuid: str) -> Observation | None:
        self._client.fenced.check(check_uuid(uuid))
        observe = partial(
            observing.observe, uuid=uuid, owner=self._client.owner, definitions=self._definitions
        )
        observation = await self._client.connection.call(f"observe domain {uuid}", observe)
        if observation is None:
            self._managed_uuids.discard(uuid)
            self._agent_watch.forget(uuid)
            self.processes.forget(uuid)
            self._definitions.forget(uuid)
            return None
        self._managed_uuids.add(uuid)
        self.processes.update(observation, self._definitions.tap_devices(uuid))
        return self._with_agent_state(observation)

    async def observe_all(self) -> tuple[Observation, ...]:
        uuids = await self._client.connection.call("list domains", lookup.list_uuids)
        observations = await asyncio.gather(*(self._observe_if_possible(uuid) for uuid in uuids))
        return tuple(observation for observation in observations if observation is not None)

    async def events(self) -> AsyncIterator[Event]:
        async for event in self._events:
            if event.resync or await self._is_managed(event.uuid):
                yield event

    def add(self, uuid: str) -> None:
        """Record that the backend manages a domain."""
        self._managed_uuids.add(uuid)

    def remove(self, uuid: str) -> None:
        """Forget a domain that was undefined."""
        self._managed_uuids.discard(uuid)
        self._addresses.forget(uuid)

    def expect_address_change(self, uuid: str) -> None:
        """Ask the guest's agent for its addresses sooner than usual."""
        self._agent_watch.expect_change(uuid)

    def watch_addresses(self, domain: Domain) -> None:
        """Start watching the domain's addresses.

        Call this before the guest starts, so that its first DHCP lease is not missed.
        """
        self._addresses.register_macs(domain.uuid, (nic.mac for nic in domain.nics))
        if any(nic.address or nic.network == NAT_NETWORK for nic in domain.nics):
            self._addresses.watch_leases()

    def set_macs(self, uuid: str, macs: Iterable[str]) -> None:
        """Record a domain's MAC addresses, so that their address changes produce events."""
        self._addresses.register_macs(uuid, macs)

    def macs(self, uuid: str) -> tuple[str, ...]:
        """Return the MAC addresses that are recorded for a domain."""
        return self._addresses.macs(uuid)

    def forget_agent(self, uuid: str) -> None:
        """Drop the cached state of a domain's guest agent."""
        self._agent_watch.forget(uuid)

    def expect_clock_lag(self, uuid: str) -> None:
        """Correct the guest's clock the next time that the guest runs."""
        self._clock_sync.on_paused(uuid)

    def on_change(self, uuid: str) -> None:
        """Report that a domain may have changed."""
        self._events.put(Event(uuid=uuid))

    def on_connect(self) -> None:
        """Request a resync, because events are lost while libvirtd is disconnected."""
        self._events.put(RESYNC)
        self._agent_watch.wake_all()

    def on_agent(self, uuid: str) -> None:
        """Handle a guest agent that has connected or disconnected."""
        self._agent_watch.wake(uuid)
        self._clock_sync.wake(uuid)

    def on_run(self, uuid: str, restored: bool) -> None:
        """Handle a guest that has started or resumed."""
        if uuid in self._managed_uuids:
            self._clock_sync.on_running(uuid, restored=restored)

    def on_unfenced(self, uuid: str) -> None:
        """Handle a guest that runs again after self-fencing had stopped its QEMU with SIGSTOP.

        libvirt sends no event when the process continues.
        """
        self._clock_sync.on_running(uuid, restored=True)
        self._agent_watch.wake(uuid)
        self.on_change(uuid)

    async def _observe_if_possible(self, uuid: str) -> Observation | None:
        """Observe a domain, logging any error so that the other domains are still reported."""
        if uuid in self._client.fenced:
            return None
        try:
            return await self.observe(uuid)
        except BlixardError as error:
            _log.warning("skipping domain %s, which could not be observed: %s", uuid, error)
            return None

    async def _is_managed(self, uuid: str) -> bool:
        """Return whether the domain is managed by this backend, or was when last observed."""
        if uuid in self._managed_uuids:
            return True
        if uuid in self._client.fenced:
            return False
        try:
            managed = await self._client.connection.call(
                f"look up domain {uuid}",
                partial(lookup.is_managed, uuid=uuid, owner=self._client.owner),
            )
        except BlixardError as error:
            if error.code is not Code.UNAVAILABLE:
                raise
            return False  # libvirtd is down; a resync follows the reconnection
        if managed:
            self._managed_uuids.add(uuid)
        return managed

    async def _is_agent_connected(self, uuid: str) -> bool:
        self._client.fenced.check(uuid)
        return await self._client.connection.call(
            f"check the guest agent connection of domain {uuid}",
            partial(observing.is_agent_connected, uuid=uuid, owner=self._client.owner),
        )

    def _with_agent_state(self, observation: Observation) -> Observation:
        """Add the cached guest agent state to an observation, without waiting for the guest."""
        self._addresses.register_macs(observation.uuid, observation.macs)
        if observation.state is DomainState.PAUSED:
            self._clock_sync.on_paused(observation.uuid)
        agent = self._agent_watch.state(observation.uuid, active=observation.state in ACTIVE_STATES)
        return replace(
            observation,
            agent_connected=agent.connected,
            addresses=agent.addresses or observation.addresses,
        )

    async def _list_leases(self) -> Leases:
        read = partial(list_leases, name=self._networks.nat_name)
        return await self._client.connection.call("list the DHCP leases", read)
