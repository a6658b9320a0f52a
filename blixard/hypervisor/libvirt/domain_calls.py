"""Implements the libvirt backend's calls that define, change and remove domains."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Accelerator, Domain
from blixard.hypervisor.host import image_socket
from blixard.hypervisor.host.check import check_directory, check_domain, check_name, check_uuid
from blixard.hypervisor.host.domain_dir import prepare_storage, remove_storage
from blixard.hypervisor.host.layout import VmFiles
from blixard.hypervisor.libvirt.checkpoints.jobs import BackupJobs
from blixard.hypervisor.libvirt.checkpoints.sessions import CheckpointExports
from blixard.hypervisor.libvirt.client import LibvirtClient
from blixard.hypervisor.libvirt.domain import lifecycle as domains
from blixard.hypervisor.libvirt.domain import lookup, names, tpm_state
from blixard.hypervisor.libvirt.domain.cpu_share import is_cgroup_v1
from blixard.hypervisor.libvirt.domain.disk_tuning import with_cache_modes
from blixard.hypervisor.libvirt.domain.hotplug import update
from blixard.hypervisor.libvirt.domain.live_merge import with_live_overlays
from blixard.hypervisor.libvirt.migration import snapshots
from blixard.hypervisor.libvirt.migration.listeners import MigrationListeners
from blixard.hypervisor.libvirt.monitor import DomainMonitor
from blixard.hypervisor.libvirt.xml.domain import CacheMode, domain_xml
from blixard.hypervisor.libvirt.xml.isolated_nics import OVERRIDE_LIBVIRT_VERSION
from blixard.hypervisor.libvirt.xml.rbd import with_connections
from blixard.hypervisor.networks.table import NetworkTable


@dataclass(frozen=True)
class DomainCalls:
    """Writes domain definitions, and creates and removes the storage that belongs to them."""

    client: LibvirtClient
    monitor: DomainMonitor
    jobs: BackupJobs
    exports: CheckpointExports
    listeners: MigrationListeners
    accelerator: Accelerator
    networks: NetworkTable

    async def define(self, domain: Domain) -> None:
        check_domain(domain, self.networks.names)
        await self.client.serial.run(domain.uuid, self.define_unlocked(domain))

    async def define_unlocked(self, domain: Domain, source_xml: str = "") -> None:
        """Define a domain without taking the per-domain lock (`client.serial`).

        :param source_xml: the domain's definition on the source of an offline migration.
        """
        name = await self.client.guest_pool.call(
            "check for domain name conflicts",
            partial(lookup.check_identity, domain=domain, owner=self.client.owner),
        )
        domain = replace(domain, name=name)
        is_isolated = any(nic.isolated_mac for nic in domain.nics)
        if is_isolated and await self.client.libvirt_version() < OVERRIDE_LIBVIRT_VERSION:
            domain = replace(domain, links_down=True)
        files = VmFiles(Path(domain.directory))
        source_xml = source_xml or await asyncio.to_thread(snapshots.noted_definition, files)
        await self.exports.before_volume_change(domain, running=False)
        async with prepare_storage(domain, self.client.storage.create_root_disk):
            await asyncio.to_thread(tpm_state.prepare, domain, self.client.tpm_state_directory)
            xml = domain_xml(
                domain,
                self.accelerator,
                CacheMode.NONE,
                self.client.owner,
                self.networks,
                is_cgroup_v1=is_cgroup_v1(),
            )
            xml = await asyncio.to_thread(with_cache_modes, xml, domain)
            xml = await asyncio.to_thread(with_live_overlays, xml, domain)
            define = partial(
                domains.define,
                domain=domain,
                xml=with_connections(xml, self.client.storage.rbd.connection),
                owner=self.client.owner,
                network=self.networks.nat_name,
                source_xml=source_xml,
            )
            await self.client.guest_pool.call(f"define domain {domain.uuid}", define)
        self.monitor.add(domain.uuid)
        self.monitor.watch_addresses(domain)

    async def update(self, domain: Domain) -> None:
        check_domain(domain, self.networks.names)
        self.monitor.watch_addresses(domain)
        call = partial(
            update,
            domain=domain,
            owner=self.client.owner,
            networks=self.networks,
            find_connection=self.client.storage.rbd.connection,
        )

        async def update_locked() -> None:
            await self.exports.before_volume_change(domain, running=True)
            await self.client.guest_pool.call(f"update domain {domain.uuid}", call)

        await self.client.serial.run(domain.uuid, update_locked())
        self.monitor.expect_address_change(domain.uuid)

    async def rename(self, uuid: str, name: str) -> None:
        call = partial(names.rename, name=check_name(name))
        await self.client.call_serialized(
            self.client.guest_pool, f"rename domain {uuid}", uuid, call
        )

    async def undefine(self, uuid: str, directory: str) -> None:
        check_uuid(uuid)
        check_directory(directory)
        await self.client.serial.run(uuid, self._undefine(uuid, directory))

    async def undefine_keeping_files(self, uuid: str, directory: str) -> None:
        check_uuid(uuid)
        check_directory(directory)
        await self.client.serial.run(uuid, self._undefine(uuid, directory, keep_files=True))

    async def _undefine(self, uuid: str, directory: str, *, keep_files: bool = False) -> None:
        if keep_files:
            save = partial(snapshots.save_metadata, uuid=uuid, owner=self.client.owner)
            await self.client.guest_pool.call(f"save the metadata of domain {uuid}", save)
        await self.listeners.close(uuid)
        await self.exports.release_files(uuid, "the domain is being removed")
        await self.client.stop_pool.call(
            f"undefine domain {uuid}",
            partial(
                domains.undefine,
                uuid=uuid,
                directory=directory,
                owner=self.client.owner,
                network=self.networks.nat_name,
                macs=self.monitor.macs(uuid),
                keep_files=keep_files,
            ),
        )
        await self.jobs.reader_lock.end(uuid, "the domain is being removed")
        await asyncio.to_thread(image_socket.remove, uuid)
        if not keep_files:
            await remove_storage(directory)
            await asyncio.to_thread(tpm_state.remove, uuid, self.client.tpm_state_directory)
        self.monitor.remove(uuid)
