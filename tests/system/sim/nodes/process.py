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
from blixard.reconcile.cluster.clock_loop import ClockLoop
from blixard.reconcile.cluster.clock_skew import Clocks
from blixard.reconcile.cluster.member_loop import MemberLoop
from blixard.security.secretbox import SecretBox
from blixard.services.base.node_context import NodeContext
from blixard.services.base.pending_placements import PendingPlacements
from blixard.services.pipeline import Pipeline
from tests.system.sim.core_observer import Invariants, Watch
from tests.system.sim.nodes.clock import Clock, Loop
from tests.system.sim.nodes.disk import Disk
from tests.system.sim.nodes.history import History
from tests.system.sim.nodes.instrumented import Store, WatchedEngine, WatchedMachine
from tests.system.sim.nodes.network import Wire, Wires
from tests.system.sim.nodes.options import Options
from tests.system.sim.nodes.system import Place
from tests.system.sim.nodes.worker import DiskWorker

START_MS = 1_700_000_000_000
SLOW = 20
"""How many times as long a slow disk takes."""

_SECRETS = SecretBox(bytes(32), random=bytes)


@dataclass(frozen=True, kw_only=True)
class Setting:
    """What the nodes of one run share."""

    options: Options
    random: Random
    clock: Clock
    wires: Wires
    invariants: Invariants
    history: History


class Node:
    """What stays when a process ends: a disk, and a clock of the day that somebody may set."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.name = node_name(number)
        self.disk = Disk()
        self.slow = False
        self.ahead_ms = 0
        self.may_halt = False
        """Its disk has failed at some time."""
        self.process: Process | None = None
        self.last: Process | None = None
        """The newest one, whether it runs or not."""

    @property
    def store(self) -> Store | None:
        """What was opened last: it says what is surely on the disk."""
        return None if self.last is None else self.last.store


class Process:
    """From its start to its end, of whatever kind.

    :param on_fatal: hears why the process ends itself.
    """

    def __init__(self, node: Node, setting: Setting, on_fatal: Callable[[str], None]) -> None:
        options, random, clock = setting.options, setting.random, setting.clock
        self.number = node.number
        self.store = node.store  # until it has opened its own
        self.ready = False
        self.member_loop: MemberLoop | None = None
        self.clock_loop: ClockLoop | None = None
        self._node, self._setting = node, setting
        self._watch = Watch(node.number, setting.invariants)
        self.loop = Loop(clock, random, rate=0.95 + random.random() / 10, turn=options.turn)
        self._workers = [
            DiskWorker(clock, self.loop, node.disk, random, self._disk_time) for _ in range(2)
        ]
        workers = iter(self._workers)
        self.machine = WatchedMachine(
            node.number, setting.invariants, setting.history, self._captured
        )
        self.wire = Wire(setting.wires, self)
        self.engine = RaftEngine(
            self.machine,
            self.wire,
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
        self.node_ctx = self._core()
        self.pipeline = Pipeline(
            self.node_ctx,
            metrics=None,
            readiness=lambda: "" if self.ready else "starting",
            before_metrics=lambda: asyncio.sleep(0),
            user_name=str,
        )

    def end(self) -> None:
        """Nothing of it runs any more; what it was writing is there in part."""
        self.loop.ended = True
        for worker in self._workers:
            worker.interrupt()

    def _core(self) -> NodeContext:
        # The calls of the simulated clients touch no images and no guests.
        parts: dict[str, Any] = {field.name: None for field in fields(NodeContext)}
        parts |= {
            "node": self._node.name,
            "consensus": WatchedEngine(self.engine, self._setting.history),
            "cluster_ports": SimpleNamespace(membership=self.engine),
            "machine": self.machine,
            "now_ms": self.clocks.now_ms,
            "clocks": self.clocks,
            "random": self._setting.random.randbytes,
            "secrets": _SECRETS,
            "files": Layout(Path("/")),
            "stop_timeout_seconds": 60,
            "coming": PendingPlacements(),
        }
        return NodeContext(**{field.name: parts[field.name] for field in fields(NodeContext)})

    def _voters(self) -> tuple[int, ...]:
        return tuple(member.id for member in self.machine.state.voters())

    def right_ms(self) -> int:
        """The time of day."""
        return START_MS + self._setting.clock.now // 1000

    def _now_ms(self) -> int:
        return self.right_ms() + self._node.ahead_ms

    def _disk_time(self) -> int:
        return self._setting.options.disk_time * (SLOW if self._node.slow else 1)

    def _captured(self) -> None:
        assert self.store is not None
        self.store.capture()

    def _open_store(self) -> Store:
        store = Store.open(Place(self._node.disk), options=self._setting.options.store)
        store.watch = self._watch
        if self.store is not None:
            store.check_keeps(self.store)
        self.store = store
        return store


def node_name(number: int) -> str:
    """What a node is called."""
    return f"node-{number}"
