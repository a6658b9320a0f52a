"""Hosts that share one state, each with a fake hypervisor and the loops that work on its VMs.

There is no network, and no log that can be cut off: what one host decides, the others know.
"""

from __future__ import annotations

import asyncio
import os
import socket
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, cast
from uuid import NAMESPACE_DNS, uuid5

from msgspec import UNSET
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from blixard.aiokit.watermark import Watermark
from blixard.consensus.core.messages import ConfState
from blixard.consensus.raft.membership import Membership, RaftStatus
from blixard.hypervisor.contract.backend import DomainState
from blixard.hypervisor.contract.migration import MigrationSockets
from blixard.hypervisor.contract.native_tls import NativeTls
from blixard.hypervisor.contract.tunnels import Tunnels
from blixard.hypervisor.fake import FakeBackend, Faults
from blixard.hypervisor.fake.domains import FACTS
from blixard.hypervisor.host.layout import Layout
from blixard.hypervisor.host.permit_files import PermitFiles
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.data_version import DataVersion
from blixard.model.errors import BlixardError, Code
from blixard.model.formats.tunnel_offer import TunnelOffer
from blixard.model.image import ImageFormat
from blixard.model.operation import (
    MigrationWay,
    OperationKind,
    OperationRecord,
    PlannedWay,
    PlanRecord,
    StepRecord,
)
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import ImageRecord, NodeRecord, Outcome, VmRecord
from blixard.model.vm import Power, VmSpec, VmState
from blixard.observability.pool_metrics import PoolMetrics
from blixard.reconcile.deletion.ports import Storage
from blixard.reconcile.descriptions.loop import DescriptionLoop
from blixard.reconcile.descriptions.writer import Descriptions
from blixard.reconcile.drain.deadline_loop import DeadlineLoop
from blixard.reconcile.drain.loop import BatchLoop, BatchPorts
from blixard.reconcile.host.crash_restart_loop import CrashRestartLoop
from blixard.reconcile.host.pool_loop import PoolLoop
from blixard.reconcile.images.replicas import ImageReplicas
from blixard.reconcile.images.streams import ImageStreams, StreamPorts
from blixard.reconcile.migration.loop import MigrationLoop
from blixard.reconcile.migration.ports import MigrationPorts
from blixard.reconcile.pools.access import PoolAccess
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.replication.old_disk_loop import OldDiskLoop
from blixard.reconcile.replication.ports import AdmitCallback, ReplicationPorts
from blixard.reconcile.replication.source_loop import ReplicationSourceLoop
from blixard.reconcile.replication.target_loop import ReplicationTargetLoop
from blixard.reconcile.vm.loop import ReconcileLoop
from blixard.reconcile.volume_files import VolumeFiles
from blixard.replication.promotion import PromotionPolicy
from blixard.replication.store import ReplicaStore
from blixard.scheduler.migration.plan import MigrationRequest, plan_migration
from blixard.security.secretbox import SecretBox
from blixard.state.cluster import ClusterState
from blixard.state.machine import StateMachine
from blixard.state.pools.disks import new_location
from tests.support.deletion_gate import make_gate

SHA = "ab" * 32
SECRETS = SecretBox(bytes(32))
IMAGE = ImageRecord(
    name="tiny",
    version="1",
    sha256=SHA,
    format=ImageFormat.RAW,
    size_bytes=512,
    virtual_size_bytes=512,
)


class SharedLog:
    """The one log of all hosts. `leader` is the number of the host that leads it."""

    def __init__(self) -> None:
        self.machine = StateMachine()
        self.applied = Watermark()
        self.leader = 1
        self.terms = Watermark()

    @property
    def state(self) -> ClusterState:
        return self.machine.state

    def propose(self, body: c.Body, proposer: str) -> Outcome:
        index = self.applied.value + 1
        command = c.Command(
            level=c.FEATURE_LEVEL, at_ms=index, proposer=proposer, body=body, age_ms=index
        )
        outcome = self.machine.apply(index, c.encode(command))
        self.applied.advance(index)
        return outcome


class FakeImages:
    """Every host has the one image."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def path(self, sha256: str) -> Path:
        return self._path

    @asynccontextmanager
    async def hold(self, sha256: str, **_: Any) -> AsyncIterator[Path]:
        yield self._path

    async def fetch_if_missing(self, sha256: str, told: Any = None) -> None:
        """It is there."""


def no_streams() -> ImageStreams:
    """Return the streams of a host that has every image, and therefore never starts a stream."""
    return ImageStreams(cast("StreamPorts", None))


class FakeTunnels:
    """They lead nowhere: guests of the fake backend need none. `ready` counts `prestart`."""

    def __init__(self) -> None:
        self.ready = 0

    async def prestart(self) -> None:
        self.ready += 1

    async def admit(self, peer: str, operation: str, sockets: MigrationSockets) -> TunnelOffer:
        return TunnelOffer(node="", operation=operation, host="", port=1, ticket=b"")

    async def open(self, offer: TunnelOffer, sockets: MigrationSockets) -> FakeTunnels:
        return self

    async def wait_ended(self) -> str:
        return ""

    async def close(self) -> None:
        """Nothing is open."""


class InProcessReplicaTransport:
    """Connections for standby copies, within this process. `tamper` may put another end between."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self.admit: AdmitCallback | None = None
        self.tamper: Callable[[str, socket.socket], socket.socket] = lambda holder, end: end

    def serve(self, admit: AdmitCallback) -> None:
        self.admit = admit

    @asynccontextmanager
    async def connect(
        self, replica_node: str, uuid: str, epoch: int
    ) -> AsyncIterator[socket.socket]:
        if (admit := self._host.hosts[replica_node].replica_transport.admit) is None:
            raise BlixardError(Code.UNAVAILABLE, f"{replica_node} does not answer")
        serve = await admit(self._host.name, uuid, epoch)
        ours, theirs = socket.socketpair()
        with ours:
            serve(self.tamper(replica_node, theirs))
            yield ours


class FakeLeadership:
    """Who leads, as one host sees it; nobody else is asked for the log's members here."""

    def __init__(self, log: SharedLog, number: int) -> None:
        self._log, self._number = log, number

    def status(self) -> RaftStatus:
        return RaftStatus(
            node=self._number,
            leader=self._log.leader,
            term=self._log.terms.value,
            commit=0,
            applied=0,
            configuration=ConfState(),
        )

    async def watch_status(self) -> AsyncIterator[RaftStatus]:
        async for _ in self._log.terms.watch():
            yield self.status()


class Host:
    """One host; start and stop it, also several times."""

    def __init__(self, name: str, root: Path, log: SharedLog, hosts: dict[str, Host]) -> None:
        self.name = name
        self.log = log
        self.hosts = hosts
        self.root = root / name
        self.faults = Faults()
        self.permits = PermitFiles(self.root / "run", self.root, boot="now", issuer=f"c {name}")
        self.defects: list[BaseException] = []
        self.timeout_seconds = 60
        self.cluster_concurrency = 0
        self.tunnels = FakeTunnels()
        self.native_tls: tuple[Tunnels, NativeTls] | None = None
        """Native TLS, and the real tunnels that it needs in place of `tunnels`."""
        self.replica_transport = InProcessReplicaTransport(self)
        self.sent: list[tuple[int, bool]] = []
        self.scrub_interval_seconds = 3600.0
        self.scrubs, self.damage_found = Watermark(), Watermark()
        self.number = len(hosts) + 1
        self.layout = Layout(self.root)
        self.backend: FakeBackend
        self.migration_loop: MigrationLoop
        hosts[name] = self

    async def start(self) -> None:
        self.layout.vms.mkdir(parents=True, exist_ok=True)
        self.permits.open()
        self.backend = FakeBackend(self.root / "fake", faults=self.faults)
        await self.backend.open()
        pools = PoolAccess(
            self.name,
            self.layout,
            lambda: self.log.state,
            self.read_index,
            self.backend.drivers,
            SECRETS,
        )
        self.backend.use_rbd_pools(pools.find_connection)
        descriptions = Descriptions(
            self.name,
            lambda: self.log.state,
            lambda: DataVersion(1, self.log.applied.value),
            pools,
            SECRETS,
        )
        storage = Storage(self.backend, pools, descriptions)
        gate = make_gate(self.name, self.root, lambda: self.log.state, self.read_index, storage)
        await gate.trash.open()
        ports = ReconcilePorts(
            node=self.name,
            state=lambda: self.log.state,
            watch=self.log.applied.watch,
            read_index=self.read_index,
            propose=self.propose,
            now_ms=lambda: time.time_ns() // 1_000_000,
            files=self.layout.vm,
            images=cast("ImageReplicas", FakeImages(self.root.parent / "tiny")),
            streams=no_streams(),
            user_data=lambda record: "",
            backend=self.backend,
            volumes=VolumeFiles(self.backend, pools, gate),
            gate=gate,
            stop_timeout_seconds=self.timeout_seconds,
            pools=pools,
            descriptions=descriptions,
            permits=self.permits,
            replicas=ReplicaStore(
                self.layout,
                self.backend,
                lambda _: self.root.parent / "tiny",
                PromotionPolicy(scrub_interval_seconds=self.scrub_interval_seconds),
                pools.find_layout,
            ),
        )
        self.vm_ports = ports
        self.replicas = ports.replicas
        self.vm_locks = ports.vm_locks
        tunnels, native_tls = self.native_tls or (self.tunnels, None)
        moving = MigrationPorts(
            vms=ports,
            migration_backend=self.backend,
            call_peer=self.ask,
            tunnels=tunnels,
            native_tls=native_tls,
            permits=self.permits,
            cluster_concurrency=self.cluster_concurrency,
        )
        self.migration_loop = MigrationLoop(moving, on_failure=self.defects.append)
        self.vms = ReconcileLoop(ports, on_failure=self.defects.append)
        self.vms.on_change = self.migration_loop.on_domain_event
        plans = BatchPorts(
            state=ports.state,
            watch=ports.watch,
            propose=ports.propose,
            membership=cast("Membership", FakeLeadership(self.log, self.number)),
            age_ms=lambda: self.log.state.age_ms,
            random=os.urandom,
        )
        self.plans = BatchLoop(plans, on_failure=self.defects.append)
        self.deadlines = DeadlineLoop(plans, on_failure=self.defects.append)
        self.pools = PoolLoop(
            ports,
            images="",
            metrics=PoolMetrics(CollectorRegistry()),
            wake_vm=self.vms.wake,
            on_failure=self.defects.append,
        )
        self.pools.start()
        self.old_disks = OldDiskLoop(ports, self.layout, on_failure=self.defects.append)
        self.old_disks.start()
        self.crash_restarts = CrashRestartLoop(
            ports, on_restart=lambda: None, on_failure=self.defects.append
        )
        self.crash_restarts.start()
        standbys = ReplicationPorts(
            vms=ports,
            transport=self.replica_transport,
            now_ms=lambda: time.time_ns() // 1_000_000,
            on_sent=lambda count, whole: self.sent.append((count, whole)),
            scrub_interval_seconds=self.scrub_interval_seconds,
            scrub_bytes_per_second=1 << 40,
            on_scrubbed=lambda count: self.scrubs.advance(self.scrubs.value + 1),
            on_damage=lambda: self.damage_found.advance(self.damage_found.value + 1),
        )
        self.source_loop = ReplicationSourceLoop(standbys, on_failure=self.defects.append)
        self.target_loop = ReplicationTargetLoop(standbys, on_failure=self.defects.append)
        self.source_loop.start()
        self.target_loop.start()
        self.descriptions = DescriptionLoop(
            ports.node, ports.state, ports.watch, ports.descriptions, on_failure=self.defects.append
        )
        self.descriptions.start()
        self.vms.start()
        self.migration_loop.start()
        self.plans.start()
        self.deadlines.start()

    async def stop(self) -> None:
        await self.crash_restarts.close()
        await self.pools.close()
        await self.old_disks.close()
        await self.source_loop.close()
        self.replica_transport.admit = None
        await self.target_loop.close()
        await self.deadlines.close()
        await self.plans.close()
        await self.migration_loop.close()
        await self.vms.close()
        await self.descriptions.close()
        await self.backend.close()
        assert not self.defects, self.defects

    async def propose(self, body: c.Body) -> Outcome:
        await asyncio.sleep(0)
        return self.log.propose(body, self.name)

    async def read_index(self) -> int:
        await asyncio.sleep(0)
        return self.log.applied.value

    async def ask(self, node: str, request: Value) -> Value:
        await asyncio.sleep(0)
        migrations = self.hosts[node].migration_loop
        if isinstance(request, r.AdmitMigrationRequest):
            operation = self.log.state.operations[request.id]
            return r.AdmitMigrationReply(
                offer=await migrations.admit(operation, request.native_tls)
            )
        if isinstance(request, r.ProbeMigrationRequest):
            return r.ProbeMigrationReply(offer=migrations.answer_probe(self.name))
        return r.OperationReply()

    async def domain_state(self, uuid: str) -> DomainState | None:
        """What this host's hypervisor has of a VM."""
        found = await self.backend.observe(uuid)
        return None if found is None else found.state


class Hosts:
    """Some hosts, and VMs on them."""

    def __init__(self, root: Path, count: int = 3) -> None:
        self.log = SharedLog()
        self.by_name: dict[str, Host] = {}
        for number in range(1, count + 1):
            name = f"n{number}"
            Host(name, root, self.log, self.by_name)
            node = NodeRecord(
                name=name,
                memory_mib=4096,
                cpus=2,
                level=c.FEATURE_LEVEL,
                offer=FACTS.offer or UNSET,
            )
            self.commit(c.PutNode(node=node), name)
        self.commit(c.PutImage(image=IMAGE))
        for name in self.by_name:
            self.commit(c.HoldImage(sha256=SHA, node=name), name)
        self.commit(c.ActivateLevel(level=c.FEATURE_LEVEL))

    def __getitem__(self, name: str) -> Host:
        return self.by_name[name]

    @property
    def state(self) -> ClusterState:
        return self.log.state

    async def start(self) -> None:
        for host in self.by_name.values():
            await host.start()

    async def stop(self) -> None:
        for host in self.by_name.values():
            await host.stop()

    def commit(self, body: c.Body, proposer: str = "n1") -> Outcome:
        outcome = self.log.propose(body, proposer)
        assert outcome.code is None, outcome
        return outcome

    async def vm(
        self, name: str = "web1", *, on: bool = True, node: str = "n1", **spec: Any
    ) -> VmRecord:
        """A new VM, made and as it was ordered; `spec` has more of its settings."""
        record = VmRecord(
            name=name,
            uuid=str(uuid5(NAMESPACE_DNS, name)),
            spec=VmSpec(name=name, image="tiny:1", vcpus=1, memory_mib=64, hostname=name, **spec),
            node=node,
            image="tiny:1",
            image_sha256=SHA,
            image_format=ImageFormat.RAW,
            disk_bytes=spec.get("disk_mib", 0) << 20 or 512,
            power=Power.RUNNING if on else Power.STOPPED,
            power_generation=int(on),
            root_location=new_location(self.state, spec.get("pool", "")),
        )
        self.commit(c.CreateVm(vm=record))
        wanted = VmState.RUNNING if on else VmState.STOPPED
        await self.until(lambda: self.state.vms[record.uuid].report.state is wanted)
        return self.state.vms[record.uuid]

    def set_leader(self, name: str) -> None:
        """Another host leads from now on."""
        self.log.leader = self[name].number
        self.log.terms.advance(self.log.terms.value + 1)

    def start_operation(self, kind: OperationKind, *steps: StepRecord, **more: Any) -> str:
        """Begin an operation with several VMs; its id."""
        ends = {name: more.pop(name, "") for name in ("source", "target")}
        key = f"{len(self.state.operations) + 1:08x}"
        one = OperationRecord(
            id=key,
            kind=kind,
            vm="",
            name="",
            way=MigrationWay.LIVE,
            plan=PlanRecord(steps=steps, **more),
            **ends,
        )
        self.commit(c.BeginPlan(operation=one))
        return key

    def drain(self, node: str, **more: Any) -> str:
        """Begin to empty a node; the id of the operation."""
        steps = [
            StepRecord(vm=vm.uuid, name=vm.name, way=PlannedWay.LIVE)
            for vm in sorted(self.state.vms_on(node), key=lambda vm: vm.name)
        ]
        return self.start_operation(OperationKind.DRAIN_NODE, *steps, source=node, **more)

    def migrate(self, name: str, target: str, **more: Any) -> str:
        """Order a VM's move; the id of the operation."""
        body = plan_migration(self.state, MigrationRequest(vm=name, target=target, **more))
        key = f"{len(self.state.operations) + 1:08x}"
        self.commit(replace(body, operation=replace(body.operation, id=key)))
        return key

    async def wait_finished(self, key: str) -> OperationRecord:
        """An operation once nothing of it is left to do."""
        await self.until(lambda: self.state.operations[key].ended)
        await self.until(lambda: not self.state.operations[key].leftovers)
        return self.state.operations[key]

    async def until(self, predicate: Callable[[], bool], seconds: float = 30) -> None:
        """Wait, on changes of the state, until something holds."""
        async with asyncio.timeout(seconds):
            async for _ in self.log.applied.watch():
                if predicate():
                    return

    async def domain_states(self, uuid: str) -> dict[str, DomainState]:
        """The hosts that have a VM, and what it does there."""
        found = {name: await host.domain_state(uuid) for name, host in self.by_name.items()}
        return {name: state for name, state in found.items() if state is not None}

    async def running(self, uuid: str) -> list[str]:
        """The hosts on which a guest runs."""
        hosts = self.by_name.values()
        return [host.name for host in hosts if await host.domain_state(uuid) is DomainState.RUNNING]
