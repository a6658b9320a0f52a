"""The leader drives operations with several VMs: drains, returns and balancing.

It runs on every node and works where that leads. All that it knows is in the state, so a new leader
goes on where the old one was; only the time without progress starts again from zero.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import NamedTuple

import structlog
from msgspec import UNSET
from msgspec.structs import replace

from blixard.aiokit.tasks import spawn
from blixard.aiokit.watermark import Watch
from blixard.consensus.raft.membership import Membership
from blixard.model.command import AdvancePlan, BeginMigration, Body
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationRecord, StepState
from blixard.model.record import Outcome
from blixard.reconcile.deadlines import Stopwatch, active_migrations, progress_of
from blixard.reconcile.plan_steps import ANY, Caps, Now
from blixard.reconcile.plan_turn import next_turn
from blixard.state.cluster import ClusterState
from blixard.state.plans import under_way

_log = structlog.get_logger(__name__)

LOOK_SECONDS = 5.0
"""How often to look where nothing changes: time alone ends a deadline, and patience."""
RETRY_SECONDS = 1.0
AGAIN_SECONDS = 10.0
"""What could not begin is not tried again for so long, unless a step has come to its end."""
_OPEN = {StepState.WAITING, StepState.RUNNING}


@dataclass(frozen=True, kw_only=True)
class PlanPorts:
    """The state, how old it is by now, the log's members, and what draws the ids of moves.

    `stop_timeout_seconds`: so long a guest has to shut down.
    """

    state: Callable[[], ClusterState]
    watch: Watch
    propose: Callable[[Body], Awaitable[Outcome]]
    membership: Membership
    age_ms: Callable[[], int]
    random: Callable[[int], bytes]
    caps: Caps = ANY
    stop_timeout_seconds: int = 120


class _Refusal(NamedTuple):
    """Why a VM's step could not begin, and until when that is taken for true."""

    reason: str
    until: float


class PlanLoop:
    """Runs until closed. `on_failure` hears of a defect in the loop itself."""

    def __init__(self, ports: PlanPorts, *, on_failure: Callable[[BaseException], None]) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._refused: dict[str, _Refusal] = {}
        self._stuck_since: float | None = None
        self._progress = Stopwatch()
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Begin; the engine must have started."""
        self._task = spawn(self._run(), name="plans", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop between steps; whoever leads next goes on."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait({self._task})

    async def _run(self) -> None:
        membership = self._ports.membership
        async for standing in membership.standings():
            self._stuck_since, self._progress = None, Stopwatch()
            while standing.leads and membership.standing().leads:
                try:
                    if not await self._go_on():
                        return
                except BlixardError as error:
                    _log.info("cannot go on with an operation", error=str(error))
                    await asyncio.sleep(RETRY_SECONDS)

    async def _go_on(self) -> bool:
        """Take the next step, or wait until there may be one; False once the node stops."""
        one = under_way(self._ports.state())
        if one is None:  # what was refused was part of the last one
            self._refused.clear()
            self._stuck_since = None
        elif await self._has_stepped(one):
            return True
        changes = self._ports.watch(lambda: _basis(self._ports.state(), one))
        await anext(changes, None)  # how it is now, and was for the decision: nothing came between
        with suppress(TimeoutError):
            async with asyncio.timeout(self._next_look()):
                return await anext(changes, None) is not None
        return True

    def _next_look(self) -> float:
        """In how many seconds to look again where nothing changes."""
        time = asyncio.get_running_loop().time()
        expiring = (max(0.0, refusal.until - time) for refusal in self._refused.values())
        return min((LOOK_SECONDS, *expiring))

    async def _has_stepped(self, one: OperationRecord) -> bool:
        """Whether there was something to do."""
        ports, time = self._ports, asyncio.get_running_loop().time()
        self._refused = {vm: old for vm, old in self._refused.items() if time < old.until}
        since = time if self._stuck_since is None else self._stuck_since
        now = Now(
            age_ms=ports.age_ms(),
            stuck_seconds=time - since,
            caps=ports.caps,
            refused={vm: old.reason for vm, old in self._refused.items()},
            stop_timeout_seconds=ports.stop_timeout_seconds,
            stalled_seconds=self._progress.unchanged_for("", _progress(ports.state(), one), time),
        )
        body, stuck, refused = next_turn(ports.state(), one, now)
        if refused:
            until = time + AGAIN_SECONDS
            self._refused |= {vm: _Refusal(why, until) for vm, why in refused.items()}
            await asyncio.sleep(0)  # others have something to do as well
            return True
        self._stuck_since = since if stuck else None
        if isinstance(body, BeginMigration):
            await self._begin(body, since)
        elif body is not None:
            if isinstance(body, AdvancePlan) and body.steps:
                self._refused.clear()  # there may be room now
            outcome = await ports.propose(body)
            if outcome.code is not None:
                _log.info("an operation went on meanwhile", id=one.id, reason=outcome.message)
                await asyncio.sleep(RETRY_SECONDS)  # what is refused changes the log as well
        return body is not None

    async def _begin(self, body: BeginMigration, since: float) -> None:
        """Begin the move of a VM. Where that is refused, the others have their turn first.

        :param since: when nothing could begin any more, should this be refused for ever.
        """
        one = replace(body.operation, id=self._ports.random(4).hex())
        outcome = await self._ports.propose(replace(body, operation=one))
        if outcome.code is not None:
            _log.info("a move cannot begin", vm=one.name, to=one.target, reason=outcome.message)
            again = RETRY_SECONDS if outcome.code is Code.CONFLICT else AGAIN_SECONDS
            until = asyncio.get_running_loop().time() + again
            self._refused[one.vm] = _Refusal(outcome.message, until)
            self._stuck_since = since


def _progress(state: ClusterState, operation: OperationRecord) -> tuple[object, ...]:
    """A value that changes with each step, and with each migration that a step may queue behind."""
    return operation.id, operation.plan, *map(progress_of, active_migrations(state))


def _basis(state: ClusterState, one: OperationRecord | None) -> tuple[object, ...]:
    """What a decision depends on beside the time: most entries of the log change nothing of it."""
    if one is None or one.plan is UNSET:
        return (state.operations,)
    vms = (state.vms.get(step.vm) for step in one.plan.steps if step.state in _OPEN)
    nodes = state.nodes, state.cordons, state.rooms, state.loads, state.placement_rules
    return (state.operations, state.wrong_clocks, *nodes, *vms)
