"""Builds the request pipeline and the control loops of a node that has the cluster state."""

from __future__ import annotations

import asyncio
import os
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import spawn
from blixard.consensus.raft.membership import Membership
from blixard.daemon.backup.stores import backup_stores, start_scrubs, update_backup_stores
from blixard.daemon.cluster.leader_loops import Part
from blixard.daemon.cluster.upgrade_secrets import seal_old_secrets
from blixard.daemon.host import facts as host
from blixard.daemon.host.node_report import describe
from blixard.daemon.images.setup import make_fetcher, make_scrub, make_store
from blixard.daemon.node import STOPPING, Node
from blixard.daemon.peers.ports import PeerPorts
from blixard.daemon.telemetry.gauges import (
    update_gauges,
    update_host,
    update_schedules,
    update_standbys,
    update_standing,
)
from blixard.daemon.vm.loops import VmWork
from blixard.hypervisor.contract.backend import Backend
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import BlixardError, Code, Reason
from blixard.reconcile.backup.ports import BackupPorts
from blixard.reconcile.backup.schedule_loop import ScheduleLoop
from blixard.reconcile.cluster.member_loop import MemberPorts
from blixard.reconcile.images.loop import ImageLoop
from blixard.reconcile.images.replicas import CopyPorts, ImageCopies
from blixard.security.issuing import Issuer
from blixard.security.rates import Rates
from blixard.security.secretbox import SecretBox, open_box
from blixard.services.backup.schedule_authorization import SchedulePolicies
from blixard.services.base.image_health import ImageHealth
from blixard.services.base.node_context import Core
from blixard.services.base.ports import Certificates, ClusterPorts, GuestPorts, ImagePorts, Moves
from blixard.services.images.replicas import whole_on
from blixard.services.pipeline import Pipeline
from blixard.state.cluster import ClusterState


async def open_secrets(node: Node) -> SecretBox:
    """Load the key for the state's secrets, and encrypt secrets that older versions stored.

    :raises BlixardError: if the key is missing.
    """
    needed = await in_thread(node.state.secret_keys)  # scans all VMs
    secrets = await in_thread(partial(open_box, node.data_dir / "pki", needed=needed))
    await seal_old_secrets(
        node.state.vms_on(node.settings.node.name),
        secrets,
        propose=node.propose,
        snapshot=node.consensus.snapshot,
    )
    return secrets


async def _look_back(address: str, sha256: str) -> str:
    from blixard.daemon.joining.ways import why_not_reached  # noqa: PLC0415 - rarely needed

    return await why_not_reached(address, sha256)


class NodeRuntime:
    """The stores, the request pipeline and the control loops of a node.

    Call `open` first. The cluster loops and the VM loops start separately, because the node can
    become leader before its hypervisor is up, and the cluster must not wait for the hypervisor.
    `vm_loops` is None until the hypervisor is available.

    :param node: a node that has the cluster state.
    :param moves: joins or leaves a cluster.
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
        moves: Moves,
    ) -> None:
        settings, name, on_failure = node.settings, node.settings.node.name, node.on_failure
        self.node, self.peers, self._membership = node, peers, membership
        self.vm_loops: VmWork | None = None
        self._cluster_loops_started = False
        self._cleanup = AsyncExitStack()

        def state() -> ClusterState:
            return node.state

        images = make_store(settings, lambda: node.state.level)
        copy_ports = CopyPorts(
            node=name,
            images=images,
            mover=peers.image_mover,
            state=state,
            propose=node.propose,
            confirm=partial(whole_on, peers.ask),
        )
        copies = ImageCopies(copy_ports)
        backups = backup_stores(settings, lambda: node.state.cluster_id, on_failure)
        self._cleanup.push_async_callback(backups.close)
        self.core = Core(
            node=name,
            consensus=node.consensus,
            machine=node.machine,
            ask=peers.ask,
            clocks=node.clocks,
            now_ms=node.clocks.now_ms,
            random=os.urandom,
            secrets=secrets,
            ca_sha256=ca_sha256,
            audit=node.audit,
            files=Layout(node.data_dir),
            images=images,
            backups=backups,
            stop_timeout_seconds=settings.vm.stop_timeout_seconds,
            cluster_ports=ClusterPorts(
                membership=membership,
                incarnation=node.engine.identity.incarnation,
                issuer=Issuer(node.data_dir / "pki"),
                certificates=certificates,
                peers=peers,
                moves=moves,
                look_back=_look_back,
            ),
            image_ports=ImagePorts(
                import_dirs=tuple(Path(path) for path in settings.images.import_dirs),
                fetcher=make_fetcher(settings, images),
                mover=peers.image_mover,
                copies=copies,
                health=ImageHealth(name, images, state, node.propose),
            ),
            backup_ports=BackupPorts(
                node=name,
                state=state,
                watch=node.consensus.watch,
                read_index=node.consensus.read_index,
                propose=node.propose,
                now_ms=node.clocks.now_ms,
                stores=backups,
                images=copies,
                hypervisor=lambda: self._guest_ports().hypervisor,
            ),
            guest_ports=self._guest_ports,
        )
        self.pipeline = Pipeline(
            self.core,
            metrics=node.metrics,
            readiness=lambda: node.reason or node.engine.trouble,
            decides=lambda: self._cluster_loops_started and node.reason != STOPPING,
            before_metrics=self._update_metrics,
            user_name=host.user_name,
            rates=Rates(settings.limits.calls_per_second, settings.limits.calls_at_once),
        )
        self._image_loop = ImageLoop(
            copy_ports,
            copies,
            node.consensus.watch,
            sweep=self.pipeline.arrivals.sweep,
            on_failure=on_failure,
        )
        self._schedule_loop = ScheduleLoop(
            self.core.backup_ports,
            SchedulePolicies(self.core, self.pipeline.judge),
            at_once=settings.backup.scheduled_at_once,
            on_failure=on_failure,
        )
        members = MemberPorts(
            node=name,
            address=peers.address,
            state=state,
            watch=node.consensus.watch,
            read_index=node.consensus.read_index,
            propose=node.propose,
            membership=membership,
            strays=peers.strays,
        )
        self.cluster_loops = Part(members, peers.ask, node.clocks, settings, on_failure=on_failure)

    async def open(self) -> None:
        """Open the image store, and remove the files that a crash has left in the store."""
        await self.core.images.open()
        await self.pipeline.arrivals.sweep()

    def start_cluster_loops(self) -> None:
        """Start the loops that manage the cluster while this node is the leader."""
        self.cluster_loops.start()
        self._cluster_loops_started = True

    async def start_local_loops(self, backend: Backend, address: str) -> None:
        """Register the node, and start the loops for its VMs, images and backups.

        :param backend: an open backend, which `close` closes.
        :param address: the address of this node's gRPC listener for clients.
        """
        node, core = self.node, self.core
        scrubs: list[asyncio.Task[None]] = []
        self._cleanup.push_async_callback(cancel_tasks, scrubs)
        self._cleanup.push_async_callback(backend.close)
        await node.presence.describe(await describe(node.settings, backend, address))
        self._update_gauges()  # count only migrations that end from now on
        self.vm_loops = VmWork(
            node,
            backend,
            self.peers,
            images=core.images,
            copies=core.image_ports.copies,
            secrets=core.secrets,
        )
        self._cleanup.push_async_callback(self.vm_loops.close)
        self.vm_loops.start()
        scrub = make_scrub(node.settings, core.images, node.metrics, core.image_ports.health.follow)
        scrubs.append(spawn(scrub.run(), name="scrub", on_failure=node.on_failure))
        self._image_loop.start()
        self._schedule_loop.start()
        scrubs += start_scrubs(node.settings, core.backups, core.now_ms, node.on_failure)

    async def close(self) -> None:
        """Stop all loops, even if one fails. Work in progress finishes; guests keep running."""
        self.node.reason = STOPPING
        async with self._cleanup as stack:
            for loop in (self._image_loop, self.cluster_loops, self._schedule_loop):
                stack.push_async_callback(loop.close)

    def _guest_ports(self) -> GuestPorts:
        if self.vm_loops is None:
            raise BlixardError(
                Code.UNAVAILABLE,
                f"not ready: {self.node.reason}",
                retry_after=1.0,
                reason=Reason.NOT_READY,
            )
        return self.vm_loops.guest_ports

    async def _update_metrics(self) -> None:
        node, core, metrics = self.node, self.core, self.node.metrics
        await update_host(metrics, core.images, core.cluster_ports.certificates)
        await update_schedules(metrics, node.state, core.now_ms())
        self._update_gauges()
        update_backup_stores(metrics, core.backups)
        update_standbys(metrics, node.state, core.node, core.now_ms())
        update_standing(metrics, node.state, self._membership.standing(), node.clocks)

    def _update_gauges(self) -> None:
        node, index = self.node, self.node.consensus.applied_index
        update_gauges(node.metrics, node.state, applied_index=index, here=self.core.node)


async def cancel_tasks(tasks: list[asyncio.Task[None]]) -> None:
    """Cancel the tasks, and wait until they have ended."""
    for task in tasks:
        task.cancel()
        await asyncio.wait({task})
