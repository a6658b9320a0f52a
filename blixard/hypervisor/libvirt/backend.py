"""Assembles the backend that runs guests with QEMU through libvirt."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Accelerator
from blixard.hypervisor.libvirt.adoption_calls import AdoptionCalls
from blixard.hypervisor.libvirt.checkpoints.calls import CheckpointCalls
from blixard.hypervisor.libvirt.checkpoints.clones import DiskCloner
from blixard.hypervisor.libvirt.checkpoints.jobs import BackupJobs
from blixard.hypervisor.libvirt.checkpoints.rbd_checkpoints import RbdCheckpoints
from blixard.hypervisor.libvirt.checkpoints.rbd_clones import RbdCloner
from blixard.hypervisor.libvirt.checkpoints.sessions import CheckpointExports
from blixard.hypervisor.libvirt.client import LibvirtClient
from blixard.hypervisor.libvirt.connection.main import CALL_TIMEOUT_SECONDS, Connection
from blixard.hypervisor.libvirt.console_calls import ConsoleCalls
from blixard.hypervisor.libvirt.copy_calls import CopyCalls
from blixard.hypervisor.libvirt.disk_calls import DiskCalls
from blixard.hypervisor.libvirt.domain import tpm_state
from blixard.hypervisor.libvirt.domain_calls import DomainCalls
from blixard.hypervisor.libvirt.guest.agents import LibvirtAgents
from blixard.hypervisor.libvirt.host_calls import HostCalls
from blixard.hypervisor.libvirt.live_copy_calls import LiveCopyCalls
from blixard.hypervisor.libvirt.migration.changes import ChangesCalls
from blixard.hypervisor.libvirt.migration.incoming import IncomingMigrations
from blixard.hypervisor.libvirt.migration.listeners import MigrationListeners
from blixard.hypervisor.libvirt.migration.outgoing import OutgoingMigrations
from blixard.hypervisor.libvirt.monitor import DomainMonitor
from blixard.hypervisor.libvirt.pool_calls import PoolCalls
from blixard.hypervisor.libvirt.power_calls import PowerCalls
from blixard.hypervisor.libvirt.snapshots.calls import SnapshotCalls
from blixard.hypervisor.libvirt.streaming_calls import StreamingCalls
from blixard.hypervisor.networks.table import BUILT_IN_ONLY, ClusterNetworkSource, NetworkTable
from blixard.hypervisor.security_groups.nftables import NftablesEnforcer

SYSTEM_URI = "qemu:///system"
SYSTEM_DIRECTORY = Path("/var/lib/libvirt")


class LibvirtBackend:
    """Manages Blixard's domains on one libvirtd.

    This class only builds the parts, connects them, and opens and closes them. Each method of
    :class:`blixard.hypervisor.contract.backend.Backend` is a bound method of one part.

    :param accelerator: the accelerator for guests; see
        :func:`blixard.hypervisor.libvirt.host.accelerator.probe`.
    :param owner: written into each definition. The backend manages only domains with this owner, so
        several backends can share one libvirtd. Must not change while the domains exist. At most
        128 letters, digits, dots, underscores or hyphens.
    :param call_timeout_seconds: the timeout for calls to libvirtd.
    :param networks: the networks that guests can use.
    :param clock_trusted: returns whether guest clocks may be set from this host's clock.
    :param directory: libvirtd's ``/var/lib/libvirt``, as this process sees it.
    :param scratch_directory: where blocks are kept that guests overwrite while a checkpoint is
        read; None for libvirt's directory of each guest.
    """

    def __init__(
        self,
        accelerator: Accelerator,
        *,
        owner: str = "",
        uri: str = SYSTEM_URI,
        call_timeout_seconds: float = CALL_TIMEOUT_SECONDS,
        networks: NetworkTable = BUILT_IN_ONLY,
        clock_trusted: Callable[[], bool] = lambda: True,
        directory: Path = SYSTEM_DIRECTORY,
        scratch_directory: Path | None = None,
    ) -> None:
        cluster_networks = ClusterNetworkSource()
        self.use_cluster_networks = cluster_networks.use
        self.security_groups = NftablesEnforcer(networks.nat_name)
        networks = replace(networks, cluster=cluster_networks, security_groups=self.security_groups)
        connection = Connection(
            uri,
            on_change=self._on_change,
            on_connect=self._on_connect,
            on_agent=self._on_agent,
            on_run=self._on_run,
            call_timeout_seconds=call_timeout_seconds,
        )
        self._client = client = LibvirtClient(
            connection,
            uri=uri,
            owner=owner,
            timeout_seconds=call_timeout_seconds,
            directory=directory,
        )
        self.drivers = client.storage
        self.storage = client.storage.driver
        self.use_rbd_pools = client.storage.rbd.use_pools
        self._agents = LibvirtAgents(
            uri, owner, timeout_seconds=call_timeout_seconds, check=client.fenced.check
        )
        self._monitor = DomainMonitor(client, self._agents, accelerator, networks, clock_trusted)
        self._listeners = MigrationListeners()
        self.jobs = BackupJobs(connection, client.guest_pool, client.serial, owner, directory)
        self.reader_lock = self.jobs.reader_lock
        shared = (self.jobs, client.guest_pool, client.serial, owner)
        exports = CheckpointExports(
            *shared,
            lambda uuid: tpm_state.state_path(uuid, client.tpm_state_directory),
            RbdCheckpoints(client.storage.rbd),
            scratch_directory,
        )
        domain = DomainCalls(
            client, self._monitor, self.jobs, exports, self._listeners, accelerator, networks
        )

        self._bind_domains(domain, PowerCalls(client, self._monitor, exports, networks))
        self._bind_host(HostCalls(client, accelerator, networks), AdoptionCalls(client))
        self._bind_guest_access(ConsoleCalls(client), self._agents)
        self._bind_disks(
            DiskCalls(client, exports),
            CopyCalls(client, DiskCloner(*shared), RbdCloner(client, exports), networks),
        )
        self._bind_snapshots(SnapshotCalls(client, self.jobs, exports, networks))
        self._bind_checkpoints(CheckpointCalls(exports, client.storage))
        self._bind_streaming(StreamingCalls(client, self.jobs))
        self._bind_live_copy(LiveCopyCalls(client))
        self._bind_pools(PoolCalls(client, exports))
        self._bind_changes(ChangesCalls(client, exports, directory))
        self._bind_migration(
            OutgoingMigrations(client, exports),
            IncomingMigrations(
                client, self._monitor, self._listeners, domain.define_unlocked, networks
            ),
        )

    @property
    def name(self) -> str:
        return "libvirt"

    async def open(self) -> None:
        self._monitor.open_events()
        await self._client.open()
        try:
            await self._monitor.start()
            self.jobs.open()
        except BaseException:
            await self._disconnect()
            raise

    async def close(self) -> None:
        await self._listeners.close_all()
        await self._disconnect()
        self._monitor.close_events()

    def set_fenced(self, uuids: frozenset[str]) -> None:
        for uuid in self._client.fenced.replace(uuids):
            self._monitor.on_unfenced(uuid)

    async def _disconnect(self) -> None:
        await self._monitor.stop()
        await self.jobs.close()
        await self._client.close()

    def _on_change(self, uuid: str) -> None:
        self._monitor.on_change(uuid)

    def _on_connect(self) -> None:
        self._monitor.on_connect()
        self.jobs.schedule_cleanup()

    def _on_agent(self, uuid: str) -> None:
        self._monitor.on_agent(uuid)

    def _on_run(self, uuid: str, restored: bool) -> None:
        self._monitor.on_run(uuid, restored)
        self._listeners.on_run(uuid)

    def _bind_domains(self, domain: DomainCalls, power: PowerCalls) -> None:
        self.observe = self._monitor.observe
        self.observe_all = self._monitor.observe_all
        self.events = self._monitor.events
        self.read_usage_counters = self._monitor.processes.read_usage_counters
        self.define = domain.define
        self.update = domain.update
        self.rename = domain.rename
        self.undefine = domain.undefine
        self.undefine_keeping_files = domain.undefine_keeping_files
        self.start = power.start
        self.shutdown = power.shutdown
        self.destroy = power.destroy
        self.pause = power.pause
        self.resume = power.resume
        self.reset = power.reset

    def _bind_host(self, host: HostCalls, adoption: AdoptionCalls) -> None:
        self.facts = host.facts
        self.host_devices = host.host_devices
        self.cpu_topology = host.cpu_topology
        self.pin_cpus = host.pin_cpus
        self.survey_qemu = host.survey_qemu
        self.set_dns_names = host.set_dns_names
        self.sync_networks = host.sync_networks
        self.unavailable_networks = host.unavailable_networks
        self.lost_uplinks = host.lost_uplinks
        self.bridge_links = host.bridge_links
        self.reattach_taps = host.reattach_taps
        self.list_foreign = adoption.list_foreign
        self.describe_foreign = adoption.describe_foreign
        self.read_tpm_state = adoption.read_tpm_state
        self.has_tpm_state = adoption.has_tpm_state
        self.write_tpm_state = adoption.write_tpm_state
        self.export_foreign = adoption.export_foreign

    def _bind_guest_access(self, consoles: ConsoleCalls, agents: LibvirtAgents) -> None:
        self.console = consoles.console
        self.display = consoles.display
        self.run_in_guest = agents.run
        self.write_to_guest = agents.write
        self.read_from_guest = agents.read
        self.write_directory = agents.write_directory
        self.read_directory = agents.read_directory
        self.read_ssh_keys = agents.read_ssh_keys
        self.change_ssh_keys = agents.change_ssh_keys
        self.set_password = agents.set_password

    def _bind_disks(self, disks: DiskCalls, copies: CopyCalls) -> None:
        self.grow_disk = disks.grow_disk
        self.create_volume = disks.create_volume
        self.volume_bytes = disks.volume_bytes
        self.grow_volume = disks.grow_volume
        self.remove_volume = disks.remove_volume
        self.copy_disk = copies.copy_disk
        self.clone_disks = copies.clone_disks
        self.export_disk = copies.export_disk

    def _bind_snapshots(self, snapshots: SnapshotCalls) -> None:
        self.snapshots = snapshots.snapshots
        self.snapshot_create = snapshots.snapshot_create
        self.snapshot_delete = snapshots.snapshot_delete
        self.snapshot_revert = snapshots.snapshot_revert
        self.relocate_snapshots = snapshots.relocate_snapshots
        self.record_revert = snapshots.record_revert

    def _bind_checkpoints(self, checkpoints: CheckpointCalls) -> None:
        self.checkpoint = checkpoints.checkpoint
        self.find_unchanged = checkpoints.find_unchanged
        self.chains = checkpoints.chains
        self.begin_chain = checkpoints.begin_chain
        self.clear_history = checkpoints.clear_history
        self.delete_chain = checkpoints.delete_chain
        self.create_volume_from_image = checkpoints.create_volume_from_image
        self.write_disk = checkpoints.write_disk
        self.read_disk = checkpoints.read_disk
        self.check_disk = checkpoints.check_disk

    def _bind_live_copy(self, live_copy: LiveCopyCalls) -> None:
        self.create_live_overlay = live_copy.create_live_overlay
        self.listen_for_disk = live_copy.listen_for_disk
        self.merge_live_disks = live_copy.merge_live_disks

    def _bind_streaming(self, streaming: StreamingCalls) -> None:
        self.listen_for_image = streaming.listen_for_image
        self.end_streaming = streaming.end_streaming

    def _bind_pools(self, pools: PoolCalls) -> None:
        self.move_disk = pools.move_disk
        self.finish_disk_move = pools.finish_disk_move

    def _bind_changes(self, changes: ChangesCalls) -> None:
        self.inspect_changes = changes.inspect_changes
        self.split_changes = changes.split_changes
        self.merge_changes = changes.merge_changes
        self.create_rollback_point = changes.create_rollback_point
        self.roll_back = changes.roll_back
        self.delete_rollback_point = changes.delete_rollback_point
        self.use_replica = changes.use_replica
        self.keep_replica = changes.keep_replica

    def _bind_migration(self, outgoing: OutgoingMigrations, incoming: IncomingMigrations) -> None:
        self.send = outgoing.send
        self.set_migration_limits = outgoing.set_migration_limits
        self.abort_migration = outgoing.abort_migration
        self.reclaim_guest = outgoing.reclaim_guest
        self.live_migration_blocker = outgoing.live_migration_blocker
        self.guest_vhost_features = outgoing.guest_vhost_features
        self.guest_qemu_version = outgoing.guest_qemu_version
        self.receive = incoming.receive
        self.has_arrived = incoming.has_arrived
        self.restore_snapshots = incoming.restore_snapshots
        self.export_snapshots = outgoing.export_snapshots
        self.import_snapshots = incoming.import_snapshots
