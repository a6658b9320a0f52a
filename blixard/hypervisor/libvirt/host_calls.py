"""Implements the libvirt backend's calls that concern the host instead of a domain."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from functools import partial

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.backend import Accelerator, HostFacts
from blixard.hypervisor.contract.cpu import CpuPlacement
from blixard.hypervisor.contract.qemu import QemuSurvey
from blixard.hypervisor.devices.inventory import read_devices
from blixard.hypervisor.host.check import check_dns_names
from blixard.hypervisor.host.claimed_memory import ClaimedMemory
from blixard.hypervisor.host.cpu_topology import read_topology
from blixard.hypervisor.libvirt.client import LibvirtClient
from blixard.hypervisor.libvirt.connection.versions import format_version
from blixard.hypervisor.libvirt.domain import observe as observing
from blixard.hypervisor.libvirt.domain.cpu_pins import pin_cpus
from blixard.hypervisor.libvirt.domain.reattach import reattach_taps
from blixard.hypervisor.libvirt.host import host_cpu
from blixard.hypervisor.libvirt.host.outdated_qemu import survey_qemu
from blixard.hypervisor.libvirt.networks import cluster
from blixard.hypervisor.libvirt.networks.dhcp import set_dns_names
from blixard.hypervisor.libvirt.networks.host import describe_host_networks
from blixard.hypervisor.networks.availability import lost_uplinks, unavailable_networks
from blixard.hypervisor.networks.bridge_links import bridge_links
from blixard.hypervisor.networks.table import NetworkTable
from blixard.hypervisor.networks.taps import detached_taps
from blixard.model.cpu import Topology
from blixard.model.device import HostDevice
from blixard.model.replicated.health import BridgeLink


@dataclass(frozen=True)
class HostCalls:
    """Describes the host, and maintains its networks."""

    client: LibvirtClient
    accelerator: Accelerator
    networks: NetworkTable
    claimed_memory: ClaimedMemory = field(default_factory=ClaimedMemory)

    async def facts(self) -> HostFacts:
        info = await self.client.connection.call("describe the host", observing.host_info)
        describe_cpu = partial(host_cpu.query_offer, accelerator=self.accelerator)
        offer = await self.client.connection.call("describe the host's CPU", describe_cpu)
        describe_networks = partial(
            describe_host_networks, table=self.networks, owner=self.client.owner
        )
        subnet, mtus = await self.client.connection.call("describe the networks", describe_networks)
        claimed_mib = await in_thread(self.claimed_memory.read_mib)
        return HostFacts(
            cpus=info.cpus,
            memory_mib=max(info.memory_mib - claimed_mib, 1),  # 0 would mean "unknown"
            accelerator=self.accelerator,
            hypervisor=f"QEMU {format_version(info.hypervisor_version)}",
            library=f"libvirt {format_version(info.library_version)}",
            offer=offer,
            nat_subnet=subnet,
            mtus=mtus,
        )

    async def host_devices(self) -> tuple[HostDevice, ...]:
        return await in_thread(read_devices)

    async def cpu_topology(self) -> Topology:
        try:
            return await in_thread(read_topology)
        except OSError:  # A CPU has just gone offline, or a container hides the files.
            return ()

    async def pin_cpus(self, uuid: str, placement: CpuPlacement) -> None:
        pin = partial(pin_cpus, uuid=uuid, owner=self.client.owner, placement=placement)
        await self.client.guest_pool.call(f"pin the CPUs of domain {uuid}", pin)

    async def survey_qemu(self) -> QemuSurvey:
        survey = await in_thread(partial(survey_qemu, observing.RUNTIME_DIRECTORY))
        restarts = self.client.connection.reconnections
        claimed_mib = await in_thread(self.claimed_memory.read_mib)
        return survey._replace(installation=survey.installation + restarts + claimed_mib)

    async def sync_networks(self, names: Collection[str]) -> dict[str, str]:
        sync = partial(cluster.sync, names=names, table=self.networks, owner=self.client.owner)
        return await self.client.guest_pool.call("update the cluster networks", sync)

    async def unavailable_networks(self) -> dict[str, str]:
        return await in_thread(partial(unavailable_networks, self.networks))

    async def lost_uplinks(self) -> dict[str, str]:
        return await in_thread(partial(lost_uplinks, self.networks))

    async def bridge_links(self) -> dict[str, BridgeLink]:
        return await in_thread(partial(bridge_links, self.networks))

    async def reattach_taps(self) -> dict[str, str]:
        if not (detached := await in_thread(detached_taps)):
            return {}
        reattach = partial(reattach_taps, detached=detached, owner=self.client.owner)
        return await self.client.guest_pool.call("attach the tap devices", reattach)

    async def set_dns_names(self, names: Mapping[str, str]) -> None:
        check_dns_names(names)
        update = partial(
            set_dns_names, name=self.networks.nat_name, owner=self.client.owner, names=names
        )
        await self.client.connection.call(
            "update the DNS names of the guests on the nat network", update
        )
