"""The leader's side of high availability: expires leases, and starts failovers.

The loop runs on every node, because each node measures the time since the other nodes last renewed
their leases. The loop proposes commands only while its node is the leader. All decisions are in
`blixard.scheduler.ha`.

An *armed* VM is a VM that its node will fence if the node's lease expires.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar

import structlog
from msgspec import to_builtins

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.consensus.raft.membership import Membership, RaftStatus
from blixard.model.errors import BlixardError
from blixard.model.replicated.commands import (
    BeginMigration,
    Body,
    CancelOperation,
    ResolveOperation,
)
from blixard.model.replicated.ha import (
    ExpireLease,
    ForgetHostFailures,
    LiftBan,
    NoteHostFailure,
    NoteOutageWait,
)
from blixard.model.replicated.handover import BeginHandover, CancelHandover
from blixard.model.replicated.records import Outcome
from blixard.model.vm_recovery import RecoverVm
from blixard.scheduler.ha.brakes import cluster_brake
from blixard.scheduler.ha.expiry import BmcQuery, plan_bmc_queries, plan_expiries
from blixard.scheduler.ha.failover import leases_awaiting_failover, plan_failovers
from blixard.scheduler.ha.forecast import INLINE_VMS_MAX
from blixard.scheduler.ha.forecast_inputs import have_same_hosts
from blixard.scheduler.ha.grace import plan_outage_notes
from blixard.scheduler.ha.handover import plan_handovers
from blixard.scheduler.ha.timings import HaTimings
from blixard.scheduler.ha.unstable_hosts import plan_failure_records
from blixard.scheduler.ha.watch import LeaseWatch, observe
from blixard.state.cluster import ClusterState

_log = structlog.get_logger(__name__)

T = TypeVar("T")

CHECK_SECONDS = 0.25
"""The interval between checks of the leases while any VM is armed.

A failover is delayed by up to twice this interval.
"""
IDLE_SECONDS = 1.0
HANDOVER_CHECK_MS = 1000
"""The interval between searches for VMs that are down on a reachable node."""
RETRY_SECONDS = 1.0
"""The pause after a failed proposal."""
PROPOSALS_AT_ONCE = 32
"""Hundreds of failovers in one batch would keep Raft busy for longer than an election timeout."""
BMC_PAUSE_SECONDS = 3.0
"""The pause between two queries of one BMC."""

_EVENTS: dict[type, str] = {
    ExpireLease: "lease expired",
    LiftBan: "power fencing has ended, the node may renew its lease again",
    NoteOutageWait: "a node is missing after an outage of the cluster, and gets time to return",
    NoteHostFailure: "a host has failed",
    ForgetHostFailures: "hosts have worked for long enough, and their failures are forgotten",
    BeginHandover: "a VM is down on its node, which must end the guest for a failover",
    CancelHandover: "a VM stays on its node, because its failover is no longer possible or needed",
    BeginMigration: "a VM has lost its network or is on an unstable host, and migrates away",
    CancelOperation: "a VM without its network migrates too slowly, and fails over instead",
    RecoverVm: "VM failed over",
    ResolveOperation: "finished a migration whose source is fenced",
}


@dataclass(frozen=True, kw_only=True)
class HaPorts:
    """The dependencies of `HaLeaderLoop`.

    `age_ms` reads the cluster-wide monotonic clock. `ask_bmc` queries the BMC, if any, of a node
    that has stopped renewing its lease, and proposes the lease's expiry if the host is off.
    `ask_bmc` may also cut the power of a host whose VMs cannot fail over otherwise.
    """

    state: Callable[[], ClusterState]
    membership: Membership
    read_index: Callable[[], Awaitable[int]]
    propose: Callable[[Body], Awaitable[Outcome]]
    age_ms: Callable[[], int]
    timings: HaTimings
    ask_bmc: Callable[[BmcQuery], Awaitable[None]] | None = None


class HaLeaderLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes.

    Proposals and BMC queries run in tasks of their own. These calls must not delay the periodic
    lease checks. After a long gap between two checks, the leader cannot tell whether renewals were
    possible, and so waits longer before it expires a lease.
    """

    def __init__(self, ports: HaPorts, *, on_failure: Callable[[BaseException], None]) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._watch = LeaseWatch()
        self._ready_since_ms: dict[str, int] = {}
        self._handovers_due_ms = 0
        self._applied = self._progress_ms = 0
        self._task: asyncio.Task[None] | None = None
        self._jobs: dict[str, asyncio.Task[None]] = {}

    def start(self) -> None:
        """Start the loop. The consensus engine must have started."""
        self._task = spawn(self._run(), name="high availability", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop the loop. The next leader continues."""
        await cancel_and_wait(self._task)
        for job in self._jobs.values():
            await cancel_and_wait(job)

    async def _run(self) -> None:
        while True:
            try:
                self._check()
            except BlixardError as error:  # The engine is stopping.
                _log.info("failed to check the leases", error=str(error))
            await asyncio.sleep(
                CHECK_SECONDS if self._ports.state().armed_by_node else IDLE_SECONDS
            )

    def _check(self) -> None:
        ports = self._ports
        state, status = ports.state(), ports.membership.status()
        self._jobs = {key: job for key, job in self._jobs.items() if not job.done()}
        self._watch = watch = observe(
            self._watch,
            state,
            _now_ms(),
            has_leader=self._is_log_working(state, status) and bool(status.leader),
            is_leader=status.is_leader,
            timings=ports.timings,
        )
        if not status.is_leader or not state.leases:
            self._ready_since_ms = {}
            return
        for expiry in plan_expiries(state, watch, ports.timings):
            if (key := f"lease of {expiry.node}") not in self._jobs:
                self._start(key, self._propose_all([expiry]))
        if "waits" not in self._jobs and (notes := plan_outage_notes(state, watch, ports.timings)):
            self._start("waits", self._propose_all([*notes]))
        records = plan_failure_records(state, watch, age_ms=ports.age_ms(), timings=ports.timings)
        if records and "host failures" not in self._jobs:
            self._start("host failures", self._propose_all([*records]))
        if ports.ask_bmc is not None:
            for query in plan_bmc_queries(state, watch, ports.timings):
                if (key := f"BMC of {query.node}") not in self._jobs:
                    self._start(key, self._ask_bmc(ports.ask_bmc, query))
        is_due = leases_awaiting_failover(state) or watch.now_ms >= self._handovers_due_ms
        if is_due and "failovers" not in self._jobs:
            self._start("failovers", self._fail_over(state, watch))

    async def _fail_over(self, state: ClusterState, watch: LeaseWatch) -> None:
        """Take the due failovers of fenced nodes, or else the next steps of the handovers."""
        ports = self._ports
        plan = partial(plan_failovers, state, watch, age_ms=ports.age_ms(), timings=ports.timings)
        failovers = await self._plan(state, plan) if leases_awaiting_failover(state) else None
        if failovers and not cluster_brake(ports.state(), self._watch):
            await self._propose_all([*failovers])
        elif watch.now_ms >= self._handovers_due_ms:
            await self._hand_over(ports.state(), watch.now_ms)

    async def _hand_over(self, state: ClusterState, now_ms: int) -> None:
        plan = partial(
            plan_handovers,
            state,
            self._ready_since_ms,
            now_ms=now_ms,
            age_ms=self._ports.age_ms(),
            timings=self._ports.timings,
        )
        if (handovers := await self._plan(state, plan)) is not None:
            self._ready_since_ms = handovers.ready_since_ms
            self._handovers_due_ms = now_ms + HANDOVER_CHECK_MS
            await self._propose_all([*handovers.commands])

    async def _plan(self, state: ClusterState, plan: Callable[[], T]) -> T | None:
        """Return the result of `plan`, or None if a host or the leader has changed meanwhile.

        A change of a VM needs no new plan, because the rules check each command against the VMs.
        """
        if len(state.vms) <= INLINE_VMS_MAX:
            return plan()
        leader_since_ms = self._watch.leader_since_ms
        result = await asyncio.to_thread(plan)
        is_same_leader = self._watch.leader_since_ms == leader_since_ms
        return result if is_same_leader and have_same_hosts(state, self._ports.state()) else None

    def _is_log_working(self, state: ClusterState, status: RaftStatus) -> bool:
        """Return whether this node has recently applied an entry or completed a ReadIndex.

        `status` alone does not reveal an outage. If the cluster keeps its log in etcd, a node that
        has lost contact with etcd still reports the last leader that it knew.
        """
        if status.applied != self._applied or not state.armed_by_node:
            self._applied, self._progress_ms = status.applied, _now_ms()
        quiet_ms, outage_ms = _now_ms() - self._progress_ms, self._ports.timings.outage_ms
        if 3 * quiet_ms > outage_ms and "quorum" not in self._jobs:
            self._start("quorum", self._confirm_quorum())
        return 3 * quiet_ms <= 2 * outage_ms

    async def _confirm_quorum(self) -> None:
        try:
            await self._ports.read_index()
        except BlixardError:
            await asyncio.sleep(RETRY_SECONDS)
        else:
            self._progress_ms = _now_ms()

    def _start(self, key: str, job: Coroutine[Any, Any, None]) -> None:
        self._jobs[key] = spawn(job, name=key, on_failure=self._on_failure)

    async def _propose_all(self, commands: list[Body]) -> None:
        leader_since_ms, applied = self._watch.leader_since_ms, []
        for first in range(0, len(commands), PROPOSALS_AT_ONCE):
            watch = self._watch
            if first and (
                watch.leader_since_ms != leader_since_ms
                or cluster_brake(self._ports.state(), watch)
            ):
                break
            batch = commands[first : first + PROPOSALS_AT_ONCE]
            applied += await asyncio.gather(*map(self._propose, batch))
        if not all(applied):
            await asyncio.sleep(RETRY_SECONDS)

    async def _propose(self, command: Body) -> bool:
        """Return whether the command was applied. A failed command is planned again."""
        try:
            outcome = await self._ports.propose(command)
        except BlixardError as error:
            problem = str(error)
        else:
            if outcome.code is None:
                _log.warning(_EVENTS[type(command)], **to_builtins(command))
                return True
            problem = outcome.message
        _log.info("failed to commit a failover step", command=repr(command), error=problem)
        return False

    async def _ask_bmc(self, ask: Callable[[BmcQuery], Awaitable[None]], query: BmcQuery) -> None:
        try:
            await ask(query)
        except BlixardError as error:
            _log.warning("failed to fence through the BMC", node=query.node, error=str(error))
        await asyncio.sleep(BMC_PAUSE_SECONDS)


def _now_ms() -> int:
    return int(asyncio.get_running_loop().time() * 1000)
