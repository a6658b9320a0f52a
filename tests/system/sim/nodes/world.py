"""A cluster of whole nodes on simulated time: processes that start and end, and who calls them."""

from __future__ import annotations

from collections.abc import Coroutine
from random import Random
from typing import Any

from blixard.consensus.core.messages import ConfState
from blixard.consensus.storage.raft.bootstrap import create_for_join
from blixard.model.command import PutNode
from blixard.model.errors import BlixardError, Code
from tests.system.sim.core_invariants import Violation
from tests.system.sim.core_observer import FIRST_INDEX, Invariants
from tests.system.sim.nodes.clients import Client, node_record, report, say
from tests.system.sim.nodes.clock import SECOND, Clock
from tests.system.sim.nodes.environment import found, identity
from tests.system.sim.nodes.history import History
from tests.system.sim.nodes.instrumented import term_on_disk
from tests.system.sim.nodes.membership import clock_loop, member_loop, reached
from tests.system.sim.nodes.network import Wires
from tests.system.sim.nodes.options import MILLISECOND, Options
from tests.system.sim.nodes.process import Node, Process, Setting
from tests.system.sim.nodes.system import Place, System

# A cluster that is left in peace has to serve again within this time.
RECOVERY_TIME = 60 * SECOND
# A client that has no answer after this time makes its call elsewhere.
CLIENT_PATIENCE = 20 * SECOND
NO_LIMIT = 10**12

_EXPECTED = {Code.UNAVAILABLE, Code.CONFLICT, Code.FAILED_PRECONDITION, Code.INTERNAL}


class World:
    """One cluster. Everything follows from one `Random`, so that a seed replays to the same end."""

    def __init__(self, options: Options, random: Random, system: System) -> None:
        self.options, self.random, self._system = options, random, system
        self.clock = Clock()
        self.invariants = Invariants(self._term_on_disk)
        self.history = History()
        self.wires = Wires(self.clock, random, options, self.invariants.elections)
        self._setting = Setting(
            options=options,
            random=random,
            clock=self.clock,
            wires=self.wires,
            invariants=self.invariants,
            history=self.history,
        )
        self.nodes: dict[int, Node] = {}
        self._failure: BaseException | None = None
        # Kept as they are: one that is collected would finish what it had begun.
        self._ended: list[Process] = []
        self._quiet = False
        self._proofs = 0
        voters = tuple(range(1, options.voters + 1))
        for number in voters:
            node = self.nodes[number] = Node(number)
            found(Place(node.disk), number, voters, options)
            self.start(node)
        for number in range(options.clients):
            self._client(Client(number, random, self.history, right_time=options.callers_times))
        self._agents()

    # Its run.

    def run(self, events: int) -> None:
        """Go on until so many messages, timers and disk completions have come."""
        end = self.clock.events + events
        while self.clock.events < end:
            before = self.clock.events
            self._go(RECOVERY_TIME, end)
            if self.clock.events == before:
                raise Violation("nothing happens any more")

    def _go(self, time: int, events: int = NO_LIMIT) -> None:
        self.clock.go(self.clock.now + time, events)
        if self._failure is not None:
            raise self._failure

    def settle(self) -> None:
        """When all is healed and callers are quiet, all members serve and agree in time."""
        self._quiet = True
        deadline = self.clock.now + RECOVERY_TIME
        while not self._agreed():
            if self.clock.now > deadline:
                raise Violation(f"no agreement {RECOVERY_TIME // SECOND} s after the last fault")
            self._go(200 * MILLISECOND)
        for process in self.running():
            machine = process.machine
            self.history.has_state(process.number, machine.applied_index, machine.state)
            self.history.all_present(machine.applied_index, machine.state)

    def _agreed(self) -> bool:
        """Whether all members serve, and have applied all that was committed before."""
        members = self.members()
        wanted = {*members.voters, *members.learners, *members.voters_outgoing}
        for node in self.nodes.values():
            if node.number in wanted:
                self.start(node)
            else:
                self.end(node)  # who was removed is switched off
        last, self._proofs = self.invariants.commitment.last_index, 0
        for process in self.running():
            self.spawn(process, self._prove(process))
        self._go(300 * MILLISECOND)
        return self._proofs == len(wanted) and all(
            process.engine.applied_index >= last
            and (not self.options.by_table or reached(process.machine.state, members))
            for process in self.running()
        )

    async def _prove(self, process: Process) -> None:
        """A member writes, and reads what is newest."""
        await say(process, PutNode(node=node_record(process.number)), self.random)
        await process.engine.read_index()
        self._proofs += 1

    def fingerprint(self) -> tuple[int, int, int, int]:
        """Where the run has come to; equal for equal runs."""
        committed = self.invariants.commitment.last_index - FIRST_INDEX
        trace = self.wires.trace ^ self.history.trace
        return self.clock.now, self.clock.events, committed, trace

    def fail(self, failure: BaseException) -> None:
        """Something does not hold: the run ends here."""
        if self._failure is None:
            self._failure = failure
            self.clock.stop()

    # Processes.

    def running(self) -> list[Process]:
        """The processes that run."""
        return [node.process for node in self.nodes.values() if node.process is not None]

    def add(self) -> int:
        """Make and start a node that is to join; returns its number."""
        number = len(self.nodes) + 1
        node = self.nodes[number] = Node(number)
        create_for_join(Place(node.disk), identity(number))
        self.start(node)
        return number

    def start(self, node: Node) -> None:
        """Start a node's process, unless one runs."""
        if node.process is None:
            process = Process(node, self._setting, lambda why: self._halted(node, process, why))
            node.process = node.last = process
            self.invariants.commitment.restarted(node.number)
            self.wires.processes[node.number] = process
            self.spawn(process, self._serve(node, process))

    def end(self, node: Node) -> None:
        """End a node's process, wherever it is."""
        process, node.process = node.process, None
        if process is not None:
            process.end()
            self._ended.append(process)
            self._system.forget(node.disk)
            del self.wires.processes[node.number]

    def restart(self, node: Node) -> None:
        """End a node's process; a new one starts after a while."""
        self.end(node)
        self.clock.after(int(SECOND * self.random.random() ** 3), self.start, node)

    def exits(self, node: Node, process: Process) -> None:
        """A process has ended itself, and is started again."""
        process.loop.ended = True
        if node.process is process:
            # Not at once: it is still in the middle of something.
            self.clock.after(0, self._exited, node, process)

    def _exited(self, node: Node, process: Process) -> None:
        if node.process is process:
            self.restart(node)

    async def stop(self, node: Node, process: Process) -> None:
        """End a process in an orderly way."""
        if process.member_loop is not None:
            await process.member_loop.close()
        if process.clock_loop is not None:
            await process.clock_loop.close()
        await process.engine.stop()
        self.exits(node, process)

    async def _serve(self, node: Node, process: Process) -> None:
        try:
            await process.engine.start()
            process.ready = True
            if self.options.by_table:
                process.member_loop = member_loop(process, self.random, self.fail)
                process.member_loop.start()
                process.clock_loop = clock_loop(process, self.fail)
                process.clock_loop.start()
        except BlixardError as error:
            if error.code is not Code.UNAVAILABLE and not node.may_halt:
                raise Violation(f"node {node.number} does not start: {error}") from error
            self.exits(node, process)

    def _halted(self, node: Node, process: Process, reason: str) -> None:
        if not node.may_halt:
            self.fail(Violation(f"node {node.number} has halted: {reason}"))
        self.exits(node, process)

    def spawn(self, process: Process, work: Coroutine[Any, Any, None]) -> None:
        """Run something in a process; what goes wrong there, but for what may, is a violation."""
        if process.loop.ended:
            work.close()
        else:
            process.loop.take(process.loop.create_task, self._watched(process, work))

    async def _watched(self, process: Process, work: Coroutine[Any, Any, None]) -> None:
        try:
            await work
        except BlixardError as error:
            if error.code not in _EXPECTED:
                self.fail(Violation(f"node {process.number}: {error.code} {error}"))
        except Exception as error:
            self.fail(error)

    # Callers.

    def _client(self, client: Client) -> None:
        """A client makes a call, and the next one when it has an answer or has waited enough."""
        if self._quiet:
            return
        up = self.running()
        waits = [True]

        def go_on() -> None:
            if waits:
                waits.clear()
                self.clock.after(self._thinking(), self._client, client)

        async def act(process: Process) -> None:
            await client.act(process)
            go_on()

        if up:
            process = self.random.choice(up)
            self.spawn(process, act(process))
            self.clock.after(CLIENT_PATIENCE, go_on)
        else:
            go_on()

    def _agents(self) -> None:
        """Some node has seen something."""
        if self._quiet:
            return
        if up := self.running():
            process = self.random.choice(up)
            self.spawn(process, report(process, self.random))
        self.clock.after(self._thinking(), self._agents)

    def _thinking(self) -> int:
        return int(self.options.think_time * (0.5 + self.random.random()))

    # What is known of it from outside.

    def members(self) -> ConfState:
        """The configuration of whoever has applied most."""
        known = [node.last.engine for node in self.nodes.values() if node.last is not None]
        member = max(known, key=lambda engine: engine.applied_index)._member
        return ConfState() if member is None else member._applier.position.conf_state

    def _term_on_disk(self, number: int, index: int) -> int | None:
        return term_on_disk(self.nodes[number].store, index) if number in self.nodes else None
