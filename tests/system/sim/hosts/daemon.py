"""The daemon of one host, from its start to its end: the real loops that work on VMs and moves."""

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
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.reconcile.drain.deadline_loop import DeadlineLoop
from blixard.reconcile.drain.loop import BatchPorts
from blixard.reconcile.host.autostart_loop import AutostartLoop
from blixard.reconcile.images.replicas import ImageReplicas
from blixard.reconcile.migration.loop import MigrationLoop
from blixard.reconcile.migration.ports import MigrationPorts
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.loop import ReconcileLoop
from blixard.reconcile.volume_files import VolumeFiles
from blixard.replication.store import ReplicaStore
from tests.support.clusters.in_process_hosts import FakeImages, FakeTunnels
from tests.system.sim.hosts.hypervisor import Connection
from tests.system.sim.hosts.log import Replica
from tests.system.sim.nodes.clock import SECOND, Loop

if TYPE_CHECKING:
    from tests.system.sim.hosts.world import Host, World

TURN = 10_000
PATIENCE_SECONDS = 3.0
STOP_SECONDS = 5


class Leadership:
    """Who leads, as one daemon has heard: an old leader may not know yet that it is none."""

    def __init__(self, own: str) -> None:
        self._own, self._leader = own, ""
        self._terms = Watermark()

    def hear(self, leader: str, term: int) -> None:
        if term > self._terms.value:
            self._leader = leader
            self._terms.advance(term)

    def standing(self) -> RaftStatus:
        return RaftStatus(
            node=1,
            leader=int(self._leader == self._own),
            term=self._terms.value,
            commit=0,
            applied=0,
            configuration=ConfState(),
        )

    async def standings(self) -> AsyncIterator[RaftStatus]:
        async for _ in self._terms.watch():
            yield self.standing()


class Daemon:
    """Runs from when it is made; once `loop` has ended nothing of it does."""

    def __init__(self, world: World, host: Host) -> None:
        self._world, self._host = world, host
        self.loop = Loop(world.clock, world.random, rate=1.0, turn=TURN)
        replica = Replica(world.log, host.name, self.loop)
        loops = self.loop, world.hypervisors
        backend = Connection(host.hypervisor, world.clock, world.random, *loops)
        permits = PermitFiles(
            host.root / "run", host.root, boot=str(host.boots), issuer=f"c {host.name}"
        )
        permits.open()
        self.ports = ReconcilePorts(
            node=host.name,
            state=replica.state,
            watch=replica.watch,
            read_index=replica.read_index,
            propose=replica.propose,
            files=host.layout.vm,
            images=cast("ImageReplicas", FakeImages(world.root / "tiny")),
            user_data=lambda record: "",
            backend=cast("Backend", backend),
            volumes=VolumeFiles(cast("Backend", backend), host.layout.volume),
            permits=permits,
            replicas=ReplicaStore(host.layout, cast("Backend", backend), Path),
        )
        moving = MigrationPorts(
            vms=self.ports,
            guests=cast("MigrationBackend", backend),
            call_peer=self._ask,
            tunnels=FakeTunnels(),
            permits=permits,
            stop_timeout_seconds=STOP_SECONDS,
        )
        self.moves = MigrationLoop(moving, on_failure=world.fail)
        self.vms = ReconcileLoop(self.ports, on_failure=world.fail)
        self.vms.on_change = self.moves.on_domain_event
        self.boot = AutostartLoop(
            self.ports,
            boot_id=str(host.boots),
            record_path=host.root / "boot",
            start_reconciling=self._begin,
            wake_vm=self.vms.wake,
            on_failure=world.fail,
        )
        world.clock.after(1, self.loop.take, self.boot.start)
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
        world.clock.after(1, self.loop.take, self.deadlines.start)

    def _begin(self) -> None:
        self.vms.start()
        self.moves.start()

    async def _ask(self, node: str, request: Value) -> Value:
        """Have another daemon answer, if one is there."""
        world = self._world
        answer: asyncio.Future[Value] = self.loop.create_future()
        there = world.hosts[node].daemon
        if there is not None:

            def serve() -> None:
                there.loop.create_task(there._serve(request, answer, self))

            world.clock.after(world.log.delay(), there.loop.take, serve)
        try:
            async with asyncio.timeout(PATIENCE_SECONDS):
                return await answer
        except TimeoutError:
            raise BlixardError(Code.UNAVAILABLE, f"{node} does not answer") from None

    async def _serve(self, request: Value, answer: asyncio.Future[Value], caller: Daemon) -> None:
        """As blixard.services.migration.operations does."""

        def give(result: Value | BlixardError) -> None:
            if answer.done():
                return
            if isinstance(result, BlixardError):
                answer.set_exception(result)
            else:
                answer.set_result(result)

        found: Value | BlixardError = r.OperationReply()
        if isinstance(request, r.AdmitMigrationRequest):
            one = self.ports.state().operations.get(request.id)
            try:
                if one is None:
                    raise BlixardError(Code.NOT_FOUND, f"there is no operation {request.id}")
                found = r.AdmitMigrationReply(offer=await self.moves.admit(one))
            except BlixardError as error:
                found = error
        self._world.clock.after(self._world.log.delay(), caller.loop.take, give, found)


def seconds(count: float) -> int:
    """On the simulated clock."""
    return int(count * SECOND)
