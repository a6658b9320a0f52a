"""The core's nodes on a simulated clock, network and disk: events in order of time.

Everything follows from one `Random`, so that a seed replays to the same end. What a node sends
to another at once travels together, as on a stream; packets overtake each other freely.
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
# So many proposals may wait at one node: what is not committed has to be caught up later.
CLIENTS = 100
# A cluster that is left in peace has to serve again within this time.
RECOVERY_TIME = 60 * SECOND
RECOVERY_EVENTS = 200_000


class World:
    """One cluster of up to `NODES_MAX` nodes."""

    def __init__(self, options: Options, random: Random) -> None:
        self.options, self.random, self._luck = options, random, random.random
        self._network_delay, self._network_jitter = options.network_delay, options.network_jitter
        self.now = 0
        self.events = self._limit = 0
        self.invariants = Invariants(self._term_on_disk)
        voters = range(1, options.voters + 1)
        self.nodes = {number: self._node(number, tuple(voters)) for number in voters}
        # A number for each life: what was meant for an earlier one is passed over.
        self._lives = dict.fromkeys(range(1, NODES_MAX + 1), 0)
        self._paused: dict[int, list[tuple[int, int, object]]] = {}
        self._tick_of = {n: self._drawn_tick() for n in range(1, NODES_MAX + 1)}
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
        """Go on until so many messages, timers and syncs have come."""
        self._go(self.events + events, 2**62, faults=True)

    def settle(self) -> None:
        """Heal everything; the cluster has to serve, and all members to agree, in time."""
        self._cut.clear()
        self._slow.clear()
        self._drop = self._duplicate = self._late = 0.0
        for number in list(self._paused):
            self._resume(number)
        for node in self.nodes.values():
            if node.node is None:
                self._start(node)
        deadline, self._limit = self.now + RECOVERY_TIME, self.events + RECOVERY_EVENTS
        while not self._served():
            if self.now > deadline:
                raise Violation(f"no agreement {RECOVERY_TIME // SECOND} s after the last fault")
            self._rest(200 * MILLISECOND)
        deadline = self.now + RECOVERY_TIME
        while not self._read_ends():
            if self.now > deadline:
                raise Violation(f"no read has ended in {RECOVERY_TIME // SECOND} s of peace")
        self.invariants.acknowledged.all_present(self.members(), self._term_on_disk)

    def _rest(self, time: int) -> None:
        """Let ``time`` pass without faults."""
        self._go(self._limit, self.now + time, faults=False)
        if self.events >= self._limit:
            raise Violation(f"{RECOVERY_EVENTS} events and no rest: a storm of messages")

    def _served(self) -> bool:
        """Propose through the leader; whether all members have applied all that is committed."""
        members = self.members()
        last = self.invariants.commitment.last_index
        for number, node in self.nodes.items():
            # Who was removed would disturb the others for ever: somebody has switched it off, and
            # on again where a change that was under way has made it a member.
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
        self._rest(100 * MILLISECOND)
        return done and self.invariants.acknowledged.count > before and not self._leave()

    def _read_ends(self) -> bool:
        """Read through the leader; whether the read passes."""
        leader = self._leader()
        context = b"" if leader is None else self._read_at(leader)
        self._rest(100 * MILLISECOND)
        return bool(context) and not self.invariants.acknowledged.read_waits(context)

    def _leader(self) -> Node | None:
        """Who leads in the newest term."""
        leaders = [node for node in self.nodes.values() if self._leads(node)]
        return max(leaders, key=self._term) if leaders else None

    def _go(self, events: int, until: int, *, faults: bool) -> None:
        queue = self._queue
        while self.events < events and queue[0][0] <= until:
            self.now, _, kind, number, what = heappop(queue)
            self.events += 1
            if kind == _TICK:
                self._tick(number, what)
            elif kind == _PACKET:
                self._receive(number, what)  # type: ignore[arg-type]
            elif kind == _DISK:
                self._synced(number, what)
            elif kind == _START:
                if self.nodes[number].node is None:
                    self._start(self.nodes[number])
            elif kind == _RESUME:
                self._resume(number)
            elif kind == _CRASH:
                self._fault_crash(self.nodes[number])
            elif kind == _WRITE:
                self._push(self._around(self.options.write_interval), _WRITE, 0, None)
                if faults:
                    self._write(self._somebody())
            elif kind == _READ:
                self._push(self._around(self.options.read_interval), _READ, 0, None)
                self._read()
            elif faults:
                self._push(self._around(self.options.fault_interval), _FAULT, 0, None)
                self._fault()
            else:
                self._push(self.options.fault_interval, _FAULT, 0, None)
        if queue[0][0] > until:
            self.now = until

    def _push(self, delay: int, kind: int, number: int, what: object) -> None:
        self._sequence += 1
        heappush(self._queue, (self.now + delay, self._sequence, kind, number, what))

    def _around(self, interval: int) -> int:
        return int(interval * (0.5 + self._luck()))

    def _drawn_tick(self) -> int:
        # Clocks run up to 5% fast or slow.
        return int(self.options.tick * (0.95 + self.random.random() / 10))

    # Nodes.

    def _node(self, number: int, voters: tuple[int, ...]) -> Node:
        return Node(number, voters, self.options, self.invariants, self.random.randrange)

    def _term_on_disk(self, number: int, index: int) -> int | None:
        node = self.nodes.get(number)
        return None if node is None else node.disk.term_on_disk(index)

    def _tick(self, number: int, life: object) -> None:
        if life != self._lives[number] or (self._paused and self._defer(number, _TICK, life)):
            return
        node = self.nodes[number]
        core = node.node
        assert core is not None
        core.tick()
        if node.syncing is None and core.has_ready():
            self._pump(node)
        self._push(self._tick_of[number], _TICK, number, life)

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

    def _synced(self, number: int, life: object) -> None:
        if life != self._lives[number] or (self._paused and self._defer(number, _DISK, life)):
            return
        node = self.nodes[number]
        node.synced()
        self._pump(node)

    def _pump(self, node: Node) -> None:
        if node.pump():
            time = self.options.sync_time * (20 if node.number in self._slow else 1)
            self._push(self._around(time), _DISK, node.number, self._lives[node.number])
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
                self._carry(to, packet)

    def _carry(self, to: int, packet: list[Message]) -> None:
        random = self._luck
        if self._drop and random() < self._drop:
            return
        if self._duplicate and random() < self._duplicate:
            self._push(self._delay(random()), _PACKET, to, packet)
        delay = self._network_delay + int(self._network_jitter * random())
        if self._late and random() < self._late:
            delay += self._delay(random())
        self._sequence += 1
        heappush(self._queue, (self.now + delay, self._sequence, _PACKET, to, packet))

    def _delay(self, luck: float) -> int:
        return int(100 * self.options.network_jitter * luck)

    # Clients.

    def _somebody(self) -> Node:
        """Most often a node that takes itself for the leader, sometimes any one."""
        if self._luck() < 0.9:
            leaders = [
                node
                for node in self.nodes.values()
                if node.node is not None and node.node.role is _LEADER
            ]
            if leaders:
                return leaders[int(self._luck() * len(leaders))]
        return self.random.choice(list(self.nodes.values()))

    def _write(self, node: Node) -> None:
        if node.node is None or node.number in self._paused or node.waiting > CLIENTS:
            return
        count = 1 if self._luck() < 0.5 else 1 + int(self._luck() * 8)
        commands = [b"%d" % (self._command + i) for i in range(count)]
        self._command += count
        try:
            node.propose(commands)
        except ProposalDropped:
            return
        self._pump(node)

    def _read(self) -> None:
        self._read_at(self._somebody())

    def _read_at(self, node: Node) -> bytes:
        """Begin a read, and say which; empty where it was refused."""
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
        """The power of the whole cluster fails, for longer here than there."""
        for each in list(self.nodes.values()):
            self._fault_crash(each)

    def _stop(self, node: Node) -> None:
        if node.node is not None:
            node.crash(self.random.random)
            self._lives[node.number] += 1

    def _start(self, node: Node) -> None:
        node.start()
        self._push(self._tick_of[node.number], _TICK, node.number, self._lives[node.number])

    def _fault_cut(self, node: Node) -> None:
        """One direction of one link."""
        self._cut.add((node.number, self.random.choice(list(self.nodes))))

    def _fault_isolate(self, node: Node) -> None:
        """A node, or a part of the cluster, from the rest: one way or both."""
        part = {n for n in self.nodes if n == node.number or self.random.random() < 0.25}
        both = self.random.random() < 0.7
        for one in sorted(part):
            for other in self.nodes:
                if other not in part:
                    self._cut.add((one, other))
                    if both:
                        self._cut.add((other, one))

    def _fault_heal(self, node: Node) -> None:
        self._cut.clear()
        self._slow.clear()

    def _fault_slow_disk(self, node: Node) -> None:
        self._slow.add(node.number)

    def _fault_transfer(self, node: Node) -> None:
        leader = self._somebody()
        if leader.node is not None and leader.number not in self._paused:
            leader.node.transfer_leader(node.number)
            self._pump(leader)

    def _fault_campaign(self, node: Node) -> None:
        """One node stands for election, or two at once; sometimes their voters lose power."""
        for each in sorted({node.number, self.random.choice(list(self.nodes))}):
            rival = self.nodes[each]
            if rival.node is not None and each not in self._paused:
                rival.node.campaign()
                self._pump(rival)
        if self.options.faults.get("crash") and self.random.random() < 0.3:
            for other in list(self.nodes.values()):
                if other is not node and self.random.random() < 0.5:
                    self._push(self._around(self.options.network_jitter), _CRASH, other.number, 0)

    def _fault_pause(self, node: Node) -> None:
        """Like SIGSTOP: nothing happens for a while, then everything at once."""
        if node.number not in self._paused:
            self._paused[node.number] = []
            self._push(self._around(SECOND), _RESUME, node.number, None)

    def _defer(self, number: int, kind: int, what: object) -> bool:
        if number not in self._paused:
            return False
        self._paused[number].append((kind, number, what))
        return True

    def _resume(self, number: int) -> None:
        for kind, to, what in self._paused.pop(number, []):
            self._push(0, kind, to, what)

    # Membership.

    def members(self) -> ConfState:
        """The configuration of whoever has applied most."""
        return max(self.nodes.values(), key=lambda node: node.applied).conf_state

    def _leads(self, node: Node) -> bool:
        return node.node is not None and node.node.role is _LEADER

    def _term(self, node: Node) -> int:
        assert node.node is not None
        return node.node.term

    def _leave(self) -> bool:
        """Whether the cluster is in a joint configuration; then the leader proposes to leave."""
        if not self.members().voters_outgoing:
            return False
        for node in self.nodes.values():
            if self._leads(node) and node.number not in self._paused:
                self._propose_change(node, ConfChange())
        return True

    def _fault_member(self, node: Node) -> None:
        """A change of the configuration; one node, or several through a joint one."""
        leaders = [n for n in self.nodes.values() if self._leads(n)]
        if not leaders or self._leave():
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
                self._provide(change.node)
            leader = self.random.choice(leaders)
            if leader.number not in self._paused:
                self._propose_change(leader, ConfChange(changes=tuple(changes)))

    def _change(self, members: ConfState) -> ConfChangeSingle:
        number = self.random.randrange(1, NODES_MAX + 1)
        ops = [ConfChangeOp.ADD_VOTER, ConfChangeOp.ADD_LEARNER]
        # Do not let clusters shrink to nothing: that is where little happens.
        if len(members.voters) > 2:
            ops.append(ConfChangeOp.REMOVE)
        return ConfChangeSingle(self.random.choice(ops), number)

    def _provide(self, number: int) -> None:
        """A node has to run before it can be added."""
        if number not in self.nodes:
            self.nodes[number] = self._node(number, ())
            self._push(self._tick_of[number], _TICK, number, self._lives[number])

    def _propose_change(self, leader: Node, change: ConfChange) -> None:
        assert leader.node is not None
        try:
            leader.node.propose_conf_change(change)
        except ProposalDropped:
            return
        self._pump(leader)

    def fingerprint(self) -> tuple[int, int, int, int]:
        """Where the run has come to; equal for equal runs."""
        committed = self.invariants.commitment.last_index
        digests = sum(node.digest * number for number, node in self.nodes.items())
        return self.now, self.events, committed - FIRST_INDEX, digests
