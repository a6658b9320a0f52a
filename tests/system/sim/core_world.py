"""A discrete-event simulation of Raft cores with a simulated clock, network and disks.

All randomness comes from one `Random`, so a seed always gives the same run. Messages that a node
sends to a peer in one step travel as one packet. Packets can be reordered.
"""

from __future__ import annotations

from heapq import heappop, heappush
from random import Random

from blixard.consensus.core.errors import ProposalDropped
from blixard.consensus.core.messages import (
    ConfChange,
    ConfChangeOp,
    ConfChangeSingle,
    ConfState,
    Message,
    MessageKind,
    Role,
)
from blixard.model.errors import BlixardError, Code
from tests.system.sim.core_invariants import Violation
from tests.system.sim.core_node import Node
from tests.system.sim.core_observer import FIRST_INDEX, Invariants
from tests.system.sim.core_options import MILLISECOND, SECOND, Options

_TICK, _PACKET, _DISK, _WRITE, _READ, _FAULT, _START, _RESUME, _CRASH = range(9)
_SNAP = MessageKind.SNAP
_LEADER = Role.LEADER
NODES_MAX = 7
# The limit on pending proposals per node. It bounds the backlog that recovery must commit.
CLIENTS = 100
# After the last fault, the cluster must serve requests again within this time.
RECOVERY_TIME = 60 * SECOND
RECOVERY_EVENTS = 200_000


class World:
    """One cluster of up to `NODES_MAX` nodes."""

    def __init__(self, options: Options, random: Random) -> None:
        self.options, self.random, self._roll = options, random, random.random
        self._network_delay, self._network_jitter = options.network_delay, options.network_jitter
        self.now = 0
        self.events = self._limit = 0
        self.invariants = Invariants(self._term_on_disk)
        voters = range(1, options.voters + 1)
        self.nodes = {number: self._node(number, tuple(voters)) for number in voters}
        # Incremented at each crash, so that events for an earlier incarnation are ignored.
        self._incarnations = dict.fromkeys(range(1, NODES_MAX + 1), 0)
        self._paused: dict[int, list[tuple[int, int, object]]] = {}
        self._tick_of = {n: self._random_tick() for n in range(1, NODES_MAX + 1)}
        self._cut: set[tuple[int, int]] = set()
        self._slow: set[int] = set()
        self._queue: list[tuple[int, int, int, int, object]] = []
        self._sequence = 0
        self._command = 0
        self._faults = list(options.faults), list(options.faults.values())
        self._drop, self._duplicate, self._late = options.drop, options.duplicate, options.late
        for number in voters:
            self._push(random.randrange(options.tick), _TICK, number, 0)
        self._push(0, _WRITE, 0, None)
        self._push(0, _READ, 0, None)
        if options.faults:
            self._push(options.fault_interval, _FAULT, 0, None)

    # The clock.

    def run(self, events: int) -> None:
        """Run for a number of events: messages, timers and syncs."""
        self._advance(self.events + events, 2**62, faults=True)

    def settle(self) -> None:
        """Clear all faults, and check that the cluster serves and converges in time."""
        self._cut.clear()
        self._slow.clear()
        self._drop = self._duplicate = self._late = 0.0
        for number in list(self._paused):
            self._resume(number)
        for node in self.nodes.values():
            if node.node is None:
                self._start(node)
        deadline, self._limit = self.now + RECOVERY_TIME, self.events + RECOVERY_EVENTS
        while not self._is_serving():
            if self.now > deadline:
                raise Violation(f"no agreement {RECOVERY_TIME // SECOND} s after the last fault")
            self._run_without_faults(200 * MILLISECOND)
        deadline = self.now + RECOVERY_TIME
        while not self._read_succeeds():
            if self.now > deadline:
                raise Violation(f"no read has ended in {RECOVERY_TIME // SECOND} s without faults")
        self.invariants.acknowledged.check_all_present(self.members(), self._term_on_disk)

    def _run_without_faults(self, time: int) -> None:
        """Advance the clock by ``time`` without faults."""
        self._advance(self._limit, self.now + time, faults=False)
        if self.events >= self._limit:
            raise Violation(f"{RECOVERY_EVENTS} events without settling: a message storm")

    def _is_serving(self) -> bool:
        """Propose on the leader. Return whether all members have applied all committed entries."""
        members = self.members()
        last = self.invariants.commitment.last_index
        for number, node in self.nodes.items():
            # A removed node would disrupt the others forever, so an operator stops it. The node is
            # started again if a pending change has made it a member.
            if number not in (*members.voters, *members.learners, *members.voters_outgoing):
                self._stop(node)
            elif node.node is None:
                self._start(node)
        up = [node for node in self.nodes.values() if node.node is not None]
        done = all(node.applied >= last for node in up)
        leader = self._leader()
        if leader is None:
            return False
        before = self.invariants.acknowledged.count
        self._write(leader)
        self._run_without_faults(100 * MILLISECOND)
        return done and self.invariants.acknowledged.count > before and not self._leave_joint()

    def _read_succeeds(self) -> bool:
        """Read on the leader and return whether the read completes."""
        leader = self._leader()
        context = b"" if leader is None else self._read_at(leader)
        self._run_without_faults(100 * MILLISECOND)
        return bool(context) and not self.invariants.acknowledged.is_read_pending(context)

    def _leader(self) -> Node | None:
        """Return the leader with the highest term."""
        leaders = [node for node in self.nodes.values() if self._leads(node)]
        return max(leaders, key=self._term) if leaders else None

    def _advance(self, events: int, until: int, *, faults: bool) -> None:
        queue = self._queue
        while self.events < events and queue[0][0] <= until:
            self.now, _, kind, number, payload = heappop(queue)
            self.events += 1
            if kind == _TICK:
                self._tick(number, payload)
            elif kind == _PACKET:
                self._receive(number, payload)  # type: ignore[arg-type]
            elif kind == _DISK:
                self._synced(number, payload)
            elif kind == _START:
                if self.nodes[number].node is None:
                    self._start(self.nodes[number])
            elif kind == _RESUME:
                self._resume(number)
            elif kind == _CRASH:
                self._fault_crash(self.nodes[number])
            elif kind == _WRITE:
                self._push(self._jittered(self.options.write_interval), _WRITE, 0, None)
                if faults:
                    self._write(self._pick_node())
            elif kind == _READ:
                self._push(self._jittered(self.options.read_interval), _READ, 0, None)
                self._read()
            elif faults:
                self._push(self._jittered(self.options.fault_interval), _FAULT, 0, None)
                self._fault()
            else:
                self._push(self.options.fault_interval, _FAULT, 0, None)
        if queue[0][0] > until:
            self.now = until

    def _push(self, delay: int, kind: int, number: int, payload: object) -> None:
        self._sequence += 1
        heappush(self._queue, (self.now + delay, self._sequence, kind, number, payload))

    def _jittered(self, interval: int) -> int:
        return int(interval * (0.5 + self._roll()))

    def _random_tick(self) -> int:
        # Clocks run up to 5% fast or slow.
        return int(self.options.tick * (0.95 + self.random.random() / 10))

    # Nodes.

    def _node(self, number: int, voters: tuple[int, ...]) -> Node:
        return Node(number, voters, self.options, self.invariants, self.random.randrange)

    def _term_on_disk(self, number: int, index: int) -> int | None:
        node = self.nodes.get(number)
        return None if node is None else node.disk.term_on_disk(index)

    def _tick(self, number: int, incarnation: object) -> None:
        if incarnation != self._incarnations[number] or (
            self._paused and self._defer(number, _TICK, incarnation)
        ):
            return
        node = self.nodes[number]
        core = node.node
        assert core is not None
        core.tick()
        if node.syncing is None and core.has_ready():
            self._pump(node)
        self._push(self._tick_of[number], _TICK, number, incarnation)

    def _receive(self, number: int, messages: list[Message]) -> None:
        if self._paused and self._defer(number, _PACKET, messages):
            return
        node = self.nodes[number]
        core = node.node
        if core is None:
            return
        self.events += len(messages) - 1
        for message in messages:
            try:
                core.step(message)
            except BlixardError as error:
                if error.code is Code.INTERNAL:
                    raise Violation(f"node {number}: {error}") from error
        self._pump(node)

    def _synced(self, number: int, incarnation: object) -> None:
        if incarnation != self._incarnations[number] or (
            self._paused and self._defer(number, _DISK, incarnation)
        ):
            return
        node = self.nodes[number]
        node.synced()
        self._pump(node)

    def _pump(self, node: Node) -> None:
        if node.pump():
            time = self.options.sync_time * (20 if node.number in self._slow else 1)
            self._push(self._jittered(time), _DISK, node.number, self._incarnations[node.number])
        if node.outbox:
            messages, node.outbox = node.outbox, []
            self._send(node, messages)

    def _send(self, node: Node, messages: list[Message]) -> None:
        packets: dict[int, list[Message]] = {}
        for message in messages:
            to = message.to
            if to in packets:
                packets[to].append(message)
            else:
                packets[to] = [message]
            if message.kind is _SNAP and node.node is not None:
                node.node.report_snapshot(to, self.random.random() > self._drop)
        cut, nodes = self._cut, self.nodes
        for to, packet in packets.items():
            if to in nodes and not (cut and (node.number, to) in cut):
                self._transmit(to, packet)

    def _transmit(self, to: int, packet: list[Message]) -> None:
        random = self._roll
        if self._drop and random() < self._drop:
            return
        if self._duplicate and random() < self._duplicate:
            self._push(self._delay(random()), _PACKET, to, packet)
        delay = self._network_delay + int(self._network_jitter * random())
        if self._late and random() < self._late:
            delay += self._delay(random())
        self._sequence += 1
        heappush(self._queue, (self.now + delay, self._sequence, _PACKET, to, packet))

    def _delay(self, roll: float) -> int:
        return int(100 * self.options.network_jitter * roll)

    # Clients.

    def _pick_node(self) -> Node:
        """Pick a node, usually a node that considers itself the leader."""
        if self._roll() < 0.9:
            leaders = [
                node
                for node in self.nodes.values()
                if node.node is not None and node.node.role is _LEADER
            ]
            if leaders:
                return leaders[int(self._roll() * len(leaders))]
        return self.random.choice(list(self.nodes.values()))

    def _write(self, node: Node) -> None:
        if node.node is None or node.number in self._paused or node.waiting > CLIENTS:
            return
        count = 1 if self._roll() < 0.5 else 1 + int(self._roll() * 8)
        commands = [b"%d" % (self._command + i) for i in range(count)]
        self._command += count
        try:
            node.propose(commands)
        except ProposalDropped:
            return
        self._pump(node)

    def _read(self) -> None:
        self._read_at(self._pick_node())

    def _read_at(self, node: Node) -> bytes:
        """Start a read and return its context, or b"" if it was rejected."""
        if node.node is None or node.number in self._paused:
            return b""
        self._command += 1
        context = b"%d" % self._command
        self.invariants.acknowledged.read_begins(context)
        try:
            node.node.read_index(context)
        except ProposalDropped:
            return b""
        self._pump(node)
        return context

    # Faults.

    def _fault(self) -> None:
        name = self.random.choices(*self._faults)[0]
        getattr(self, f"_fault_{name}")(self.random.choice(list(self.nodes.values())))

    def _fault_crash(self, node: Node) -> None:
        if node.node is not None and node.number not in self._paused:
            self._stop(node)
            self._push(int(SECOND // 4 * self.random.random() ** 3), _START, node.number, None)

    def _fault_blackout(self, node: Node) -> None:
        """Crash all nodes. Each restarts after a different delay."""
        for each in list(self.nodes.values()):
            self._fault_crash(each)

    def _stop(self, node: Node) -> None:
        if node.node is not None:
            node.crash(self.random.random)
            self._incarnations[node.number] += 1

    def _start(self, node: Node) -> None:
        node.start()
        self._push(self._tick_of[node.number], _TICK, node.number, self._incarnations[node.number])

    def _fault_cut(self, node: Node) -> None:
        """Cut one direction of one link."""
        self._cut.add((node.number, self.random.choice(list(self.nodes))))

    def _fault_isolate(self, node: Node) -> None:
        """Partition a node or a group of nodes from the rest, in one or both directions."""
        part = {n for n in self.nodes if n == node.number or self.random.random() < 0.25}
        both = self.random.random() < 0.7
        for member in sorted(part):
            for other in self.nodes:
                if other not in part:
                    self._cut.add((member, other))
                    if both:
                        self._cut.add((other, member))

    def _fault_heal(self, node: Node) -> None:
        self._cut.clear()
        self._slow.clear()

    def _fault_slow_disk(self, node: Node) -> None:
        self._slow.add(node.number)

    def _fault_transfer(self, node: Node) -> None:
        leader = self._pick_node()
        if leader.node is not None and leader.number not in self._paused:
            leader.node.transfer_leader(node.number)
            self._pump(leader)

    def _fault_campaign(self, node: Node) -> None:
        """Make one or two nodes campaign, and sometimes crash other voters meanwhile."""
        for each in sorted({node.number, self.random.choice(list(self.nodes))}):
            rival = self.nodes[each]
            if rival.node is not None and each not in self._paused:
                rival.node.campaign()
                self._pump(rival)
        if self.options.faults.get("crash") and self.random.random() < 0.3:
            for other in list(self.nodes.values()):
                if other is not node and self.random.random() < 0.5:
                    self._push(self._jittered(self.options.network_jitter), _CRASH, other.number, 0)

    def _fault_pause(self, node: Node) -> None:
        """Pause a node as SIGSTOP does. Its events are delivered together when it resumes."""
        if node.number not in self._paused:
            self._paused[node.number] = []
            self._push(self._jittered(SECOND), _RESUME, node.number, None)

    def _defer(self, number: int, kind: int, payload: object) -> bool:
        if number not in self._paused:
            return False
        self._paused[number].append((kind, number, payload))
        return True

    def _resume(self, number: int) -> None:
        for kind, to, payload in self._paused.pop(number, []):
            self._push(0, kind, to, payload)

    # Membership.

    def members(self) -> ConfState:
        """Return the configuration of the node with the highest applied index."""
        return max(self.nodes.values(), key=lambda node: node.applied).conf_state

    def _leads(self, node: Node) -> bool:
        return node.node is not None and node.node.role is _LEADER

    def _term(self, node: Node) -> int:
        assert node.node is not None
        return node.node.term

    def _leave_joint(self) -> bool:
        """Propose to leave a joint configuration. Return whether the configuration is joint."""
        if not self.members().voters_outgoing:
            return False
        for node in self.nodes.values():
            if self._leads(node) and node.number not in self._paused:
                self._propose_change(node, ConfChange())
        return True

    def _fault_member(self, node: Node) -> None:
        """Propose a change of one member, or of several through a joint configuration."""
        leaders = [n for n in self.nodes.values() if self._leads(n)]
        if not leaders or self._leave_joint():
            return
        count = 1 if self.random.random() < 0.6 else self.random.randrange(2, 4)
        members = self.members()
        changes = [self._change(members) for _ in range(count)]
        voters = set(members.voters)
        for change in changes:
            voters.discard(change.node)
            if change.op is ConfChangeOp.ADD_VOTER:
                voters.add(change.node)
        if voters:
            for change in changes:
                self._ensure_node(change.node)
            leader = self.random.choice(leaders)
            if leader.number not in self._paused:
                self._propose_change(leader, ConfChange(changes=tuple(changes)))

    def _change(self, members: ConfState) -> ConfChangeSingle:
        number = self.random.randrange(1, NODES_MAX + 1)
        ops = [ConfChangeOp.ADD_VOTER, ConfChangeOp.ADD_LEARNER]
        # Keep clusters from shrinking too far, because tiny clusters exercise little.
        if len(members.voters) > 2:
            ops.append(ConfChangeOp.REMOVE)
        return ConfChangeSingle(self.random.choice(ops), number)

    def _ensure_node(self, number: int) -> None:
        """Create and start a node before it is added to the cluster."""
        if number not in self.nodes:
            self.nodes[number] = self._node(number, ())
            self._push(self._tick_of[number], _TICK, number, self._incarnations[number])

    def _propose_change(self, leader: Node, change: ConfChange) -> None:
        assert leader.node is not None
        try:
            leader.node.propose_conf_change(change)
        except ProposalDropped:
            return
        self._pump(leader)

    def fingerprint(self) -> tuple[int, int, int, int]:
        """Return a summary that is equal for identical runs."""
        committed = self.invariants.commitment.last_index
        digests = sum(node.digest * number for number, node in self.nodes.items())
        return self.now, self.events, committed - FIRST_INDEX, digests
