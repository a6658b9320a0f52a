"""Runs the control loops for a node's VMs and volumes once the hypervisor is available."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

from msgspec import UNSET

from blixard.daemon.host import facts as host
from blixard.daemon.node import Node
from blixard.daemon.peers.ports import PeerPorts
from blixard.hypervisor.contract.backend import Backend
from blixard.hypervisor.host.layout import Layout
from blixard.hypervisor.host.permit_files import PermitFiles
from blixard.hypervisor.networks.forwarding import PortForwarder
from blixard.images.store import ImageStore
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.secret import user_data_of
from blixard.reconcile.deletion.gate import DeletionGate
from blixard.reconcile.descriptions.loop import DescriptionLoop
from blixard.reconcile.descriptions.writer import Descriptions
from blixard.reconcile.fencing import Fencing
from blixard.reconcile.host.autostart_loop import AutostartLoop
from blixard.reconcile.host.cluster_start_order import ClusterStartOrder
from blixard.reconcile.host.cpu_loop import CpuLoop
from blixard.reconcile.host.crash_restart_loop import CrashRestartLoop
from blixard.reconcile.host.device_loop import DeviceLoop
from blixard.reconcile.host.disk_space_loop import DiskSpaceLoop, DiskSpacePorts
from blixard.reconcile.host.full_disk_loop import FullDiskLoop
from blixard.reconcile.host.nat_loop import NatLoop
from blixard.reconcile.host.network_loop import NetworkLoop
from blixard.reconcile.host.pool_loop import PoolLoop
from blixard.reconcile.host.power_progress import ProgressExchange
from blixard.reconcile.host.security_group_loop import SecurityGroupLoop
from blixard.reconcile.host.start_without_quorum import NoQuorumStarter
from blixard.reconcile.host.stray_loop import StrayLoop
from blixard.reconcile.images.replicas import ImageReplicas
from blixard.reconcile.images.streams import ImageStreams, StreamPorts
from blixard.reconcile.live_copy.session import LiveCopySessions
from blixard.reconcile.live_copy.source import SourceFactory
from blixard.reconcile.migration.loop import MigrationLoop
from blixard.reconcile.migration.ports import MigrationPorts
from blixard.reconcile.pools.access import PoolAccess
from blixard.reconcile.pools.space_meter import SpaceMeter
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.recovery.catch_up_loop import CatchUpLoop
from blixard.reconcile.replication.old_disk_loop import OldDiskLoop
from blixard.reconcile.replication.ports import ReplicationPorts
from blixard.reconcile.replication.source_loop import ReplicationSourceLoop
from blixard.reconcile.replication.target_loop import ReplicationTargetLoop
from blixard.reconcile.vm.logins import LoginLoop
from blixard.reconcile.vm.loop import ReconcileLoop
from blixard.reconcile.vm.retention_loop import RetentionLoop
from blixard.reconcile.volume_files import VolumeFiles
from blixard.reconcile.volumes.loop import VolumeLoop
from blixard.reconcile.volumes.moves import VolumeMoves
from blixard.replication.promotion import PromotionPolicy
from blixard.replication.store import ReplicaStore
from blixard.security.secretbox import SecretBox
from blixard.services.base.ports import GuestPorts


class VmLoops:
    """The node's VM and volume loops. After `start`, VMs are reconciled once there is quorum.

    :param backend: an open backend.
    """

    def __init__(
        self,
        node: Node,
        backend: Backend,
        peers: PeerPorts,
        *,
        images: ImageStore,
        gate: DeletionGate,
        image_replicas: ImageReplicas,
        secrets: SecretBox,
        fencing: Fencing,
        power_progress: ProgressExchange,
        open_live_source: SourceFactory,
    ) -> None:
        settings, data_dir, on_failure = node.settings, node.data_dir, node.on_failure
        layout, limits = Layout(data_dir), settings.migration
        self._permits = _permit_files(node)
        self._streams = ImageStreams(
            StreamPorts(
                node=settings.node.name,
                state=lambda: node.state,
                propose=node.propose,
                backend=backend,
                images=image_replicas,
                on_failure=on_failure,
                on_resume=node.metrics.node.streaming_resumes.inc,
            )
        )
        pools = PoolAccess(
            settings.node.name,
            layout,
            lambda: node.state,
            node.consensus.read_index,
            backend.drivers,
            secrets,
        )
        backend.use_rbd_pools(pools.find_connection)
        promotion_policy = PromotionPolicy(
            always_verify=settings.vm.verify_before_failover,
            scrub_interval_seconds=settings.images.scrub_interval_hours * 3600,
        )
        self._live_copies = LiveCopySessions(
            lambda: ports, open_live_source, self._wake_vm, on_failure
        )
        self.ports = ports = ReconcilePorts(
            node=settings.node.name,
            state=lambda: node.state,
            watch=node.consensus.watch,
            read_index=node.consensus.read_index,
            propose=node.propose,
            now_ms=node.clocks.now_ms,
            files=layout.vm,
            images=image_replicas,
            streams=self._streams,
            user_data=partial(_user_data, secrets),
            backend=backend,
            volumes=VolumeFiles(backend, pools, gate),
            pools=pools,
            descriptions=Descriptions(
                settings.node.name, lambda: node.state, node.log_position, pools, secrets
            ),
            permits=self._permits,
            replicas=ReplicaStore(
                layout, backend, images.path, promotion_policy, pools.find_layout
            ),
            gate=gate,
            stop_timeout_seconds=settings.vm.stop_timeout_seconds,
            bulk=node.bulk,
            fencing=fencing,
            live_copies=self._live_copies,
        )
        fencing.watch_work(lambda uuid: ports.vm_locks.lock(uuid).locked())
        volume_moves = VolumeMoves(
            ports,
            peers.replication_transport,
            mib_per_second=limits.max_mib_per_second,
            on_failure=on_failure,
        )
        replication_ports = ReplicationPorts(
            vms=ports,
            transport=volume_moves,
            now_ms=node.clocks.now_ms,
            on_sent=node.metrics.replication.count_attempt,
            scrub_interval_seconds=settings.images.scrub_interval_hours * 3600,
            scrub_bytes_per_second=settings.images.scrub_rate_mib << 20,
            on_scrubbed=node.metrics.replication.scrubbed_bytes.inc,
            on_damage=node.metrics.replication.damage_found.inc,
        )
        self._descriptions = DescriptionLoop(
            ports.node, ports.state, ports.watch, ports.descriptions, on_failure=on_failure
        )
        self._volumes = VolumeLoop(ports, volume_moves, on_failure=on_failure)
        self._vms = ReconcileLoop(ports, on_failure=on_failure)
        self._migrations = MigrationLoop(
            MigrationPorts(
                vms=ports,
                migration_backend=ports.backend,
                call_peer=peers.call_peer,
                tunnels=peers.tunnels,
                native_tls=peers.native_tls,
                on_attempt=node.metrics.migrations.count_attempt,
                now_ms=node.clocks.now_ms,
                permits=ports.permits,
                concurrency=limits.at_once,
                cluster_concurrency=limits.cluster_at_once,
                mib_per_second=limits.max_mib_per_second,
                compression=limits.compression,
            ),
            on_failure=on_failure,
        )
        self._strays = StrayLoop(ports, on_failure=on_failure)
        self._vms.on_change = self._on_domain_event
        self._streams.wake_vm = partial(self._vms.wake, urgent=True)
        self._replication_source = ReplicationSourceLoop(replication_ports, on_failure=on_failure)
        self._replication_target = ReplicationTargetLoop(replication_ports, on_failure=on_failure)
        self._autostart = AutostartLoop(
            ports,
            boot_id=host.boot_id(),
            record_path=data_dir / "boot.json",
            cluster_order=ClusterStartOrder(
                ports, power_progress, settings.vm.start_order_wait_seconds
            ),
            start_reconciling=self._start_reconciling,
            wake_vm=self._vms.wake,
            on_failure=on_failure,
        )
        self._nat = NatLoop(
            ports,
            PortForwarder(settings.vm.nat_network),
            beyond_loopback=settings.vm.forward_beyond_loopback,
            wake_vm=self._vms.wake,
            on_failure=on_failure,
        )
        self._networks = NetworkLoop(
            ports, on_round=node.metrics.node.failed_networks.set, on_failure=on_failure
        )
        self._security_groups = SecurityGroupLoop(
            ports,
            export_path=Path(settings.node.run_dir) / "security-groups.nft",
            wake_vm=self._vms.wake,
            on_filtered=node.metrics.node.filtered_interfaces.set,
            on_outdated=node.metrics.node.security_groups_outdated.set,
            on_failure=on_failure,
        )
        self._crash_restarts = CrashRestartLoop(
            ports, on_restart=node.metrics.node.crash_restarts.inc, on_failure=on_failure
        )
        self._logins = LoginLoop(ports, on_failure=on_failure)
        self._devices = DeviceLoop(ports, on_failure=on_failure)
        self._cpus = CpuLoop(ports, on_failure=on_failure)
        self._full_disks = FullDiskLoop(ports, on_failure=on_failure)
        self.disk_errors = self._full_disks.disk_errors
        self._pools = PoolLoop(
            ports,
            # The disks of the fake backend never open their base images.
            images="" if backend.name == "fake" else str(images.root),
            metrics=node.metrics.pools,
            wake_vm=partial(self._vms.wake, urgent=True),
            on_failure=on_failure,
        )
        self._retention = RetentionLoop(
            ports, lambda: min(node.clocks.acceptable_times_ms()), on_failure=on_failure
        )
        self._old_disks = OldDiskLoop(ports, layout, on_failure=on_failure)
        self._no_quorum_starter = NoQuorumStarter(
            ports, data_dir / "alone.json", on_failure=on_failure
        )
        self._disk_space = DiskSpaceLoop(
            DiskSpacePorts(
                node=ports.node,
                state=ports.state,
                watch=ports.watch,
                propose=ports.propose,
                images=images,
                data_dir=data_dir,
            ),
            on_failure=on_failure,
        )
        self.catch_up = CatchUpLoop(
            ports,
            self._start_after_catch_up,
            on_reinstalled=self._autostart.assume_boot,
            on_failure=on_failure,
        )
        self.guest_ports = GuestPorts(
            hypervisor=backend,
            migrations=self._migrations,
            starts_without_quorum=self._no_quorum_starter,
            vm_locks=ports.vm_locks,
            pending_changes=ports.pending_changes,
            strays=self._strays,
            pools=pools,
            space_meter=SpaceMeter(pools, ports.now_ms, on_failure=on_failure),
            descriptions=ports.descriptions,
            captures=ports.captures,
            find_lost_disks=self._vms.find_lost_disks,
        )

    def start(self) -> None:
        """Start the loops."""
        self._permits.open()
        self._pools.start()
        self._disk_space.start()
        self.catch_up.start()

    def _start_after_catch_up(self) -> None:
        self._networks.start()
        self._security_groups.start()
        self._streams.start()
        self._live_copies.start()
        self._autostart.start()
        self._no_quorum_starter.start()
        self._old_disks.start()
        self._volumes.start()
        self._nat.start()
        self._replication_target.start()

    @property
    def reported_at(self) -> float:
        """The monotonic time since which the pools and devices have been reported, or 0."""
        return min(self._pools.reported_at, self._devices.reported_at)

    def _wake_vm(self, uuid: str) -> None:
        self._vms.wake(uuid, urgent=True)

    def _on_domain_event(self, uuid: str) -> None:
        self._migrations.on_domain_event(uuid)
        self._strays.on_domain_event(uuid)

    def _start_reconciling(self) -> None:
        self._security_groups.confirm()
        self._networks.check_all()
        self._descriptions.start()
        self._vms.start()
        self._migrations.start()
        self._crash_restarts.start()
        self._logins.start()
        self._full_disks.start()
        self._retention.start()
        self._devices.start()
        self._cpus.start()
        self._strays.start()
        self._replication_source.start()

    async def stop_reconciling(self) -> None:
        """Stop the loops that start, resume or report guests. Replication and streaming go on."""
        self._vms.cancel()  # before any await, because the guests are shutting down meanwhile
        await self.catch_up.close()
        loops = (
            self._autostart,
            self._vms,
            self._migrations,
            self._crash_restarts,
            self._logins,
            self._full_disks,
        )
        await asyncio.gather(*(loop.close() for loop in loops))

    async def close(self) -> None:
        """Stop each loop after its current step, even if stopping another loop fails.

        No guest is shut down. However, a streaming guest, which reads its base image from the
        daemon over NBD, pauses at its next read from the image.
        """
        async with AsyncExitStack() as stack:
            vm_loops = (
                self._vms,
                self._migrations,
                self._autostart,
                self._crash_restarts,
                self._logins,
                self._full_disks,
                self._no_quorum_starter,
                self._old_disks,
                self._retention,
                self._strays,
                self._devices,
                self._cpus,
            )
            for loop in (
                self._descriptions,
                self._streams,
                self._live_copies,
                self._pools,
                self._volumes,
                self._disk_space,
                self.guest_ports.space_meter,
                self._nat,
                self._networks,
                self._security_groups,
                *vm_loops,
                self._replication_target,
                self._replication_source,
                self.catch_up,
            ):
                stack.push_async_callback(loop.close)


def _permit_files(node: Node) -> PermitFiles:
    log_identity = node.engine.identity
    return PermitFiles(
        Path(node.settings.node.run_dir),
        node.data_dir,
        boot=host.boot_id(),
        issuer=f"{log_identity.cluster_id}.{log_identity.incarnation} {node.settings.node.name}",
    )


def _user_data(secrets: SecretBox, record: VmRecord) -> str:
    """Return a VM's decrypted user-data.

    :raises BlixardError: FAILED_PRECONDITION.
    """
    if record.sealed_user_data is UNSET:
        return record.spec.user_data
    return secrets.open(record.sealed_user_data, user_data_of(record.uuid))
