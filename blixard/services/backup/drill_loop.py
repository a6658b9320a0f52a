"""Starts the scheduled restore drills of this node's VMs, one at a time."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

import structlog
from msgspec.structs import replace

from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_and_wait
from blixard.model import requests as r
from blixard.model.base import Value
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationKind, OperationState
from blixard.model.replicated.backup_operations import BeginBackupOperation
from blixard.model.schedule import MESSAGE_MAX
from blixard.reconcile.backup.backup_operation import backup_record
from blixard.scheduler.backup.drills import DueDrill, next_drill
from blixard.schema.methods import BY_KEY
from blixard.services.backup.drill import SCHEDULE_TRANSPORT
from blixard.services.backup.schedule_authorization import author_of
from blixard.services.base.call import Call
from blixard.services.base.node_context import NodeContext
from blixard.state.activities import node_activities
from blixard.state.activities.kinds import NodeAction

_log = structlog.get_logger(__name__)

CHECK_SECONDS = 1.0
"""The minimum interval between two searches for a due drill."""


class DrillLoop:
    """Runs until closed.

    A drill is an ordinary call in the name of the schedule's author, so it is authorized and
    audited like a drill on request.

    :param run_call: runs a call through this node's request pipeline.
    :param on_failure: called if the loop itself crashes.
    """

    def __init__(
        self,
        node_ctx: NodeContext,
        run_call: Callable[[Call], Awaitable[Value]],
        *,
        is_ready: Callable[[], bool],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._node_ctx, self._run_call = node_ctx, run_call
        self._is_ready, self._on_failure = is_ready, on_failure
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Start the loop. The consensus engine must have started."""
        self._task = spawn_restarting(self._run, name="drills", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop the loop. A drill that has started belongs to `OperationLoop`."""
        await cancel_and_wait(self._task)

    def _watched(self) -> tuple[object, ...]:
        state = self._node_ctx.state
        paused = node_activities.blocker(state, self._node_ctx.node, NodeAction.RUN_SCHEDULES)
        if paused or not any(schedule.spec.drill for schedule in state.schedules.values()):
            return ()
        blocker = node_activities.blocker(state, self._node_ctx.node, NodeAction.DRILL)
        return state.schedules, state.runs, state.backup_operations, bool(blocker)

    async def _run(self) -> None:
        node_ctx = self._node_ctx
        async for _ in node_ctx.consensus.watch(self._watched):
            while self._watched():
                await asyncio.sleep(CHECK_SECONDS)
                if (due := next_drill(node_ctx.state, node_ctx.node)) is None:
                    break
                if self._is_ready():
                    with suppress(BlixardError):  # without a quorum, the drill stays due
                        await node_ctx.consensus.read_index()
                        await self._start(due)

    async def _start(self, due: DueDrill) -> None:
        try:
            await self._run_call(self._call_for(due))
        except BlixardError as error:
            await self._record_refusal(due, error)
        except Exception:
            # Bad data in a backup store must not crash the daemon on every attempt.
            _log.exception("unexpected error in scheduled drill")
            message = "internal error: see the daemon's log for details"
            await self._record_refusal(due, BlixardError(Code.INTERNAL, message))

    def _call_for(self, due: DueDrill) -> Call:
        author = author_of(due.schedule)
        assert author is not None, "a schedule with drills is newer than the recording of authors"
        request = r.DrillVmBackupRequest(
            name=due.vm.name,
            backup=due.backup,
            store=due.schedule.spec.store,
            console_text=due.drill.console_text,
            command=due.drill.command,
            timeout_seconds=due.drill.timeout_seconds,
        )
        return Call(
            method=BY_KEY["VmService/DrillVmBackup"],
            request=request,
            principal=author,
            transport=SCHEDULE_TRANSPORT,
            caller=due.schedule.name,
        )

    async def _record_refusal(self, due: DueDrill, error: BlixardError) -> None:
        """Record a drill that could not start as a failed operation, because no caller sees it."""
        record = replace(
            backup_record(due.vm, due.schedule.spec.store, due.backup),
            id=self._node_ctx.random(4).hex(),
            kind=OperationKind.DRILL_BACKUP,
            schedule=due.schedule.name,
            detached=True,
            state=OperationState.FAILED,
            message=f"the drill could not start: {error.message}"[:MESSAGE_MAX],
        )
        await self._node_ctx.backup_ports.propose(BeginBackupOperation(record))
