"""Faults and operator actions in a simulated cluster."""

from __future__ import annotations

from collections.abc import Callable

from blixard.consensus.core.messages import ConfChange, ConfChangeOp, ConfChangeSingle, ConfState
from blixard.model.errors import BlixardError
from blixard.model.replicated.commands import Body
from tests.system.sim.nodes.clients import propose_command
from tests.system.sim.nodes.clock import SECOND
from tests.system.sim.nodes.environment import NUMBERS
from tests.system.sim.nodes.membership import random_change
from tests.system.sim.nodes.process import Node, Process
from tests.system.sim.nodes.world import World

MEMBERS_MAX = 5
_ADD = (ConfChangeOp.ADD_VOTER, ConfChangeOp.ADD_LEARNER)


class Faults:
    """Injects the faults of one run, starting immediately. The options name the methods to call."""

    def __init__(self, world: World) -> None:
        self._world, self._random = world, world.random
        self._ended = False
        if world.options.faults:
            self._names = list(world.options.faults)
            self._weights = list(world.options.faults.values())
            self._wait()

    def end(self) -> None:
        """Stop injecting faults and repair everything."""
        self._ended = True
        self._world.network.heal()
        for node in self._world.nodes.values():
            self._repair_disk(node)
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
        """Kill the process. The page cache survives."""
        self._world.restart(node)

    def power_loss(self, node: Node) -> None:
        """Kill the process, and possibly lose unsynced writes."""
        self._world.restart(node)
        node.disk.lose_power(self._random)

    def blackout(self, node: Node) -> None:
        """Cut the power of all hosts. Each restarts after a different delay."""
        for each in self._world.nodes.values():
            self.power_loss(each)

    def restart(self, node: Node) -> None:
        """Restart the process gracefully."""
        if node.process is not None:
            self._world.spawn(node.process, self._world.stop(node, node.process))

    def pause(self, node: Node) -> None:
        """Pause a process as SIGSTOP does. Its events are delivered together when it resumes."""
        process = node.process
        if process is not None and not process.loop.paused:
            process.loop.pause()
            time = int(2 * SECOND * self._random.random())
            self._world.clock.after(time, process.loop.resume)

    def clock_jump(self, node: Node) -> None:
        """Set the node's wall clock to a different time."""
        node.ahead_ms = self._random.choice((0, 1_000, -60_000, 600_000, 86_400_000))

    def wrong_clock(self, node: Node) -> None:
        """Set the wall clock of node 1 six hours off."""
        self._world.nodes[1].ahead_ms = self._random.choice((-1, 1)) * 6 * 3_600_000

    # Disks.

    def slow_disk(self, node: Node) -> None:
        """Slow down the node's disk."""
        node.slow = True

    def full_disk(self, node: Node) -> None:
        """Leave little or no free space."""
        node.disk.free_bytes = self._random.choice((0, 100, 5_000))

    def failing_disk(self, node: Node) -> None:
        """Make the next sync fail and lose its data."""
        node.disk.fails = node.may_halt = True

    # The network.

    def cut(self, node: Node) -> None:
        """Cut one direction of one link."""
        self._world.network.cut.add((node.number, self._random.choice(list(self._world.nodes))))

    def isolate(self, node: Node) -> None:
        """Partition a node or a group of nodes from the rest, in one or both directions."""
        part = {n for n in self._world.nodes if n == node.number or self._random.random() < 0.25}
        both = self._random.random() < 0.7
        for member in part:
            for other in self._world.nodes.keys() - part:
                self._world.network.cut.add((member, other))
                if both:
                    self._world.network.cut.add((other, member))

    def heal(self, node: Node) -> None:
        """Repair all links and disks."""
        self._world.network.cut.clear()
        for each in self._world.nodes.values():
            self._repair_disk(each)

    def _repair_disk(self, node: Node) -> None:
        node.slow = node.disk.fails = False
        node.disk.free_bytes = None

    # Operator actions.

    def snapshot(self, node: Node) -> None:
        """Take a snapshot immediately."""
        if node.process is not None:
            self._world.spawn(node.process, node.process.engine.snapshot())

    def transfer(self, node: Node) -> None:
        """Transfer leadership to the node."""
        if (leader := self._leader()) is not None:
            self._world.spawn(leader, leader.engine.transfer_leadership(node.number))

    def member(self, node: Node) -> None:
        """Change the membership."""
        if not self._world.options.membership_by_commands:
            self._change_on_leader()
        elif node.process is not None and (state := node.process.machine.state).members:
            join = self._world.add if self._has_more_nodes() else None
            change = random_change(state, self._random, join)
            self._world.spawn(node.process, self._propose(node.process, change))

    async def _propose(self, process: Process, change: Body) -> None:
        await propose_command(process, change, self._random)

    def _change_on_leader(self) -> None:
        """Change one member directly on the leader, or several through a joint configuration."""
        leader, members = self._leader(), self._world.members()
        if leader is None or members.voters_outgoing:
            return
        changes = {
            change.node: change
            for change in (self._change(members) for _ in range(self._random.choice((1, 1, 1, 2))))
        }
        non_voters = {n for n, change in changes.items() if change.op is not ConfChangeOp.ADD_VOTER}
        if set(members.voters) - non_voters:
            change = ConfChange(changes=tuple(changes.values()))
            self._world.spawn(leader, self._apply(leader, change))

    async def _apply(self, leader: Process, change: ConfChange) -> None:
        await leader.engine.change_configuration(change)

    def _change(self, members: ConfState) -> ConfChangeSingle:
        current = [*members.voters, *members.learners]
        can_add = len(current) < MEMBERS_MAX and self._has_more_nodes()
        if can_add and self._random.random() < 0.5:
            return ConfChangeSingle(self._random.choice(_ADD), self._world.add())
        remove = (ConfChangeOp.REMOVE,) if len(members.voters) > 2 else ()
        return ConfChangeSingle(self._random.choice((*_ADD, *remove)), self._random.choice(current))

    def _has_more_nodes(self) -> bool:
        return len(self._world.nodes) < len(NUMBERS)

    def _leader(self) -> Process | None:
        """Return the leader with the highest term."""
        found: list[tuple[int, int]] = []
        for process in self._world.running():
            try:
                status = process.engine.status()
            except BlixardError:
                continue  # it is starting or stopping
            if status.is_leader:
                found.append((status.term, process.number))
        return self._world.nodes[max(found)[1]].process if found else None
