"""One simulated process: the real engine, store, state machine and services of a node."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, fields
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any

from blixard.consensus.raft.engine import RaftEngine
from blixard.hypervisor.host.layout import Layout
from blixard.model.base import Value
from blixard.reconcile.cluster.clock_loop import ClockLoop
from blixard.reconcile.cluster.clock_skew import Clocks
from blixard.reconcile.cluster.member_loop import MemberLoop
from blixard.reconcile.host.power_progress import ProgressExchange
from blixard.security.secretbox import SecretBox
from blixard.services.base.node_context import PROPOSALS_MAX, NodeContext
from blixard.services.base.pending_placements import PendingPlacements
from blixard.services.pipeline import Pipeline
from tests.system.sim.core_observer import CoreObserver, Invariants
from tests.system.sim.nodes.clock import Clock, Loop
from tests.system.sim.nodes.disk import Disk
from tests.system.sim.nodes.history import History
from tests.system.sim.nodes.instrumented import Store, WatchedEngine, WatchedMachine
from tests.system.sim.nodes.network import NodeNetwork, SimulatedNetwork
from tests.system.sim.nodes.options import Options
from tests.system.sim.nodes.system import SimulatedPath
from tests.system.sim.nodes.worker import DiskWorker

START_MS = 1_700_000_000_000
SLOW = 20
"""The factor by which a slow disk is slower."""

_SECRETS = SecretBox(bytes(32), random=bytes)


@dataclass(frozen=True, kw_only=True)
class Environment:
    """What the nodes of one run share."""

    options: Options
    random: Random
    clock: Clock
    network: SimulatedNetwork
    invariants: Invariants
    history: History


class Node:
    """The state that outlives a process: the disk and the wall clock offset."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.name = node_name(number)
        self.disk = Disk()
        self.slow = False
        self.ahead_ms = 0
        self.may_halt = False
        """Whether its disk has ever failed, which allows the process to halt."""
        self.process: Process | None = None
        self.last: Process | None = None
        """The most recent process, whether or not it is running."""

    @property
    def store(self) -> Store | None:
        """The most recently opened store, which reflects the durable state."""
        return None if self.last is None else self.last.store


class Process:
    """One run of a node's process.

    :param on_fatal: called with the reason when the process halts.
    """

    def __init__(
        self, node: Node, environment: Environment, on_fatal: Callable[[str], None]
    ) -> None:
        options, random, clock = environment.options, environment.random, environment.clock
        self.number = node.number
        self.store = node.store  # until it has opened its own
        self.ready = False
        self.member_loop: MemberLoop | None = None
        self.clock_loop: ClockLoop | None = None
        self._node, self._environment = node, environment
        self._observer = CoreObserver(node.number, environment.invariants)
        self.loop = Loop(
            clock,
            random,
            rate=0.95 + random.random() / 10,
            callbacks_per_turn=options.callbacks_per_turn,
        )
        self._workers = [
            DiskWorker(clock, self.loop, node.disk, random, self._disk_time) for _ in range(2)
        ]
        workers = iter(self._workers)
        self.machine = WatchedMachine(
            node.number, environment.invariants, environment.history, self._captured
        )
        self.endpoint = NodeNetwork(environment.network, self)
        self.engine = RaftEngine(
            self.machine,
            self.endpoint,
            open_store=self._open_store,
            random=random.randrange,
            options=options.engine,
            on_fatal=on_fatal,
            worker=lambda name: next(workers),
        )
        self.clocks = Clocks(
            node.name,
            self._now_ms,
            monotonic=self.loop.time,
            voters=self._voters,
            local_id=lambda: node.number,
        )
        self.node_ctx = self._node_context()
        self.pipeline = Pipeline(
            self.node_ctx,
            metrics=None,
            readiness=lambda: "" if self.ready else "starting",
            before_metrics=lambda: asyncio.sleep(0),
            user_name=str,
        )

    def end(self) -> None:
        """Kill the process. Writes in progress are left incomplete."""
        self.loop.ended = True
        for worker in self._workers:
            worker.interrupt()

    def _node_context(self) -> NodeContext:
        # The simulated clients use no images and no guests, so those fields stay None.
        parts: dict[str, Any] = {field.name: None for field in fields(NodeContext)}
        parts |= {
            "node": self._node.name,
            "consensus": WatchedEngine(self.engine, self._environment.history),
            "cluster_ports": SimpleNamespace(membership=self.engine),
            "state_machine": self.machine,
            "now_ms": self.clocks.now_ms,
            "clocks": self.clocks,
            "random": self._environment.random.randbytes,
            "secrets": _SECRETS,
            "files": Layout(Path("/")),
            "image_ports": SimpleNamespace(catalog={}),
            "stop_timeout_seconds": 60,
            "pending_placements": PendingPlacements(),
            "proposal_slots": asyncio.Semaphore(PROPOSALS_MAX),
            "report_age_ms": int,
            "power_progress": _booted_nodes(),
        }
        return NodeContext(**{field.name: parts[field.name] for field in fields(NodeContext)})

    def _voters(self) -> tuple[int, ...]:
        return tuple(member.id for member in self.machine.state.voters())

    def true_time_ms(self) -> int:
        """Return the true wall clock time."""
        return START_MS + self._environment.clock.now // 1000

    def _now_ms(self) -> int:
        return self.true_time_ms() + self._node.ahead_ms

    def _disk_time(self) -> int:
        return self._environment.options.disk_time * (SLOW if self._node.slow else 1)

    def _captured(self) -> None:
        assert self.store is not None
        self.store.capture()

    def _open_store(self) -> Store:
        store = Store.open(SimulatedPath(self._node.disk), options=self._environment.options.store)
        store.watch = self._observer
        if self.store is not None:
            store.check_durability(self.store)
        self.store = store
        return store


def node_name(number: int) -> str:
    """Return the name of a node."""
    return f"node-{number}"


def _booted_nodes() -> ProgressExchange:
    """Return an exchange in which every node has finished the autostart after its boot."""

    async def call_peer(node: str, request: Value) -> Value:
        return exchange.own

    exchange = ProgressExchange(call_peer)
    exchange.set_starting(())
    return exchange
