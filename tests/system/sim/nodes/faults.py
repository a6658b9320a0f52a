"""What goes wrong in a simulated cluster, and what its people do to it meanwhile."""

from __future__ import annotations

from collections.abc import Callable

from blixard.consensus.core.messages import ConfChange, ConfChangeOp, ConfChangeSingle, ConfState
from blixard.model.command import Body
from blixard.model.errors import BlixardError
from tests.system.sim.nodes.clients import say
from tests.system.sim.nodes.clock import SECOND
from tests.system.sim.nodes.environment import NUMBERS
from tests.system.sim.nodes.membership import drawn_change
from tests.system.sim.nodes.process import Node, Process
from tests.system.sim.nodes.world import World

MEMBERS_MAX = 5
_ADD = (ConfChangeOp.ADD_VOTER, ConfChangeOp.ADD_LEARNER)


class Faults:
    """Faults of one run, each a method that is named in its options; they begin at once."""

    def __init__(self, world: World) -> None:
        self._world, self._random = world, world.random
        self._ended = False
        if world.options.faults:
            self._names = list(world.options.faults)
            self._weights = list(world.options.faults.values())
            self._wait()

    def end(self) -> None:
        """No more of them, and everything is healed."""
        self._ended = True
        self._world.wires.heal()
        for node in self._world.nodes.values():
            self._mend(node)
            if node.process is not None and node.process.loop.paused:
                node.process.loop.resume()

    def _wait(self) -> None:
        interval = int(self._world.options.fault_interval * (0.5 + self._random.random()))
        self._world.clock.after(interval, self._next)

    def _next(self) -> None:
        if not self._ended:
            name = self._random.choices(self._names, self._weights)[0]
            fault: Callable[[Node], None] = getattr(self, name)
            fault(self._random.choice(list(self._world.nodes.values())))
            self._wait()

    # Processes and machines.

    def kill(self, node: Node) -> None:
        """The process ends; the machine keeps the page cache."""
        self._world.restart(node)

    def power_loss(self, node: Node) -> None:
        """What was not synced may be gone."""
        self._world.restart(node)
        node.disk.lose_power(self._random)

    def blackout(self, node: Node) -> None:
        """The power of all machines fails, for longer here than there."""
        for each in self._world.nodes.values():
            self.power_loss(each)

    def restart(self, node: Node) -> None:
        """An orderly end."""
        if node.process is not None:
            self._world.spawn(node.process, self._world.stop(node, node.process))

    def pause(self, node: Node) -> None:
        """Like SIGSTOP: nothing happens for a while, then everything at once."""
        process = node.process
        if process is not None and not process.loop.paused:
            process.loop.pause()
            time = int(2 * SECOND * self._random.random())
            self._world.clock.after(time, process.loop.resume)

    def clock_jump(self, node: Node) -> None:
        """Somebody sets the clock of the day."""
        node.ahead_ms = self._random.choice((0, 1_000, -60_000, 600_000, 86_400_000))

    def wrong_clock(self, node: Node) -> None:
        """The clock of one host, always the same one, is hours off."""
        self._world.nodes[1].ahead_ms = self._random.choice((-1, 1)) * 6 * 3_600_000

    # Disks.

    def slow_disk(self, node: Node) -> None:
        """It takes its time."""
        node.slow = True

    def full_disk(self, node: Node) -> None:
        """There is little room left, or none."""
        node.disk.room = self._random.choice((0, 100, 5_000))

    def failing_disk(self, node: Node) -> None:
        """The next sync fails, and what it should have written is lost."""
        node.disk.fails = node.may_halt = True

    # The network.

    def cut(self, node: Node) -> None:
        """One direction of one link."""
        self._world.wires.cut.add((node.number, self._random.choice(list(self._world.nodes))))

    def isolate(self, node: Node) -> None:
        """A node, or a part of the cluster, from the rest: one way or both."""
        part = {n for n in self._world.nodes if n == node.number or self._random.random() < 0.25}
        both = self._random.random() < 0.7
        for one in part:
            for other in self._world.nodes.keys() - part:
                self._world.wires.cut.add((one, other))
                if both:
                    self._world.wires.cut.add((other, one))

    def heal(self, node: Node) -> None:
        """All links and disks are as they should be."""
        self._world.wires.cut.clear()
        for each in self._world.nodes.values():
            self._mend(each)

    def _mend(self, node: Node) -> None:
        node.slow = node.disk.fails = False
        node.disk.room = None

    # What people ask for.

    def snapshot(self, node: Node) -> None:
        """A snapshot at once."""
        if node.process is not None:
            self._world.spawn(node.process, node.process.engine.snapshot())

    def transfer(self, node: Node) -> None:
        """Another leader."""
        if (leader := self._leader()) is not None:
            self._world.spawn(leader, leader.engine.transfer_leadership(node.number))

    def member(self, node: Node) -> None:
        """Other members."""
        if not self._world.options.by_table:
            self._tell_leader()
        elif node.process is not None and (state := node.process.machine.state).members:
            join = self._world.add if self._has_more_nodes() else None
            change = drawn_change(state, self._random, join)
            self._world.spawn(node.process, self._ask(node.process, change))

    async def _ask(self, process: Process, change: Body) -> None:
        await say(process, change, self._random)

    def _tell_leader(self) -> None:
        """One change of the log's configuration, or several through a joint one."""
        leader, members = self._leader(), self._world.members()
        if leader is None or members.voters_outgoing:
            return
        changes = {
            change.node: change
            for change in (self._change(members) for _ in range(self._random.choice((1, 1, 1, 2))))
        }
        gone = {n for n, change in changes.items() if change.op is not ConfChangeOp.ADD_VOTER}
        if set(members.voters) - gone:
            change = ConfChange(changes=tuple(changes.values()))
            self._world.spawn(leader, self._apply(leader, change))

    async def _apply(self, leader: Process, change: ConfChange) -> None:
        await leader.engine.change_configuration(change)

    def _change(self, members: ConfState) -> ConfChangeSingle:
        here = [*members.voters, *members.learners]
        room = len(here) < MEMBERS_MAX and self._has_more_nodes()
        if room and self._random.random() < 0.5:
            return ConfChangeSingle(self._random.choice(_ADD), self._world.add())
        remove = (ConfChangeOp.REMOVE,) if len(members.voters) > 2 else ()
        return ConfChangeSingle(self._random.choice((*_ADD, *remove)), self._random.choice(here))

    def _has_more_nodes(self) -> bool:
        return len(self._world.nodes) < len(NUMBERS)

    def _leader(self) -> Process | None:
        """Who leads in the newest term."""
        found: list[tuple[int, int]] = []
        for process in self._world.running():
            try:
                standing = process.engine.status()
            except BlixardError:
                continue  # it is starting or stopping
            if standing.is_leader:
                found.append((standing.term, process.number))
        return self._world.nodes[max(found)[1]].process if found else None
