"""The control loop for batch operations: draining a node, moving its VMs back, and rebalancing.

The loop runs on every node and acts only on the leader. Its progress is stored in the replicated
state, so a new leader continues where the old one stopped. Only the stall timers restart from zero.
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

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.aiokit.watermark import Watch
from blixard.consensus.raft.membership import Membership
from blixard.model.command import AdvancePlan, BeginMigration, Body
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationRecord, StepState
from blixard.model.record import Outcome
from blixard.reconcile.drain.plan import next_turn
from blixard.reconcile.drain.steps import ANY, Caps, Now
from blixard.reconcile.migration.deadlines import Stopwatch, active_migrations, progress_of
from blixard.state.cluster import ClusterState
from blixard.state.migration.drain import under_way

_log = structlog.get_logger(__name__)

LOOK_SECONDS = 5.0
"""The poll interval while the state does not change, because deadlines and timeouts still
expire.
"""
RETRY_SECONDS = 1.0
AGAIN_SECONDS = 10.0
"""How long a refused step is not retried, unless another step changes first."""
_OPEN = {StepState.WAITING, StepState.RUNNING}


@dataclass(frozen=True, kw_only=True)
class PlanPorts:
    """The dependencies of `PlanLoop`.

    `age_ms` returns the state's current age. `random` supplies the bytes for migration IDs.
    `stop_timeout_seconds` is how long a guest may take to shut down.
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
    """Why a VM's step could not begin, and until when the step is not retried."""

    reason: str
    until: float


class PlanLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(self, ports: PlanPorts, *, on_failure: Callable[[BaseException], None]) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._refused: dict[str, _Refusal] = {}
        self._stuck_since: float | None = None
        self._progress = Stopwatch()
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Start the loop. The consensus engine must have started."""
        self._task = spawn(self._run(), name="plans", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop between steps. The next leader continues."""
        await cancel_and_wait(self._task)

    async def _run(self) -> None:
        membership = self._ports.membership
        async for standing in membership.standings():
            self._stuck_since, self._progress = None, Stopwatch()
            while standing.leads and membership.standing().leads:
                try:
                    if not await self._go_on():
                        return
                except BlixardError as error:
                    _log.info("failed to advance batch operation", error=str(error))
                    await asyncio.sleep(RETRY_SECONDS)

    async def _go_on(self) -> bool:
        """Execute the next step, or wait until one may be possible. Return False if the node
        stops.
        """
        operation = under_way(self._ports.state())
        if operation is None:  # The refusals belonged to the previous operation.
            self._refused.clear()
            self._stuck_since = None
        elif await self._has_stepped(operation):
            return True
        changes = self._ports.watch(lambda: _basis(self._ports.state(), operation))
        await anext(changes, None)  # Skip the current state, which the decision above was based on.
        with suppress(TimeoutError):
            async with asyncio.timeout(self._next_look()):
                return await anext(changes, None) is not None
        return True

    def _next_look(self) -> float:
        """Return the seconds until the next pass if the state does not change."""
        time = asyncio.get_running_loop().time()
        expiring = (max(0.0, refusal.until - time) for refusal in self._refused.values())
        return min((LOOK_SECONDS, *expiring))

    async def _has_stepped(self, operation: OperationRecord) -> bool:
        """Plan and execute the next step. Return whether there was anything to do."""
        ports, time = self._ports, asyncio.get_running_loop().time()
        self._refused = {vm: old for vm, old in self._refused.items() if time < old.until}
        since = time if self._stuck_since is None else self._stuck_since
        now = Now(
            age_ms=ports.age_ms(),
            stuck_seconds=time - since,
            caps=ports.caps,
            refused={vm: old.reason for vm, old in self._refused.items()},
            stop_timeout_seconds=ports.stop_timeout_seconds,
            stalled_seconds=self._progress.unchanged_for(
                "", _progress(ports.state(), operation), time
            ),
        )
        body, stuck, refused = next_turn(ports.state(), operation, now)
        if refused:
            until = time + AGAIN_SECONDS
            self._refused |= {vm: _Refusal(why, until) for vm, why in refused.items()}
            await asyncio.sleep(0)  # Let other tasks run.
            return True
        self._stuck_since = since if stuck else None
        if isinstance(body, BeginMigration):
            await self._begin(body, since)
        elif body is not None:
            if isinstance(body, AdvancePlan) and body.steps:
                self._refused.clear()  # Capacity may have been freed.
            outcome = await ports.propose(body)
            if outcome.code is not None:
                _log.info(
                    "batch operation step superseded", id=operation.id, reason=outcome.message
                )
                # Back off: a refused command is a log entry too.
                await asyncio.sleep(RETRY_SECONDS)
        return body is not None

    async def _begin(self, body: BeginMigration, since: float) -> None:
        """Begin a VM's migration. If it is refused, the other VMs are tried first.

        :param since: the time from which the operation counts as stuck if refusals continue.
        """
        migration = replace(body.operation, id=self._ports.random(4).hex())
        outcome = await self._ports.propose(replace(body, operation=migration))
        if outcome.code is not None:
            _log.info(
                "failed to begin migration",
                vm=migration.name,
                to=migration.target,
                reason=outcome.message,
            )
            again = RETRY_SECONDS if outcome.code is Code.CONFLICT else AGAIN_SECONDS
            until = asyncio.get_running_loop().time() + again
            self._refused[migration.vm] = _Refusal(outcome.message, until)
            self._stuck_since = since


def _progress(state: ClusterState, operation: OperationRecord) -> tuple[object, ...]:
    """Return a value that changes with each step, and each migration that a step may queue
    behind.
    """
    return operation.id, operation.plan, *map(progress_of, active_migrations(state))


def _basis(state: ClusterState, operation: OperationRecord | None) -> tuple[object, ...]:
    """Return the parts of the state that a decision depends on. Most commands change none."""
    if operation is None or operation.plan is UNSET:
        return (state.operations,)
    vms = (state.vms.get(step.vm) for step in operation.plan.steps if step.state in _OPEN)
    nodes = state.nodes, state.cordons, state.rooms, state.loads, state.placement_rules
    return (state.operations, state.wrong_clocks, *nodes, *vms)
