"""The model check of high availability: its transitions, invariants and terminal states."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection, Iterator
from unittest.mock import patch

from msgspec.structs import replace
from structlog.testing import capture_logs

from blixard.model.replicated.bmc import DropBmc
from blixard.model.replicated.commands import Body
from blixard.model.replicated.ha import EndFailoverWait, NoteOutageWait, SetHaArmed
from blixard.model.standby import ReportStandbys
from blixard.state.ha.requirements import arming_blocker
from blixard.state.ha.waits import is_awaited
from tests.system.sim.ha.daemon import DaemonModel, Step
from tests.system.sim.ha.guard import GuardModel
from tests.system.sim.ha.leader import LeaderModel
from tests.system.sim.ha.log import HOME, NEWEST, WALL_CLOCK_MS, Log
from tests.system.sim.ha.world import (
    CLOSED,
    Event,
    GuardMode,
    Guest,
    Node,
    Storage,
    Transition,
    World,
    after_tick,
    powered_off,
)
from tests.system.sim.model_check import DEPTH_MAX, ModelCheck, SearchResult
from tests.system.sim.moves.cluster import VM

_DAY_MS = 86_400_000


class HaSearch(ModelCheck[World]):
    """Explores all worlds with at most `events` events of the given kinds.

    Safety: the guest never runs on n1 once the log has given the VM to another node, which may
    start its copy at any moment. Liveness: from every world, the daemon and the guard can get the
    guest running and armed again, or end the old guest, without a reset or a failover. A VM that no
    other node could run must end up disarmed, and a handover must end up confirmed.

    On a shared pool, not even a frozen process may be left, because it may have a write under way.
    On a SAN, any write can still arrive until n1 has lost its power, whatever became of the guest.

    :param has_watchdog: if false, n1 has no watchdog, and the leader may cut its power instead.
    :param has_lost_storage: whether n1 has lost the VM's storage from the start, without an event.
    """

    def __init__(
        self,
        events: int,
        kinds: Collection[Event] = tuple(Event),
        *,
        has_watchdog: bool = True,
        storage: Storage = Storage.REPLICAS,
        has_lost_storage: bool = False,
    ) -> None:
        self._is_shared = storage is not Storage.REPLICAS
        self._is_san = storage is Storage.SAN
        self._kinds = frozenset(kinds)
        self._log = log = Log(may_power_off=self._is_san or not has_watchdog, storage=storage)
        self._runner = asyncio.Runner()
        self._guard = GuardModel()
        self._daemon = DaemonModel(log, self._runner, self._delay)
        self._leader = LeaderModel(log, self._delay)
        first = log.states.first
        if has_lost_storage:
            first = log.after_fault(first, Event.STORAGE_LOSS)
        super().__init__(World(first, Node(first, has_watchdog=has_watchdog), events))

    def run(self, depth: int = DEPTH_MAX) -> SearchResult:
        guard_log = logging.getLogger("blixard.guard.service")
        with self._runner, capture_logs(), patch.object(guard_log, "disabled", new=True):
            return super().run(depth)

    def transitions(self, world: World) -> Iterator[tuple[bool, str, World]]:
        if self._is_san and world.guest is Guest.RUNNING:
            world = world._replace(has_written=True)
        for source in (
            self._guard.transitions,
            self._daemon.transitions,
            self._leader.bmc_replies,
            self._boots,
        ):
            for label, after in source(world):
                yield after.events == world.events, label, after
        for source in (self._ticks, self._leader.transitions, self._late_commits, self._events):
            for label, after in source(world):
                yield False, label, after

    def violation(self, world: World) -> str:
        if world.guest is Guest.RUNNING and (node := self._log.vm(world.log).node) != HOME:
            return f"the guest runs on {HOME} and on {node}"
        if self._is_shared and world.guest and (node := self._log.vm(world.log).node) != HOME:
            return f"a process on {HOME} can still write to the disk that {node} uses"
        if world.has_written and (node := self._log.vm(world.log).node) != HOME:
            return f"the VM fails over to {node} although {HOME} has not been off since its writes"
        return ""

    def is_terminal(self, world: World) -> bool:
        vm = self._log.vm(world.log)
        if not world.is_powered or world.guard is not GuardMode.RUNNING:
            return False
        if vm.node != HOME:
            return world.guest is Guest.OFF
        if vm.current_handover is not None:
            return vm.is_handed_over and world.guest is Guest.OFF
        blocker = arming_blocker(self._log.states[world.log], vm, WALL_CLOCK_MS)
        can_arm = not blocker and self._log.has_target(world.log)
        return world.guest is Guest.RUNNING and vm.is_armed == can_arm

    def _ticks(self, world: World) -> Iterator[Transition]:
        """Let time pass. An active guard checks at the end and at the start of each tick."""
        world = self._guard.checked(world)
        node, daemon = world.node, world.node.daemon
        if daemon is not None and daemon.renewal is not None:
            deadline, is_forwarded = daemon.renewal
            daemon = daemon._replace(renewal=(after_tick(deadline), is_forwarded))
        instructions = node.instructions._replace(deadline=after_tick(node.instructions.deadline))
        after = world._replace(
            node=node._replace(daemon=daemon, instructions=instructions),
            silence=min(world.silence + 1, self._leader.silence_max(world.log)),
            watchdog=CLOSED if world.watchdog == CLOSED else world.watchdog - 1,
        )
        if after.watchdog == 0:
            yield "time passes, and the watchdog resets n1", powered_off(after)
        else:
            yield "time passes", self._guard.checked(after)

    def _boots(self, world: World) -> Iterator[Transition]:
        if not world.is_powered:
            booted = world._replace(is_powered=True, guard=GuardMode.RUNNING)
            yield "n1 boots", booted
            if world.node.has_watchdog and (spent := self._spend(booted, Event.WATCHDOG_LOSS)):
                node = world.node._replace(has_watchdog=False)
                yield Event.WATCHDOG_LOSS.value, spent._replace(node=node)

    def _late_commits(self, world: World) -> Iterator[Transition]:
        for at, command in enumerate(world.delayed):
            rest = world._replace(delayed=world.delayed[:at] + world.delayed[at + 1 :])
            if (committed := self._log.commit(rest, command)) is not None:
                yield f"the delayed {self._log.describe(command)} is committed", committed

    def _events(self, world: World) -> Iterator[Transition]:
        if world.events:
            spent = world._replace(events=world.events - 1)
            for event, detail, after in self._possible_events(spent):
                if event in self._kinds and after != spent:
                    yield f"{event.value}{detail}", after

    def _possible_events(self, world: World) -> Iterator[tuple[Event, str, World]]:
        vm = self._log.vm(world.log)
        if vm.node == HOME:
            is_disarmed = self._log.states[world.log].ha_disarmed
            yield Event.SWITCH, "", self._request(world, SetHaArmed(armed=is_disarmed))
            for event in (Event.STORAGE_LOSS, Event.TARGET_HEALTH, Event.TARGET_CAPACITY):
                yield event, "", world._replace(log=self._log.after_fault(world.log, event))
            if self._is_san:
                yield Event.BMC_REMOVAL, "", self._request(world, DropBmc(HOME))
            replicas = tuple(
                replace(replica, taken_at_ms=0 if replica.taken_at_ms else -_DAY_MS)
                for replica in vm.kept_standbys
            )
            report = ReportStandbys(uuid=VM, epoch=vm.permit_epoch, standbys=replicas)
            if replicas:
                yield Event.REPLICA_LAG, "", self._request(world, report)
        yield from self._waits(world)
        if not world.is_powered:
            return
        yield Event.POWER_LOSS, "", powered_off(world)
        yield Event.GUARD_HANG, "", world._replace(guard=GuardMode.INACTIVE)
        if world.guard is GuardMode.RUNNING:
            yield Event.GUARD_STOP, "", world._replace(guard=GuardMode.STOPPING)
        yield Event.FREEZE_FAILURE, "", world._replace(can_freeze=False)
        if self._is_shared:
            yield Event.SLOW_EXIT, "", world._replace(can_exit=False)
        yield Event.GUEST_EXIT, "", world._replace(guest=Guest.OFF)
        if world.node.daemon is not None:
            yield Event.DAEMON_CRASH, "", _without_daemon(world)
            for label, after in self._daemon.proposing(world, Step.STOP):
                yield Event.DAEMON_STOP, f": {label}", _without_daemon(after)
            daemon = world.node.daemon._replace(is_shutting_down=True)
            yield Event.SHUTDOWN, "", world._replace(node=world.node._replace(daemon=daemon))

    def _waits(self, world: World) -> Iterator[tuple[Event, str, World]]:
        """Both events can shorten the leader's wait, and must not shorten it too much."""
        state = self._log.states[world.log]
        if HOME in state.armed_by_node:
            note = NoteOutageWait(HOME, NEWEST, waited_ms=0, wait_ms=0, measurement=0)
            yield Event.OUTAGE, "", self._request(world, note)
            if is_awaited(state, state.leases[HOME]):
                yield Event.END_WAIT, "", self._request(world, EndFailoverWait({HOME: NEWEST}))

    def _request(self, world: World, body: Body) -> World:
        return self._log.commit(world, self._log.number(body)) or world

    def _delay(self, world: World, command: int) -> World | None:
        spent = self._spend(world, Event.DELAY)
        return spent and spent._replace(delayed=tuple(sorted((*world.delayed, command))))

    def _spend(self, world: World, event: Event) -> World | None:
        if not world.events or event not in self._kinds:
            return None
        return world._replace(events=world.events - 1)


def _without_daemon(world: World) -> World:
    return world._replace(node=world.node._replace(daemon=None))
