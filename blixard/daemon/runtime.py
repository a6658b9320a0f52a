"""Builds the request pipeline and the control loops of a node that has the cluster state."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import spawn
from blixard.config.image_catalog import build_catalog
from blixard.consensus.raft.membership import Membership
from blixard.daemon.backup.stores import (
    make_backup_stores,
    start_scrubs,
    update_backup_store_gauges,
    update_offsite_gauges,
)
from blixard.daemon.cluster.leader_loops import LeaderLoops
from blixard.daemon.ha.fencing import make_bmc_ports, update_fencing_gauges
from blixard.daemon.ha.lease import make_lease_loop
from blixard.daemon.host import facts as host
from blixard.daemon.host.diagnostics import DiagnosticsCollector
from blixard.daemon.host.link_probing import (
    dedicated_migration_address,
    make_probe,
    passes_full_segment,
)
from blixard.daemon.host.node_report import build_node_record
from blixard.daemon.host_monitor import HostMonitor
from blixard.daemon.images.setup import make_fetcher, make_scrubber, make_store
from blixard.daemon.node import STOPPING, Node
from blixard.daemon.notifications import (
    NotificationLoops,
    update_notification_gauges,
    webhook_proxy,
)
from blixard.daemon.peers.ports import PeerPorts
from blixard.daemon.telemetry.gauges import (
    update_balancing_gauges,
    update_ha_gauges,
    update_health_gauges,
    update_host_gauges,
    update_leadership_gauges,
    update_replication_gauges,
    update_schedule_gauges,
    update_state_gauges,
    update_token_gauges,
)
from blixard.daemon.telemetry.usage import update_disk_space_metrics, update_usage_metrics
from blixard.daemon.vm.deletion_gate import make_gate, start_upkeep
from blixard.daemon.vm.live_sources import open_source
from blixard.daemon.vm.loops import VmLoops
from blixard.guard.processes import guest_uuids
from blixard.hypervisor.contract.backend import Backend
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError, Code, Reason
from blixard.reconcile.backup.findings_loop import FindingsLoop
from blixard.reconcile.backup.offsite_loop import OffsiteLoop
from blixard.reconcile.backup.operation_loop import OperationLoop
from blixard.reconcile.backup.operations import BackupOperations, OperationPorts
from blixard.reconcile.backup.ports import BackupPorts
from blixard.reconcile.backup.rollback_check import start_rollback_checks
from blixard.reconcile.backup.schedule_loop import ScheduleLoop
from blixard.reconcile.cluster.member_loop import MemberPorts
from blixard.reconcile.cluster.state_check_loop import StateCheckLoop
from blixard.reconcile.deletion.upkeep import list_entries
from blixard.reconcile.fencing import NoFencing
from blixard.reconcile.ha.lease_loop import LeaseLoop
from blixard.reconcile.host.health_loop import HealthLoop, HealthPorts
from blixard.reconcile.host.link_loop import LinkLoop, LinkPorts
from blixard.reconcile.host.power_progress import ProgressExchange
from blixard.reconcile.host.qemu_loop import QemuLoop
from blixard.reconcile.host.shutdown_report_loop import ShutdownReportLoop
from blixard.reconcile.images.loop import ImageLoop
from blixard.reconcile.images.replicas import ImageReplicaPorts, ImageReplicas
from blixard.security.issuing import Issuer
from blixard.security.operator_certificate import CertificateStatus
from blixard.security.rate_limit import RateLimiter
from blixard.security.secretbox import SecretBox, open_box
from blixard.services.backup.drill_loop import DrillLoop
from blixard.services.backup.schedule_authorization import SchedulePolicies
from blixard.services.base.image_health import ImageHealthReporter
from blixard.services.base.node_context import NodeContext
from blixard.services.base.ports import (
    Certificates,
    ClusterPorts,
    ClusterSwitch,
    GuestPorts,
    ImagePorts,
    UiUrls,
)
from blixard.services.cluster.witness import no_hypervisor_error
from blixard.services.images.replicas import nodes_with_intact_replica
from blixard.services.migration.balancing import LoadEvaluator
from blixard.services.pipeline import Pipeline
from blixard.services.validation.version_gate import joint_upgrade_reason
from blixard.state.cluster import ClusterState
from blixard.state.feature_levels import is_too_old_to_serve
from blixard.usage.recorder import UsagePorts, UsageRecorder


async def open_secrets(node: Node) -> SecretBox:
    """Load the key that encrypts the secrets in the cluster state.

    :raises BlixardError: if the key is missing.
    """
    key_ids = await in_thread(node.state.secret_keys)  # scans all VMs
    return await in_thread(partial(open_box, node.data_dir / "pki", required_key_ids=key_ids))


async def _check_reachable(address: str, sha256: str) -> str:
    from blixard.daemon.joining.connectivity import host_reachability_error  # noqa: PLC0415 - rarely needed

    return await host_reachability_error(address, sha256)


class NodeRuntime:
    """The stores, the request pipeline and the control loops of a node.

    Call `open` first. The cluster loops and the VM loops start separately, because the node can
    become leader before its hypervisor is up, and the cluster must not wait for the hypervisor.
    `vm_loops` is None until the hypervisor is available.

    :param node: a node that has the cluster state.
    :param cluster_switch: joins or leaves a cluster.
    :param is_witness: whether the node is a witness, a Raft voter that runs no VMs. A witness never
        calls `start_local_loops`.
    """

    def __init__(
        self,
        node: Node,
        peers: PeerPorts,
        *,
        membership: Membership,
        secrets: SecretBox,
        certificates: Certificates,
        ca_sha256: str,
        cluster_switch: ClusterSwitch,
        is_witness: bool = False,
        ui_urls: Callable[[], UiUrls] = UiUrls,
        browser_certificate: Callable[[], CertificateStatus] = CertificateStatus,
    ) -> None:
        self._is_witness = is_witness
        settings, name, on_failure = node.settings, node.settings.node.name, node.on_failure
        self.node, self.peers, self._membership = node, peers, membership
        self.vm_loops: VmLoops | None = None
        self.lease_loop: LeaseLoop | None = None
        self._cluster_loops_started = False
        self._cleanup = AsyncExitStack()

        def state() -> ClusterState:
            return node.state

        images = make_store(settings)
        gate = make_gate(node, self._guest_ports)
        replica_ports = ImageReplicaPorts(
            gate=gate,
            node=name,
            images=images,
            transfers=peers.image_transfers,
            state=state,
            propose=node.propose,
            confirm=partial(nodes_with_intact_replica, peers.call_peer),
        )
        image_replicas = ImageReplicas(replica_ports)
        backups = make_backup_stores(settings, state, node.log_position, on_failure)
        self._cleanup.push_async_callback(backups.close)
        self._host_monitor = HostMonitor(node, backups, browser_certificate)
        usage_ports = UsagePorts(
            node=name,
            data_dir=node.data_dir,
            state=state,
            read_index=node.consensus.read_index,
            now_ms=node.clocks.now_ms,
        )
        self.node_ctx = NodeContext(
            node=name,
            consensus=node.consensus,
            state_machine=node.machine,
            call_peer=peers.call_peer,
            clocks=node.clocks,
            now_ms=node.clocks.now_ms,
            random=os.urandom,
            secrets=secrets,
            ca_sha256=ca_sha256,
            audit=node.audit,
            files=Layout(node.data_dir),
            gate=gate,
            images=images,
            backups=backups,
            usage=UsageRecorder(usage_ports, on_failure=on_failure),
            stop_timeout_seconds=settings.vm.stop_timeout_seconds,
            webhook_proxy=webhook_proxy(settings),
            host_observations=self._host_monitor.observations,
            report_age_ms=self._report_age_ms,
            power_progress=ProgressExchange(peers.call_peer),
            cluster_ports=ClusterPorts(
                membership=membership,
                incarnation=node.engine.identity.incarnation,
                issuer=Issuer(node.data_dir / "pki"),
                certificates=certificates,
                peers=peers,
                cluster_switch=cluster_switch,
                check_reachable=_check_reachable,
                collect_diagnostics=DiagnosticsCollector(settings).collect,
                hardware_id=settings.node.hardware_id,
                uses_etcd=settings.consensus.engine == "etcd",
                ui_urls=ui_urls,
            ),
            image_ports=ImagePorts(
                import_dirs=tuple(Path(path) for path in settings.images.import_dirs),
                catalog=build_catalog(
                    settings.images.catalog, built_in=settings.images.builtin_catalog
                ),
                fetcher=make_fetcher(settings, images),
                image_transfers=peers.image_transfers,
                image_replicas=image_replicas,
                health=ImageHealthReporter(name, images, state, node.propose),
            ),
            backup_ports=BackupPorts(
                node=name,
                state=state,
                watch=node.consensus.watch,
                read_index=node.consensus.read_index,
                propose=node.propose,
                now_ms=node.clocks.now_ms,
                log_position=node.log_position,
                stores=backups,
                bulk=node.bulk,
                images=image_replicas,
                hypervisor=lambda: self._guest_ports().hypervisor,
                captures=lambda: self._guest_ports().captures,
                pending_changes=lambda: self._guest_ports().pending_changes,
                find_lost_disks=lambda uuid: self._guest_ports().find_lost_disks(uuid),
                secrets=lambda: self.node_ctx.secrets,
                operations=BackupOperations(
                    OperationPorts(
                        now_ms=node.clocks.now_ms,
                        node=name,
                        state=state,
                        propose=node.propose,
                        random=os.urandom,
                    )
                ),
            ),
            guest_ports=self._guest_ports,
        )
        self.pipeline = Pipeline(
            self.node_ctx,
            metrics=node.metrics,
            readiness=lambda: (
                joint_upgrade_reason(node.state, name)
                or node.not_ready_reason
                or node.engine.follow_error
            ),
            can_lead=lambda: self._cluster_loops_started and node.not_ready_reason != STOPPING,
            before_metrics=self._update_metrics,
            user_name=host.user_name,
            rates=RateLimiter(settings.limits.calls_per_second, settings.limits.calls_at_once),
            is_witness=is_witness,
        )
        self._image_loop = ImageLoop(
            replica_ports,
            image_replicas,
            node.consensus.watch,
            sweep=self.pipeline.import_tracker.sweep,
            on_failure=on_failure,
        )
        self._findings_loop = FindingsLoop(self.node_ctx.backup_ports, on_failure)
        policies = SchedulePolicies(self.node_ctx, self.pipeline.authorizer)
        self._offsite_loop = OffsiteLoop(self.node_ctx.backup_ports, policies, on_failure)
        self._schedule_loop = ScheduleLoop(
            self.node_ctx.backup_ports,
            policies,
            at_once=settings.backup.scheduled_at_once,
            on_failure=on_failure,
        )
        self.operation_loop = OperationLoop(self.node_ctx.backup_ports, on_failure=on_failure)
        self._drill_loop = DrillLoop(
            self.node_ctx,
            self.pipeline.unary,
            is_ready=lambda: not self.pipeline.readiness(),
            on_failure=on_failure,
        )
        health_ports = HealthPorts(
            node=name,
            state=state,
            propose=node.propose,
            data_dir=node.data_dir,
            watch=node.consensus.watch,
            on_check=partial(update_health_gauges, node.metrics),
            guest_uuids=frozenset if node.settings.vm.backend == "fake" else guest_uuids,
            migration_address=dedicated_migration_address(settings),
        )
        self.health_loop = HealthLoop(health_ports, on_failure=on_failure)
        member_ports = MemberPorts(
            node=name,
            address=peers.address,
            state=state,
            watch=node.consensus.watch,
            read_index=node.consensus.read_index,
            propose=node.propose,
            membership=membership,
            changed_addresses=peers.changed_addresses,
            own_paths=peers.own_paths,
            standby_addresses=node.settings.cluster.standby_addresses,
        )
        self.cluster_loops = LeaderLoops(
            member_ports,
            peers.call_peer,
            node.clocks,
            settings,
            flush_reports=node.flush_reports,
            bmc_ports=make_bmc_ports(node, peers.call_peer, secrets),
            evaluate_load=LoadEvaluator(self.node_ctx, self.pipeline.authorizer).evaluate,
            latest_load=self.node_ctx.latest_load,
            on_failure=on_failure,
        )
        self._state_check_loop = StateCheckLoop(
            member_ports, node.machine, settings.consensus.state_check_seconds, on_failure
        )
        self.shutdown_report_loop = ShutdownReportLoop(
            name, state=state, propose=node.propose, on_failure=on_failure
        )
        self._notification_loops = NotificationLoops(
            node,
            membership,
            secrets,
            partial(self.pipeline.problems.problems_for_notifications, self.node_ctx),
        )

    async def open(self) -> None:
        """Start sampling usage, and open the image store and the trash."""
        self._cleanup.push_async_callback(self.node_ctx.usage.close)
        self.node_ctx.usage.start()
        await self.node_ctx.images.open()
        await self.node_ctx.gate.trash.open()
        if not is_too_old_to_serve(self.node.state):
            await self._start_cleaning_up()

    async def _start_cleaning_up(self) -> None:
        self._cleanup.push_async_callback(
            cancel_tasks, [start_upkeep(self.node, self.node_ctx.gate)]
        )
        await self.pipeline.import_tracker.sweep()

    async def wait_for_joint_upgrade(self, open_backend: Callable[[], Awaitable[Backend]]) -> None:
        """Wait until all members run this version, in a state that is too old to serve.

        Only the membership loop runs, which activates the new level. The VM loops are built but
        not started, so that the node can check disks for the removal of a dead member, and can shut
        its guests down with the host.
        """
        node = self.node
        self.cluster_loops.members.start()
        # The report must not wait for the hypervisor, or one host could hold up the whole cluster.
        report = node.registration.report_version()
        tasks = [spawn(report, name="version report", on_failure=node.on_failure)]
        self._cleanup.push_async_callback(cancel_tasks, tasks)
        idle = AsyncExitStack()
        self._cleanup.push_async_callback(idle.aclose)

        async def attach_hypervisor() -> None:
            backend = await open_backend()
            idle.push_async_callback(backend.close)
            self.vm_loops = self._build_vm_loops(backend)
            idle.push_async_callback(self.vm_loops.close)

        if not self._is_witness:
            tasks.append(spawn(attach_hypervisor(), name="hypervisor", on_failure=node.on_failure))
        async for _ in node.consensus.watch():
            if not is_too_old_to_serve(node.state):
                break
        else:
            raise BlixardError(Code.UNAVAILABLE, "the node stopped before the upgrade was finished")
        await cancel_tasks(tasks)
        self.vm_loops = None
        await idle.aclose()
        await self.cluster_loops.members.close()
        await self._start_cleaning_up()

    def start_cluster_loops(self) -> None:
        """Start the loops that manage the cluster while this node is the leader."""
        self.cluster_loops.start()
        self._state_check_loop.start()
        if not self._is_witness:  # A witness cannot decrypt the secrets of a target.
            self._notification_loops.start()
        self._cluster_loops_started = True

    def _report_age_ms(self) -> int:
        if self.vm_loops is None or self._host_monitor.awaits_probes():
            return 0
        oldest = min(self.health_loop.reported_at, self.vm_loops.reported_at)
        return int((time.monotonic() - oldest) * 1000) + 1 if oldest else 0

    def start_lease_loop(self) -> LeaseLoop:
        """Start the loop that renews this node's lease for high availability.

        The node may run highly available VMs only while it holds the lease. This loop must
        therefore stop last. Call this method before `start_local_loops`, because loops stop in the
        reverse order of their start.
        """
        self.lease_loop = loop = make_lease_loop(
            self.node, self.peers, self.health_loop.has_only_own_guests
        )
        self._cleanup.push_async_callback(loop.close)
        loop.start()
        return loop

    async def start_local_loops(self, backend: Backend, address: str) -> None:
        """Register the node, and start the loops for its VMs, images and backups.

        :param backend: an open backend, which `close` closes.
        :param address: the address of this node's gRPC listener for clients.
        """
        node, node_ctx = self.node, self.node_ctx
        scrubs: list[asyncio.Task[None]] = []
        self._cleanup.push_async_callback(cancel_tasks, scrubs)
        self._cleanup.push_async_callback(backend.close)

        async def register() -> None:
            record = await build_node_record(node.settings, backend, address)
            await node.registration.register(record)

        await register()
        # Take a baseline, so that the metrics count only migrations that end from now on.
        self._update_gauges()
        self.vm_loops = self._build_vm_loops(backend)
        self._cleanup.push_async_callback(self.vm_loops.close)
        self.vm_loops.start()
        self.health_loop.attach(backend, self.vm_loops.disk_errors)
        qemu_loop = QemuLoop(
            backend, on_outdated=self.health_loop.set_outdated_qemu, on_upgrade=register
        )
        qemu_task = spawn_restarting(qemu_loop.run, name="QEMU check", on_failure=node.on_failure)
        self._cleanup.push_async_callback(cancel_tasks, [qemu_task, self._start_link_loop()])
        node_ctx.usage.sample_guests_of(backend)
        scrub = make_scrubber(
            node.settings, node_ctx.images, node.metrics, node_ctx.image_ports.health.report_all
        )
        scrubs.append(spawn_restarting(scrub.run, name="image scrub", on_failure=node.on_failure))
        self._host_monitor.start(backend)
        self._image_loop.start()
        self._offsite_loop.start()
        self._findings_loop.start()
        self._schedule_loop.start()
        self.operation_loop.start()
        self._drill_loop.start()
        scrubs += start_scrubs(node.settings, node_ctx.backups, node_ctx.now_ms, node.on_failure)
        scrubs += start_rollback_checks(node_ctx.backup_ports, node.on_failure)
        await self.vm_loops.catch_up.wait_briefly()

    def _build_vm_loops(self, backend: Backend) -> VmLoops:
        node, node_ctx = self.node, self.node_ctx
        return VmLoops(
            node,
            backend,
            self.peers,
            images=node_ctx.images,
            gate=node_ctx.gate,
            image_replicas=node_ctx.image_ports.image_replicas,
            secrets=node_ctx.secrets,
            fencing=self.lease_loop or NoFencing(),
            power_progress=node_ctx.power_progress,
            open_live_source=partial(open_source, node_ctx),
        )

    def _start_link_loop(self) -> asyncio.Task[None]:
        ports = LinkPorts(
            node=self.node_ctx.node,
            state=lambda: self.node.state,
            probe=make_probe(),
            passes_full_segment=passes_full_segment,
            call_peer=self.peers.call_peer,
            on_change=self.health_loop.set_links,
        )
        run = LinkLoop(ports).run
        return spawn_restarting(run, name="link probes", on_failure=self.node.on_failure)

    async def close(self) -> None:
        """Stop all loops, even if stopping one of them fails.

        Work in progress finishes; guests keep running.
        """
        self.node.not_ready_reason = STOPPING
        async with self._cleanup as stack:
            for loop in (
                self._image_loop,
                self.cluster_loops,
                self._state_check_loop,
                self.shutdown_report_loop,
                self._offsite_loop,
                self._findings_loop,
                self.operation_loop,
                self._schedule_loop,
                self._drill_loop,
                self.health_loop,
                self._host_monitor,
                self._notification_loops,
            ):
                stack.push_async_callback(loop.close)

    def _guest_ports(self) -> GuestPorts:
        if self._is_witness:
            raise no_hypervisor_error(self.node_ctx.node)
        if self.vm_loops is None:
            raise BlixardError(
                Code.UNAVAILABLE,
                f"not ready: {self.node.not_ready_reason}",
                retry_after=1.0,
                reason=Reason.NOT_READY,
            )
        return self.vm_loops.guest_ports

    async def _update_metrics(self) -> None:
        node, node_ctx, metrics = self.node, self.node_ctx, self.node.metrics
        await update_host_gauges(metrics, node_ctx.images, node_ctx.cluster_ports.certificates)
        await update_ha_gauges(metrics, node.state, node_ctx.now_ms())
        await update_schedule_gauges(metrics, node.state, node_ctx.now_ms())
        await update_disk_space_metrics(metrics.usage, node_ctx)
        await update_usage_metrics(metrics.usage, node_ctx.usage, node.state, node_ctx.node)
        self._update_gauges()
        metrics.state_checked_index.set(max((d.index for d in node.machine.digests), default=0))
        update_backup_store_gauges(metrics, node_ctx.backups)
        self._host_monitor.update_gauges()
        metrics.trash.update(list_entries(node_ctx.gate))
        update_token_gauges(metrics, node.state, node_ctx.now_ms())
        update_notification_gauges(metrics.notifications, node.state.notifications)
        update_offsite_gauges(metrics, node.state, node_ctx.now_ms())
        update_replication_gauges(metrics, node.state, node_ctx.node, node_ctx.now_ms())
        update_balancing_gauges(metrics, node.state, node.clocks, node_ctx.latest_load.evaluation)
        update_fencing_gauges(metrics.fencing, node.state, self._membership)
        update_leadership_gauges(metrics, node.state, self._membership.status(), node.clocks)

    def _update_gauges(self) -> None:
        node, index = self.node, self.node.consensus.applied_index
        update_state_gauges(
            node.metrics, node.state, applied_index=index, local_node=self.node_ctx.node
        )


async def cancel_tasks(tasks: list[asyncio.Task[None]]) -> None:
    """Cancel the tasks, and wait until they have ended."""
    for task in tasks:
        task.cancel()
        await asyncio.wait({task})
