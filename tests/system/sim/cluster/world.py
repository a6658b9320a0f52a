"""The cluster of a random run, which passes everything that happens to the checks."""

from __future__ import annotations

import asyncio
import traceback
import zlib
from collections import Counter, defaultdict
from collections.abc import Callable
from contextlib import asynccontextmanager
from functools import lru_cache
from pathlib import Path
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.aiokit.wakeup import resolve_future, wait_for_event
from blixard.client.blocking import Client
from blixard.daemon.cluster.registration import NodeRegistration
from blixard.hypervisor.fake import Faults
from blixard.hypervisor.fake.store import DomainRecord
from blixard.hypervisor.host.live_disks import draft_path
from blixard.model.base import Value
from blixard.model.cluster import Role
from blixard.model.device import DeviceBus, DeviceClassSpec
from blixard.model.network import NetworkSpec
from blixard.model.pool import PoolSpec
from blixard.model.replicated.commands import FEATURE_LEVEL, decode
from blixard.model.replicated.members import MemberRole
from blixard.model.replicated.records import NodeRecord, Outcome
from blixard.model.tenant import SHARED
from blixard.schema.methods import Method
from blixard.state.cluster import ClusterState
from blixard.state.machine import StateMachine
from tests.support.simulation.cluster import SimulatedCluster
from tests.support.simulation.host import SimulatedHost
from tests.support.simulation.hypervisor import Hypervisor
from tests.support.simulation.loop import current_process, running_loop
from tests.support.simulation.peers import ClientConnection
from tests.system.lab.sequences.model import LOCAL_POOL, SHARED_POOL
from tests.system.sim.cluster.checks.base import Check
from tests.system.sim.cluster.checks.data import DataCheck
from tests.system.sim.cluster.checks.invariants import INVARIANTS
from tests.system.sim.cluster.checks.outcomes import Outcomes
from tests.system.sim.cluster.checks.store_damage import StoreDamage
from tests.system.sim.cluster.checks.tenant_data import TenantData
from tests.system.sim.cluster.checks.tenant_effects import TenantEffects
from tests.system.sim.cluster.requests import RecordingConnection
from tests.system.sim.cluster.variants import SHAPES, WITNESS, Variant

TENANTS = ("red", "blue")
STORE, NETWORK, DEVICE_CLASS = "nas", "back", "dongle"
ADDRESSES = tuple(f"10.20.0.{number}" for number in (10, 11, 12))
"""So few that the VMs compete for them."""
_EXTENSION_SECONDS_MAX = 150


class World(SimulatedCluster):
    """A cluster with two pools and a backup store. `failure` receives the first violation."""

    settings = SimulatedCluster.settings | {
        "consensus.snapshot_every_entries": 200,
        "vm.fake_devices": ["usb:0529:0001:A1"],
        "vm.fake_cores": 3,
    }
    has_standby_addresses = True

    def __init__(self, root: Path, patch: pytest.MonkeyPatch, seed: int, variant: Variant) -> None:
        roles = {f"node{number}": role for number, role in enumerate(SHAPES[variant.shape], 1)}
        self.roles = {n: MemberRole(role.replace(WITNESS, "voter")) for n, role in roles.items()}
        self.voters = [name for name in roles if self.roles[name] is MemberRole.VOTER]
        self.hypervisors = [name for name in roles if roles[name] != WITNESS]
        self.outdated = list(roles) if variant.is_upgraded else []
        """The hosts that report the previous feature level."""
        self.loop, self.random = running_loop(), Random(f"world {seed}")
        self.failure: asyncio.Future[tuple[str, str]] = self.loop.create_future()
        self.trace: Callable[..., None] = lambda *values: None
        self.hypervisor_faults: dict[str, Faults] = defaultdict(Faults)
        self.faulty: list[str] = []
        """The hosts that a fault keeps from working with the others."""
        self.standalone: list[SimulatedHost] = []
        """The hosts that run a cluster of their own, which the steps must not reach."""
        self.recovering: list[object] = []
        """The step that restores the state. Meanwhile, the requests of other steps fail."""
        self.watchers: list[Callable[[], None]] = []
        """Called after each command, and after each change of a guest's state."""
        self.running_steps: list[Any] = []
        self.exclusive: list[object] = []
        self.fault_keepers: list[object] = []
        self.faults_ended = asyncio.Event()
        self.store_damage = StoreDamage(root / STORE)
        self.outcomes, self.final_outcomes = Counter[str](), Counter[str]()
        """What the cluster has done during the faults, and afterwards."""
        self.refused_with_advice: list[tuple[Method, Value]] = []
        self.accepted_rpcs = Counter[str]()
        self.applied_index = self.digest = 0
        """`digest` is a checksum of the times and kinds of all commands."""
        self._began_at, self._state = self.loop.now, ClusterState()
        self._tokens, self._clients = {"": "", "default": ""}, dict[tuple[str, str], Client]()
        super().__init__(root, patch)
        self.data = DataCheck(self, patch)
        self.checks: list[Check] = [*(check(self) for check in INVARIANTS), self.data]
        self.ownership = TenantData(self)
        self.checks += [self.ownership, TenantEffects(self, patch, TENANTS), Outcomes(self)]
        self._report_levels(patch)
        self._observe_log(patch)
        self._slow_down_hypervisor(patch)
        # By default, the files of an interrupted restore wait a day for a retry.
        patch.setattr("blixard.services.staging.restore_journal.KEEP_SECONDS", 60)
        patch.setattr("blixard.services.staging.restore_staging.STALE_SECONDS", 30)
        patch.setattr("blixard.hypervisor.disks.staging.STALE_SECONDS", 120)
        # Building the same paths again and again would take 5% of the CPU time.
        patch.setattr(Path, "__truediv__", lru_cache(maxsize=None)(Path.__truediv__))
        self.loop.set_exception_handler(lambda loop, context: self.trace(str(context)))

    @property
    def state(self) -> ClusterState:
        """The newest state that any node has applied."""
        return self._state

    @property
    def elapsed(self) -> float:
        return self.loop.now - self._began_at

    @property
    def tolerates_fault(self) -> bool:
        """Whether a quorum survives the fault of one more host."""
        return len(self.faulty) < len(self.voters) // 2

    def count(self, outcome: str) -> None:
        (self.final_outcomes if self.faults_ended.is_set() else self.outcomes)[outcome] += 1

    async def open(self, image_tenant: str = SHARED) -> None:
        with self._monkeypatch.context() as patch:
            for module in ("model.replicated.commands", "reconcile.cluster.members"):
                patch.setattr(f"blixard.{module}.FEATURE_LEVEL", self._level_of("node1"))
            await super().open(image_tenant)
        client, choice = self.client, self.random.choice
        for name, role in list(self.roles.items())[1:]:
            await self.add_hosts(name, role=role)
        await client.pin_image("tiny", "1", self.hypervisors)
        for name in (LOCAL_POOL, SHARED_POOL):
            (path := self.root / name).mkdir()
            is_shared = name == SHARED_POOL
            spec = PoolSpec(name=name, path=str(path), shared=is_shared, plain_directory=True)
            await client.set_pool(spec)
        await client.set_network(NetworkSpec(name=NETWORK, subnet="10.20.0.0/24"))
        dongles = DeviceClassSpec(
            name=DEVICE_CLASS, bus=DeviceBus.USB, ids=("0529:0001",), tenants=TENANTS
        )
        await client.set_device_class(dongles)
        await client.set_vm_retention(choice((0, 3600)))
        for name in TENANTS:
            self._tokens[name] = await client.create_token(name, Role.OPERATOR, tenants=[name])
        await self.until(lambda: len(self.state.leases) == len(self.hypervisors))
        await self.until(lambda: len(self.state.images["tiny:1"].holders) == len(self.hypervisors))
        self.network.latency = choice((0.0002, 0.002, 0.02))
        self.storage.store_seconds = choice((0.01, 0.3, 1))
        self.loop.thread_delay_probability = choice((0.01, 0.05, 0.2))

    def client_of(self, host: SimulatedHost, tenant: str = "") -> Client:
        """Return a blocking client of a tenant, or of an administrator."""
        if (key := (host.name, tenant)) not in self._clients:
            self._clients[key] = Client(wire=self.connect(host, self._tokens[tenant]), timeout=30)
        return self._clients[key]

    def set_token(self, tenant: str, token: str) -> None:
        """Replace a tenant's token for the steps that begin from now on."""
        self._tokens[tenant] = token
        self._clients = {key: client for key, client in self._clients.items() if key[1] != tenant}

    def begin_log(self, state: ClusterState) -> None:
        """Follow the new log of a restored state, whose indexes can repeat earlier ones."""
        self.applied_index, self._state = 0, state

    async def keep_fault(self, seconds: float) -> None:
        """Return when a fault of this duration must end."""
        await wait_for_event(self.faults_ended, seconds)
        deadline = self.loop.now + _EXTENSION_SECONDS_MAX  # A keeper may be waiting for the repair.
        while self.fault_keepers and self.loop.now < deadline:
            await asyncio.sleep(0.5)

    def fail(self, rule: str, detail: str) -> None:
        """End the run. A shortened list of steps must break the same `rule`."""
        resolve_future(self.failure, (rule, f"at {self.elapsed:.3f} s: {detail}"), None)

    def backend_options(self) -> dict[str, Any]:
        return {
            "faults": self.hypervisor_faults[current_process().host],
            "stage_seconds": self.random.choice((0.05, 0.3, 1)),
            "shutdown_seconds": self.random.choice((0.1, 2)),
        }

    def connect(self, host: SimulatedHost, token: str) -> ClientConnection:
        return RecordingConnection(host, token)

    def on_crash(self, error: BaseException) -> None:
        self.fail("unexpected exception", "".join(traceback.format_exception(error)))

    def on_domain_change(
        self, host: SimulatedHost, before: DomainRecord | None, record: DomainRecord
    ) -> None:
        has_changed = before is None or before is record or before.state is not record.state
        if has_changed:
            self.trace(f"{record.domain.name} is {record.state} on {host.name}: {record.reason}")
            self._call_watchers()
        if has_changed and host.domains.is_executing(record.domain.uuid):
            for check in self.checks:
                check.on_guest_running(host, record)

    def _new_host(self, name: str) -> SimulatedHost:
        host = super()._new_host(name)
        host.settings["node.witness"] = name not in self.hypervisors
        return host

    async def _until_reachable(self, name: str) -> None:
        if name in self.hypervisors:  # A witness has no node record.
            await super()._until_reachable(name)

    def _level_of(self, host: str) -> int:
        return FEATURE_LEVEL - (host in self.outdated)

    def _report_levels(self, patch: pytest.MonkeyPatch) -> None:
        register = NodeRegistration.register

        async def register_level(registration: NodeRegistration, node: NodeRecord) -> None:
            await register(registration, replace(node, level=self._level_of(node.name)))

        patch.setattr(NodeRegistration, "register", register_level)

    def _call_watchers(self) -> None:
        for watcher in self.watchers:
            watcher()

    def _slow_down_hypervisor(self, patch: pytest.MonkeyPatch) -> None:
        """Let boots, restores and replications take time, so that other events can meet them."""
        start, write_disk = Hypervisor.start, Hypervisor.write_disk

        async def start_slowly(backend: Hypervisor, uuid: str) -> None:
            await asyncio.sleep(self.random.choice((0, 0.3, 2)))
            await start(backend, uuid)

        @asynccontextmanager
        async def write_slowly(backend: Hypervisor, path: str, *args: Any, **more: Any) -> Any:
            is_live_copy = draft_path(path) == Path(path)
            async with write_disk(backend, path, *args, **more) as writer:
                await asyncio.sleep(self.random.choice((1, 10, 40) if is_live_copy else (0, 1, 3)))
                yield writer

        patch.setattr(Hypervisor, "start", start_slowly)
        patch.setattr(Hypervisor, "write_disk", write_slowly)

    def _observe_log(self, patch: pytest.MonkeyPatch) -> None:
        apply, decode_once = StateMachine.apply, lru_cache(maxsize=16)(decode)
        patch.setattr("blixard.state.machine.decode", decode_once)

        def apply_and_observe(machine: StateMachine, index: int, payload: bytes) -> Outcome:
            before, outcome = machine.state, apply(machine, index, payload)
            is_ours = self._state.cluster_id in {"", before.cluster_id}
            if index > self.applied_index and is_ours:
                self.applied_index, self._state = index, machine.state
                command = decode_once(payload)
                event = f"{self.loop.now} {type(command.body).__name__}"
                self.digest = zlib.crc32(event.encode(), self.digest)
                self.trace(command.proposer, command.body, outcome.message)
                for check in self.checks if outcome.code is None else ():
                    check.on_command(command, before, machine.state)
                self._call_watchers()
            return outcome

        patch.setattr(StateMachine, "apply", apply_and_observe)
