"""A cluster of complete nodes on simulated time, with their processes and clients."""

from __future__ import annotations

from collections.abc import Coroutine
from random import Random
from typing import Any

from blixard.consensus.core.messages import ConfState
from blixard.consensus.storage.raft.bootstrap import create_for_join
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.commands import PutNode
from tests.system.sim.core_invariants import Violation
from tests.system.sim.core_observer import FIRST_INDEX, Invariants
from tests.system.sim.nodes.clients import Client, node_record, propose_command, report
from tests.system.sim.nodes.clock import SECOND, Clock
from tests.system.sim.nodes.environment import bootstrap_node, identity
from tests.system.sim.nodes.history import History
from tests.system.sim.nodes.instrumented import term_on_disk
from tests.system.sim.nodes.membership import clock_loop, configuration_matches, member_loop
from tests.system.sim.nodes.network import SimulatedNetwork
from tests.system.sim.nodes.options import MILLISECOND, Options
from tests.system.sim.nodes.process import Environment, Node, Process
from tests.system.sim.nodes.system import SimulatedPath, System

# After the last fault, the cluster must serve requests again within this time.
RECOVERY_TIME = 60 * SECOND
# A client without a response retries on another node after this time.
CLIENT_TIMEOUT = 20 * SECOND
NO_LIMIT = 10**12

_EXPECTED = {Code.UNAVAILABLE, Code.CONFLICT, Code.FAILED_PRECONDITION, Code.INTERNAL}


class World:
    """One cluster. All randomness comes from one `Random`, so a seed always gives the same run."""

    def __init__(self, options: Options, random: Random, system: System) -> None:
        self.options, self.random, self._system = options, random, system
        self.clock = Clock()
        self.invariants = Invariants(self._term_on_disk)
        self.history = History()
        self.network = SimulatedNetwork(self.clock, random, options, self.invariants.elections)
        self._environment = Environment(
            options=options,
            random=random,
            clock=self.clock,
            network=self.network,
            invariants=self.invariants,
            history=self.history,
        )
        self.nodes: dict[int, Node] = {}
        self._failure: BaseException | None = None
        # Ended processes stay referenced, because collecting them would run their cleanup code.
        self._ended: list[Process] = []
        self._quiet = False
        self._probes_passed = 0
        voters = tuple(range(1, options.voters + 1))
        for number in voters:
            node = self.nodes[number] = Node(number)
            bootstrap_node(SimulatedPath(node.disk), number, voters, options)
            self.start(node)
        for number in range(options.clients):
            self._client(
                Client(number, random, self.history, accurate_clock=options.accurate_client_clocks)
            )
        self._schedule_report()

    # Running the simulation.

    def run(self, events: int) -> None:
        """Run for a number of events: messages, timers and disk completions."""
        end = self.clock.events + events
        while self.clock.events < end:
            before = self.clock.events
            self._advance(RECOVERY_TIME, end)
            if self.clock.events == before:
                raise Violation("nothing happens any more")

    def _advance(self, time: int, events: int = NO_LIMIT) -> None:
        self.clock.advance(self.clock.now + time, events)
        if self._failure is not None:
            raise self._failure

    def settle(self) -> None:
        """Stop the clients, and check that all members serve and converge in time."""
        self._quiet = True
        deadline = self.clock.now + RECOVERY_TIME
        while not self._has_converged():
            if self.clock.now > deadline:
                raise Violation(f"no agreement {RECOVERY_TIME // SECOND} s after the last fault")
            self._advance(200 * MILLISECOND)
        for process in self.running():
            machine = process.machine
            self.history.has_state(process.number, machine.applied_index, machine.state)
            self.history.check_all_present(machine.applied_index, machine.state)

    def _has_converged(self) -> bool:
        """Return whether all members serve and have applied all previously committed entries."""
        members = self.members()
        wanted = {*members.voters, *members.learners, *members.voters_outgoing}
        for node in self.nodes.values():
            if node.number in wanted:
                self.start(node)
            else:
                self.end(node)  # a removed node is shut down
        last, self._probes_passed = self.invariants.commitment.last_index, 0
        for process in self.running():
            self.spawn(process, self._probe(process))
        self._advance(300 * MILLISECOND)
        return self._probes_passed == len(wanted) and all(
            process.engine.applied_index >= last
            and (
                not self.options.membership_by_commands
                or configuration_matches(process.machine.state, members)
            )
            for process in self.running()
        )

    async def _probe(self, process: Process) -> None:
        """Perform a write and a linearizable read on a member."""
        await propose_command(process, PutNode(node=node_record(process.number)), self.random)
        await process.engine.read_index()
        self._probes_passed += 1

    def fingerprint(self) -> tuple[int, int, int, int]:
        """Return a summary that is equal for identical runs."""
        committed = self.invariants.commitment.last_index - FIRST_INDEX
        trace = self.network.trace ^ self.history.trace
        return self.clock.now, self.clock.events, committed, trace

    def fail(self, failure: BaseException) -> None:
        """End the run with a failure."""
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
        create_for_join(SimulatedPath(node.disk), identity(number))
        self.start(node)
        return number

    def start(self, node: Node) -> None:
        """Start a node's process, unless one runs."""
        if node.process is None:
            process = Process(
                node, self._environment, lambda reason: self._halted(node, process, reason)
            )
            node.process = node.last = process
            self.invariants.commitment.restarted(node.number)
            self.network.processes[node.number] = process
            self.spawn(process, self._serve(node, process))

    def end(self, node: Node) -> None:
        """Kill a node's process."""
        process, node.process = node.process, None
        if process is not None:
            process.end()
            self._ended.append(process)
            self._system.forget(node.disk)
            del self.network.processes[node.number]

    def restart(self, node: Node) -> None:
        """End a node's process; a new one starts after a while."""
        self.end(node)
        self.clock.after(int(SECOND * self.random.random() ** 3), self.start, node)

    def exits(self, node: Node, process: Process) -> None:
        """Restart a process that has exited."""
        process.loop.ended = True
        if node.process is process:
            # Defer the restart, because the process is still in the middle of a callback.
            self.clock.after(0, self._exited, node, process)

    def _exited(self, node: Node, process: Process) -> None:
        if node.process is process:
            self.restart(node)

    async def stop(self, node: Node, process: Process) -> None:
        """Stop a process gracefully."""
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
            if self.options.membership_by_commands:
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
        """Run a coroutine in a process. An unexpected error is a violation."""
        if process.loop.ended:
            work.close()
        else:
            process.loop.submit(process.loop.create_task, self._watched(process, work))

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
        """Make a client call, and schedule the next call after the response or a timeout."""
        if self._quiet:
            return
        up = self.running()
        waits = [True]

        def schedule_next() -> None:
            if waits:
                waits.clear()
                self.clock.after(self._think_time(), self._client, client)

        async def act(process: Process) -> None:
            await client.act(process)
            schedule_next()

        if up:
            process = self.random.choice(up)
            self.spawn(process, act(process))
            self.clock.after(CLIENT_TIMEOUT, schedule_next)
        else:
            schedule_next()

    def _schedule_report(self) -> None:
        """Make a random node propose a report, and schedule the next report."""
        if self._quiet:
            return
        if up := self.running():
            process = self.random.choice(up)
            self.spawn(process, report(process, self.random))
        self.clock.after(self._think_time(), self._schedule_report)

    def _think_time(self) -> int:
        return int(self.options.think_time * (0.5 + self.random.random()))

    # Inspection.

    def members(self) -> ConfState:
        """Return the configuration of the node with the highest applied index."""
        known = [node.last.engine for node in self.nodes.values() if node.last is not None]
        member = max(known, key=lambda engine: engine.applied_index)._member
        return ConfState() if member is None else member._applier.position.conf_state

    def _term_on_disk(self, number: int, index: int) -> int | None:
        return term_on_disk(self.nodes[number].store, index) if number in self.nodes else None
