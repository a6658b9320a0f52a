"""Implements the target's side of a live or offline migration for the libvirt backend."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from blixard.hypervisor.contract.backend import Domain, Overlay
from blixard.hypervisor.contract.migration import MigrationSockets, TargetLayout
from blixard.hypervisor.disks.offline_stream import TransferManifest
from blixard.hypervisor.disks.overlay import check_base, check_existing, read_header
from blixard.hypervisor.disks.qemu_img import rebase_qcow2
from blixard.hypervisor.disks.volume_files import create_volume
from blixard.hypervisor.host import migration_sockets
from blixard.hypervisor.host.check import check_domain, check_path, check_uuid
from blixard.hypervisor.host.domain_dir import incoming_domain, prepare_storage, remove_storage
from blixard.hypervisor.host.files import file_errors, make_directory
from blixard.hypervisor.host.layout import VmFiles, is_in_pool, is_shared
from blixard.hypervisor.host.rbd_names import is_rbd
from blixard.hypervisor.libvirt.client import LibvirtClient
from blixard.hypervisor.libvirt.domain import lifecycle as domains
from blixard.hypervisor.libvirt.domain import rbd_disks, shared_disks, tpm_state
from blixard.hypervisor.libvirt.domain.disk_tuning import buffered_disks
from blixard.hypervisor.libvirt.domain.managed_save import save_path
from blixard.hypervisor.libvirt.migration import console_history, offline_files, snapshots
from blixard.hypervisor.libvirt.migration import live as migration
from blixard.hypervisor.libvirt.migration.changes import apply_received_changes
from blixard.hypervisor.libvirt.migration.listeners import MigrationListeners
from blixard.hypervisor.libvirt.migration.offline_transfer import OfflineReceiver
from blixard.hypervisor.libvirt.monitor import DomainMonitor
from blixard.hypervisor.libvirt.networks.host import prepare
from blixard.hypervisor.libvirt.xml.nics import dhcp_reservations, resolve_nic
from blixard.hypervisor.networks.table import NetworkTable
from blixard.model.errors import BlixardError, Code


@dataclass(frozen=True)
class IncomingMigrations:
    """Prepares this host for a domain, and receives the files that libvirt does not migrate.

    :param define: defines a domain on this host without taking the domain's lock. The second
        argument is the domain's XML on the source.
    """

    client: LibvirtClient
    monitor: DomainMonitor
    listeners: MigrationListeners
    define: Callable[[Domain, str], Awaitable[None]]
    networks: NetworkTable

    async def receive(
        self,
        domain: Domain,
        volume_bytes: Mapping[str, int],
        sockets: MigrationSockets,
        *,
        live: bool = True,
    ) -> TargetLayout:
        check_domain(domain, self.networks.names)
        work = self._receive(domain, volume_bytes, sockets, live=live)
        return await self.client.serial.run(domain.uuid, work)

    async def has_arrived(self, uuid: str, *, persist: bool = True) -> bool:
        check_uuid(uuid)
        query = partial(migration.has_arrived, uuid=uuid, owner=self.client.owner, persist=persist)
        if (receiver := self.listeners.offline.get(uuid)) is not None and not receiver.is_complete:
            return False
        return await self.client.guest_pool.call(f"look up domain {uuid}", query)

    async def restore_snapshots(self, uuid: str, directory: str) -> None:
        files = VmFiles(Path(check_path("directory", directory)))
        restore = partial(snapshots.restore, files=files)
        await self.client.call_serialized(
            self.client.guest_pool, f"restore the snapshots of domain {uuid}", uuid, restore
        )

    async def import_snapshots(self, domain: Domain, metadata: bytes) -> None:
        check_domain(domain, self.networks.names)
        layout = await self._layout(domain, live=False)
        relocated = offline_files.relocate_metadata(offline_files.decode_metadata(metadata), layout)
        await asyncio.to_thread(snapshots.write_note, VmFiles(Path(domain.directory)), relocated)

    async def _layout(self, domain: Domain, *, live: bool) -> TargetLayout:
        nics = {nic.mac: resolve_nic(nic, self.networks) for nic in domain.nics}
        await asyncio.to_thread(_make_disk_directories, domain)
        buffered = await asyncio.to_thread(buffered_disks, domain)
        return TargetLayout(
            name=domain.name,
            directory=domain.directory,
            root_path=domain.overlay.path if is_in_pool(domain.overlay.path) else "",
            base_path=domain.overlay.base_path,
            base_format=domain.overlay.base_format,
            cdrom_path="" if domain.cdrom is None else domain.cdrom.path,
            drivers_path="" if domain.drivers is None else domain.drivers.path,
            volumes={disk.name: disk.path for disk in domain.disks},
            cards={mac: (definition.kind, definition.source) for mac, definition in nics.items()},
            owner=self.client.owner,
            buffered_disks=buffered,
            cpu_placement=domain.cpu_placement,
            live=live,
        )

    async def _receive(
        self,
        domain: Domain,
        volume_bytes: Mapping[str, int],
        sockets: MigrationSockets,
        *,
        live: bool,
    ) -> TargetLayout:
        await self.listeners.close(domain.uuid)
        check_not_running = partial(
            migration.check_not_running, uuid=domain.uuid, owner=self.client.owner
        )
        await self.client.connection.call(f"look up domain {domain.uuid}", check_not_running)
        remove = partial(
            domains.undefine,
            uuid=domain.uuid,
            directory=domain.directory,
            owner=self.client.owner,
            network=self.networks.nat_name,
        )
        await self.client.stop_pool.call(f"remove the leftovers of domain {domain.uuid}", remove)
        await remove_storage(domain.directory)
        domain = await asyncio.to_thread(incoming_domain, domain)
        await asyncio.to_thread(tpm_state.remove, domain.uuid, self.client.tpm_state_directory)
        await asyncio.to_thread(tpm_state.prepare, domain, self.client.tpm_state_directory)
        nics = {nic.mac: resolve_nic(nic, self.networks) for nic in domain.nics}
        prepare_networks = partial(
            prepare,
            nics=nics.values(),
            table=self.networks,
            owner=self.client.owner,
            addresses=dhcp_reservations(domain.nics),
        )
        await self.client.guest_pool.call("prepare the networks", prepare_networks)
        self.monitor.set_macs(domain.uuid, nics)
        layout = await self._layout(domain, live=live)
        if live and any(map(is_shared, domain.disk_paths)):
            check_owner = partial(shared_disks.check_owner, paths=domain.disk_paths)
            await self.client.guest_pool.call("examine the shared disks", check_owner)
            define_secrets = partial(
                rbd_disks.define_secrets,
                paths=domain.disk_paths,
                find_connection=self.client.storage.rbd.connection,
            )
            await self.client.guest_pool.call("define the secrets of RBD pools", define_secrets)
        await self._create_socket_directory(domain.uuid, sockets)
        self.monitor.add(domain.uuid)
        if live:
            self.monitor.expect_clock_lag(domain.uuid)  # the guest's clock will lag by the downtime
            await self._create_empty_disks(domain, volume_bytes)
            self._listen_for_live_files(domain, sockets)
        else:
            await self._listen_for_files(domain, layout, sockets)
        return layout

    async def _create_empty_disks(self, domain: Domain, volume_bytes: Mapping[str, int]) -> None:
        """Create empty disks for the migration to fill."""
        async with prepare_storage(domain, self.client.storage.create_root_disk):
            for disk in domain.disks:
                if not is_shared(disk.path):
                    await create_volume(Path(disk.path), volume_bytes[disk.name])

    async def _create_socket_directory(self, uuid: str, sockets: MigrationSockets) -> None:
        self.listeners.sockets[uuid] = sockets
        uid, gid = await self.client.connection.call(
            "report the user that runs guests", shared_disks.process_owner
        )
        await asyncio.to_thread(migration_sockets.make_directory, sockets, uid=uid, gid=gid)

    async def _listen_for_files(
        self, domain: Domain, layout: TargetLayout, sockets: MigrationSockets
    ) -> None:
        """Prepare the directories and start listening for the domain's files."""
        # A shared root disk exists already, and its driver knows whether it needs the base image.
        is_kept, driver_check = domain.overlay.must_exist, self.client.storage.create_root_disk
        async with prepare_storage(domain, driver_check if is_kept else _check_base_only):
            for disk in domain.disks:
                if not is_rbd(disk.path):
                    await asyncio.to_thread(make_directory, Path(disk.path).parent)
            path_for = partial(offline_files.target_path, domain=domain)
            accept = partial(self._accept_domain, domain, layout)
            self.listeners.offline[domain.uuid] = OfflineReceiver(
                sockets.files,
                path_for,
                accept,
                on_connect=partial(migration_sockets.remove, sockets),
            )

    def _listen_for_live_files(self, domain: Domain, sockets: MigrationSockets) -> None:
        """Listen for what libvirt omits: read-only volumes, snapshots and the console log."""
        log, socket_path = Path(domain.console_log), Path(sockets.files)

        def path_for(name: str) -> Path:
            if offline_files.is_domain_file(name):
                return offline_files.target_path(name, domain)
            return console_history.target_path(name, log)

        async def on_received(manifest: TransferManifest) -> None:
            if manifest.notes:
                await _rebase_root_disk(domain.overlay)
                await snapshots.accept(domain, offline_files.decode_metadata(manifest.notes))
            with file_errors("merging the console logs"):
                await asyncio.to_thread(console_history.compact, log)

        def expects_more(manifest: TransferManifest) -> bool:
            names = (file.name for file in manifest.files)
            return bool(manifest.notes) or any(map(offline_files.is_domain_file, names))

        remove_socket = partial(socket_path.unlink, missing_ok=True)
        self.listeners.live[domain.uuid] = OfflineReceiver(
            sockets.files,
            path_for,
            on_received,
            on_connect=remove_socket,
            expects_more=expects_more,
        )

    async def _accept_domain(
        self, domain: Domain, layout: TargetLayout, manifest: TransferManifest
    ) -> None:
        """Define the domain for the received files.

        If a step fails, the domain is undefined again.
        """
        metadata = offline_files.decode_metadata(manifest.notes)
        await apply_received_changes(domain)
        await _rebase_root_disk(domain.overlay)
        try:
            await self._restore_snapshots_and_memory(domain, layout, metadata)
        except BlixardError:
            undefine = partial(
                offline_files.undefine_keeping_files, uuid=domain.uuid, owner=self.client.owner
            )
            with suppress(BlixardError):  # the domain may not be defined yet
                await self.client.guest_pool.call(f"undefine domain {domain.uuid}", undefine)
            raise

    async def _restore_snapshots_and_memory(
        self, domain: Domain, layout: TargetLayout, metadata: offline_files.DomainMetadata
    ) -> None:
        uuid = domain.uuid
        await self.define(domain, metadata.definition)
        define_snapshots = partial(
            offline_files.define_snapshots, uuid=uuid, owner=self.client.owner, metadata=metadata
        )
        await self.client.guest_pool.call(
            f"define the snapshots of domain {uuid}", define_snapshots
        )
        memory = offline_files.target_path(offline_files.MEMORY_FILE, domain)
        if await asyncio.to_thread(memory.exists):
            await asyncio.to_thread(
                shutil.move, memory, save_path(domain.name, self.client.save_directory)
            )
            relocate = partial(offline_files.relocate_saved_memory, name=domain.name, layout=layout)
            await self.client.guest_pool.call(
                f"update the saved memory of domain {uuid} for this host", relocate
            )


async def _check_base_only(overlay: Overlay) -> bool:
    """Check the base image, but create no overlay, because the source sends the root disk."""
    await asyncio.to_thread(check_base, overlay)
    return False


async def _rebase_root_disk(overlay: Overlay) -> None:
    """Point the root disk's backing file at this host's base image, and validate the disk."""
    if is_rbd(overlay.path):
        return
    path = Path(overlay.path)
    header = await asyncio.to_thread(read_header, path)
    if header is None:
        raise BlixardError(Code.INVALID_ARGUMENT, "the migration did not include a root disk")
    is_rebased = (header.backing_path, header.backing_format) == (
        overlay.base_path,
        overlay.base_format,
    )
    if not (is_rebased or is_shared(path)):
        await rebase_qcow2(path, overlay.base_path, overlay.base_format)
        header = await asyncio.to_thread(read_header, path)
        assert header is not None, "the disk existed before the rebase"
    check_existing(overlay, header)


def _make_disk_directories(domain: Domain) -> None:
    directories = {Path(disk.path).parent for disk in domain.disks if not is_shared(disk.path)}
    if not is_shared(domain.overlay.path):
        directories.add(Path(domain.overlay.path).parent.parent)
    for directory in directories:
        make_directory(directory)
