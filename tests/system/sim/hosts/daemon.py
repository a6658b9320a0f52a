"""The daemon of a simulated host, which runs the real VM and migration control loops."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import TYPE_CHECKING, cast

from blixard.aiokit.watermark import Watermark
from blixard.consensus.core.messages import ConfState
from blixard.consensus.raft.membership import Membership, RaftStatus
from blixard.hypervisor.contract.backend import Backend
from blixard.hypervisor.contract.migration import MigrationBackend
from blixard.hypervisor.host.permit_files import PermitFiles
from blixard.hypervisor.storage.drivers import StorageDrivers
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.reconcile.drain.deadline_loop import DeadlineLoop
from blixard.reconcile.drain.loop import BatchPorts
from blixard.reconcile.host.autostart_loop import AutostartLoop
from blixard.reconcile.host.cluster_start_order import ClusterStartOrder
from blixard.reconcile.host.power_progress import ProgressExchange
from blixard.reconcile.images.replicas import ImageReplicas
from blixard.reconcile.migration.loop import MigrationLoop
from blixard.reconcile.migration.ports import MigrationPorts
from blixard.reconcile.pools.access import PoolAccess
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.loop import ReconcileLoop
from blixard.reconcile.volume_files import VolumeFiles
from blixard.replication.store import ReplicaStore
from tests.support.clusters.in_process_hosts import FakeImages, FakeTunnels, no_streams
from tests.system.sim.hosts.hypervisor import Connection
from tests.system.sim.hosts.log import LogReplica
from tests.system.sim.nodes.clock import SECOND, Loop

if TYPE_CHECKING:
    from tests.system.sim.hosts.world import Host, World

TURN = 10_000
PEER_TIMEOUT_SECONDS = 3.0
STOP_SECONDS = 5


class Leadership:
    """One daemon's view of the leadership. A deposed leader may not know of the new leader yet."""

    def __init__(self, own: str) -> None:
        self._own, self._leader = own, ""
        self._terms = Watermark()

    def notify(self, leader: str, term: int) -> None:
        if term > self._terms.value:
            self._leader = leader
            self._terms.advance(term)

    def status(self) -> RaftStatus:
        return RaftStatus(
            node=1,
            leader=int(self._leader == self._own),
            term=self._terms.value,
            commit=0,
            applied=0,
            configuration=ConfState(),
        )

    async def watch_status(self) -> AsyncIterator[RaftStatus]:
        async for _ in self._terms.watch():
            yield self.status()


class Daemon:
    """Runs from its creation until `loop` has ended."""

    def __init__(self, world: World, host: Host) -> None:
        self._world, self._host = world, host
        self.loop = Loop(world.clock, world.random, rate=1.0, callbacks_per_turn=TURN)
        replica = LogReplica(world.log, host.name, self.loop)
        loops = self.loop, world.hypervisors
        backend = Connection(host.hypervisor, world.clock, world.random, *loops)
        permits = PermitFiles(
            host.root / "run", host.root, boot=str(host.boots), issuer=f"c {host.name}"
        )
        permits.open()
        pools = PoolAccess(
            host.name, host.layout, replica.state, replica.read_index, StorageDrivers()
        )
        self.ports = ReconcilePorts(
            node=host.name,
            state=replica.state,
            watch=replica.watch,
            read_index=replica.read_index,
            propose=replica.propose,
            files=host.layout.vm,
            images=cast("ImageReplicas", FakeImages(world.root / "tiny")),
            streams=no_streams(),
            user_data=lambda record: "",
            backend=cast("Backend", backend),
            volumes=VolumeFiles(cast("Backend", backend), pools),
            pools=pools,
            permits=permits,
            replicas=ReplicaStore(host.layout, cast("Backend", backend), Path),
        )
        migration_ports = MigrationPorts(
            vms=self.ports,
            migration_backend=cast("MigrationBackend", backend),
            call_peer=self._call_peer,
            tunnels=FakeTunnels(),
            permits=permits,
            stop_timeout_seconds=STOP_SECONDS,
        )
        self.migrations = MigrationLoop(migration_ports, on_failure=world.fail)
        self.vms = ReconcileLoop(self.ports, on_failure=world.fail)
        self.vms.on_change = self.migrations.on_domain_event
        self.boot = AutostartLoop(
            self.ports,
            boot_id=str(host.boots),
            record_path=host.root / "boot",
            cluster_order=ClusterStartOrder(
                self.ports, ProgressExchange(migration_ports.call_peer), 0
            ),
            start_reconciling=self._begin,
            wake_vm=self.vms.wake,
            on_failure=world.fail,
        )
        world.clock.after(1, self.loop.submit, self.boot.start)
        self.leadership = Leadership(host.name)
        self.leader_ports = BatchPorts(
            state=replica.state,
            watch=replica.watch,
            propose=replica.propose,
            membership=cast("Membership", self.leadership),
            age_ms=lambda: world.clock.now // 1000,
            random=world.random.randbytes,
            stop_timeout_seconds=STOP_SECONDS,
        )
        self.deadlines = DeadlineLoop(self.leader_ports, on_failure=world.fail)
        world.clock.after(1, self.loop.submit, self.deadlines.start)

    def _begin(self) -> None:
        self.vms.start()
        self.migrations.start()

    async def _call_peer(self, node: str, request: Value) -> Value:
        """Call another host's daemon. The call times out if that daemon is down."""
        world = self._world
        answer: asyncio.Future[Value] = self.loop.create_future()
        peer = world.hosts[node].daemon
        if peer is not None:

            def serve() -> None:
                peer.loop.create_task(peer._serve(request, answer, self))

            world.clock.after(world.log.delay(), peer.loop.submit, serve)
        try:
            async with asyncio.timeout(PEER_TIMEOUT_SECONDS):
                return await answer
        except TimeoutError:
            raise BlixardError(Code.UNAVAILABLE, f"{node} does not answer") from None

    async def _serve(self, request: Value, answer: asyncio.Future[Value], caller: Daemon) -> None:
        """Serve a peer call as blixard.services.migration.operations does."""

        def resolve(result: Value | BlixardError) -> None:
            if answer.done():
                return
            if isinstance(result, BlixardError):
                answer.set_exception(result)
            else:
                answer.set_result(result)

        response: Value | BlixardError = r.OperationReply()
        if isinstance(request, r.AdmitMigrationRequest):
            operation = self.ports.state().operations.get(request.id)
            try:
                if operation is None:
                    raise BlixardError(Code.NOT_FOUND, f"there is no operation {request.id}")
                response = r.AdmitMigrationReply(offer=await self.migrations.admit(operation))
            except BlixardError as error:
                response = error
        self._world.clock.after(self._world.log.delay(), caller.loop.submit, resolve, response)


def seconds(count: float) -> int:
    """Convert seconds to units of the simulated clock."""
    return int(count * SECOND)
