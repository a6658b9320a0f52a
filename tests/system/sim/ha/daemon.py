"""The transitions of n1's daemon. The real `LeaseLoop` takes each step.

The search cannot store a running loop. Each step therefore builds a loop from the `Node`. A step
that proposes a command is run twice: up to the proposal, and again with the proposal's result.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from enum import Enum
from functools import lru_cache
from typing import Any, NamedTuple, cast
from unittest.mock import patch

from blixard.guard.messages import Instructions, Status, WatchdogRequest
from blixard.model.replicated.commands import Body
from blixard.model.replicated.ha import RenewLease
from blixard.model.replicated.records import Outcome
from blixard.reconcile.ha import lease_loop
from blixard.reconcile.ha.guard_link import GuardLink
from blixard.reconcile.ha.lease_loop import LeaseLoop
from blixard.reconcile.ha.renewal import LeasePorts
from blixard.scheduler.ha.timings import DEFAULT_LEASE_MS
from tests.system.sim.ha.log import HOME, WALL_CLOCK_MS, Log
from tests.system.sim.ha.world import NOW, TICK_SECONDS, Daemon, Guest, Node, Transition, World
from tests.system.sim.moves.cluster import VM

_TURNS_MAX = 2
"""Limits the repeated announcements of a shutdown, each of which makes a new state."""


class Step(Enum):
    """The steps that the daemon can take in any order."""

    PASS = "makes a pass"
    RENEW = "renews the lease"
    CONFIRM = "checks its handovers"
    ADMIT = "asks whether the guest may start"
    REPLY = "gets the reply to its renewal"
    STOP = "stops"
    ANNOUNCE = "announces its shutdown"


class StepResult(NamedTuple):
    """The node after a step, the command that the step proposed, and the deadline of a renewal."""

    node: Node
    command: int | None
    deadline: float
    may_start: bool


class _NoReplyError(Exception):
    """Ends a step at its proposal."""


class _Loop(LeaseLoop):
    """A lease loop for one step, which is also its own ports and its channel to the guard.

    :param committed: the state after the step's command; None to end the step at the proposal.
    """

    def __init__(self, log: Log, node: Node, committed: int | None) -> None:
        assert node.daemon is not None
        self._log, self._node, self._daemon, self._committed = log, node, node.daemon, committed
        self._spawned: list[Coroutine[Any, Any, None]] = []
        self._command: int | None = None
        self._deadline = 0.0
        unused = cast("Any", None)
        ports = LeasePorts(
            node=HOME,
            state=lambda: log.states[self._node.known],
            watch=unused,
            read_index=unused,
            propose=self._propose,
            renew_through=unused,
            now_ms=lambda: WALL_CLOCK_MS,
            lease_seconds=DEFAULT_LEASE_MS / 1000,
            watchdog=WatchdogRequest("/dev/watchdog", TICK_SECONDS),
            has_watchdog=lambda: node.has_watchdog,
        )
        super().__init__(ports, GuardLink(self, lambda: NOW), on_failure=unused)
        self._is_caught_up = node.daemon.is_caught_up
        if node.daemon.is_shutting_down:
            self.announce_shutdown()
        self.guard.acknowledged = node.daemon.acknowledged
        self.guard.refresh()
        self._refresh_vms()
        self.frozen = self.guard.frozen_guests()

    def read_instructions(self) -> Instructions:
        return self._node.instructions

    def read_status(self) -> Status | None:
        return self._node.status

    def write_instructions(self, instructions: Instructions) -> None:
        self._node = self._node._replace(instructions=instructions)

    async def take(self, step: Step) -> StepResult:
        """Take one step."""
        try:
            if step is Step.PASS:
                self._run_pass()
                for work in self._spawned:
                    await work
            elif step in (Step.RENEW, Step.ANNOUNCE):
                super()._renew_if_due()
                for work in self._spawned:
                    await work
            elif step is Step.CONFIRM:
                super()._confirm_handovers()
                for work in self._spawned:
                    await work
            elif step is Step.REPLY:
                await self._receive_reply()
            elif step is not Step.ADMIT:
                await self.close()
        except _NoReplyError:
            pass
        vm = self._log.vm(self._node.known)
        may_start = self._is_caught_up and vm.node == HOME and not self.start_blocker(vm)
        return StepResult(self._normalized(), self._command, self._deadline, may_start)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> Any:
        self._spawned.append(work)

    def _renew_if_due(self) -> None:
        """A renewal is a step of its own."""

    def _confirm_handovers(self) -> None:
        """A confirmation is a step of its own."""

    async def _renew(self, renewal: RenewLease, deadline: float) -> None:
        self._command, self._deadline = self._log.number(renewal), deadline

    async def _propose(self, body: Body) -> Outcome:
        self._command = self._log.number(body)
        if self._committed is None:
            raise _NoReplyError
        self._node = self._node._replace(known=self._committed)
        return Outcome()

    async def _receive_reply(self) -> None:
        assert self._daemon.renewal is not None
        deadline, is_forwarded = self._daemon.renewal
        self._daemon = self._daemon._replace(renewal=None)

        async def reply(*_arguments: object, **callbacks: Callable[[], object]) -> None:
            callbacks["on_forwarded" if is_forwarded else "on_direct"]()

        with patch.object(lease_loop, "send_renewal", reply):
            await super()._renew(cast("RenewLease", None), deadline)

    def _normalized(self) -> Node:
        """Return the node with serial numbers that only say whether the guard has acknowledged."""
        node, acknowledged = self._node, self.guard.acknowledged
        status = node.status
        if status is not None:
            status = status._replace(serial=int(status.serial == node.instructions.serial))
        daemon = self._daemon._replace(
            is_caught_up=self._is_caught_up,
            acknowledged=Instructions(guarded=acknowledged.guarded, lost=acknowledged.lost),
        )
        return node._replace(
            daemon=daemon, instructions=node.instructions._replace(serial=1), status=status
        )


class DaemonModel:
    """The daemon, and libvirt's hook.

    :param delay: returns the world in which a command is delayed, if the search still allows that.
    """

    def __init__(
        self, log: Log, runner: asyncio.Runner, delay: Callable[[World, int], World | None]
    ) -> None:
        self._log = log
        self._runner = runner
        self._delay = delay
        self._take = lru_cache(maxsize=None)(self._taken)

    def transitions(self, world: World) -> Iterator[Transition]:
        """Yield the transitions of the daemon and of libvirt in the absence of faults."""
        node = world.node
        if not world.is_powered:
            return
        if world.guest is Guest.OFF and world.has_permit and self.hook_allows(node.instructions):
            yield "libvirt starts the guest", world._replace(guest=Guest.RUNNING)
        if node.daemon is None:
            yield "the daemon starts", world._replace(node=node._replace(daemon=Daemon()))
            return
        caught_up = node._replace(known=world.log, daemon=node.daemon._replace(is_caught_up=True))
        yield "n1 catches up with the log", self._with_node(world, caught_up)
        yield from self.proposing(world, Step.PASS)
        if node.daemon.is_caught_up and self._log.vm(node.known).current_handover:
            yield from self.proposing(world, Step.CONFIRM)
        if node.daemon.is_shutting_down:
            yield from self._shutdown(world)
        else:
            yield from self._renewals(world)
        if node.daemon.renewal is not None:
            yield f"n1 {Step.REPLY.value}", world._replace(node=self._take(node, Step.REPLY).node)
        if not world.has_permit and self._take(node, Step.ADMIT).may_start:
            after = self._take(node, Step.ADMIT).node
            yield "n1 writes the run permit", world._replace(node=after, has_permit=True)

    def hook_allows(self, instructions: Instructions) -> bool:
        """Mirror `is_fenced` of packaging/libvirt/hooks/qemu.d/blixard."""
        is_fenced = VM in instructions.guarded and instructions.deadline <= NOW
        return not is_fenced and VM not in instructions.lost

    def proposing(self, world: World, step: Step) -> Iterator[Transition]:
        """Yield the outcomes of a step: its command is lost, delayed or committed."""
        result = self._take(world.node, step)
        sent = world._replace(node=result.node)
        yield f"n1 {step.value}", sent
        if result.command is None:
            return
        name = self._log.describe(result.command)
        if (delayed := self._delay(sent, result.command)) is not None:
            yield f"n1 {step.value}, and its {name} is delayed", delayed
        if (committed := self._log.commit(sent, result.command)) is not None:
            node = self._take(world.node, step, committed.log).node
            yield f"n1 {step.value}, and commits {name}", self._with_node(committed, node)

    def _shutdown(self, world: World) -> Iterator[Transition]:
        """The guest may take any time to stop, and a new daemon means a cancelled shutdown."""
        lease = self._log.states[world.log].leases.get(HOME)
        for label, after in self.proposing(world, Step.ANNOUNCE):
            if after.log == world.log or lease is None or lease.turn < _TURNS_MAX:
                yield label, after
        stopped = self._take(world.node, Step.STOP).node
        yield "the daemon exits", world._replace(node=stopped._replace(daemon=None))

    def _renewals(self, world: World) -> Iterator[Transition]:
        """A renewal that is committed at once is the worst case: the leader counts from then."""
        result = self._take(world.node, Step.RENEW)
        node, daemon = result.node, result.node.daemon
        if result.command is None or daemon is None:
            return
        sent = world._replace(node=node)
        if (delayed := self._delay(sent, result.command)) is not None:
            yield "n1 sends a renewal, which is delayed", delayed
        if (committed := self._log.commit(sent, result.command)) is not None:
            direct = daemon._replace(renewal=(result.deadline, False))
            after = self._with_node(committed, node._replace(known=committed.log, daemon=direct))
            yield "n1 commits a renewal", after
            forwarded = node._replace(daemon=daemon._replace(renewal=(result.deadline, True)))
            yield "another member commits a renewal of n1", committed._replace(node=forwarded)

    def _with_node(self, world: World, node: Node) -> World:
        """Update the node. The daemon removes the run permit as soon as the VM has left."""
        has_permit = world.has_permit and self._log.vm(node.known).node == HOME
        return world._replace(node=node, has_permit=has_permit)

    def _taken(self, node: Node, step: Step, committed: int | None = None) -> StepResult:
        return self._runner.run(_Loop(self._log, node, committed).take(step))
