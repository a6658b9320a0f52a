"""Runs the off-site copies that are due on this node.

Every node that has the store and the bucket may ask for a run, and the log gives the run to the
first. A run is an operation. It is also cancelled when its copy is changed or deleted, or when
another node takes over.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import structlog

from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_all, cancel_and_wait_all, spawn
from blixard.model.errors import BlixardError, Code
from blixard.model.offsite import (
    BeginOffsiteRun,
    EndOffsiteRun,
    OffsiteCopyRecord,
    OffsiteResult,
)
from blixard.model.operation import OperationKind, OperationState
from blixard.model.replicated.backup_operations import BackupOperationRecord
from blixard.model.schedule import MESSAGE_MAX
from blixard.reconcile.backup.offsite_run import BucketMemory, run_offsite_copy
from blixard.reconcile.backup.operations import INTERNAL_ERROR, OperationRun, interrupted_message
from blixard.reconcile.backup.ports import BackupPorts, ScheduleAuthorizer
from blixard.scheduler.backup.offsite import start_ms_on
from blixard.state.activities import node_activities
from blixard.state.activities.kinds import NodeAction

_log = structlog.get_logger(__name__)

MAX_INTERVAL_SECONDS = 30.0
"""The maximum interval between passes, so that the loop notices a jump of the wall clock."""
RETRY_SECONDS = 2.0
"""The delay after a proposal that failed."""


class OffsiteLoop:
    """Runs until closed.

    :param on_failure: called if the loop itself crashes.
    """

    def __init__(
        self,
        ports: BackupPorts,
        authorizer: ScheduleAuthorizer,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._ports, self._authorizer, self._on_failure = ports, authorizer, on_failure
        self._wakeup = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []
        self._running: dict[str, asyncio.Task[None]] = {}
        self._memories: dict[str, BucketMemory] = {}

    def start(self) -> None:
        """Start the loop. The consensus engine must have started."""
        for work in (self._watch_state, self._run):
            self._tasks.append(
                spawn_restarting(work, name="off-site copies", on_failure=self._on_failure)
            )

    async def close(self) -> None:
        """Cancel the runs. The daemon's next start reports them as failed, and retries them."""
        await cancel_and_wait_all({*self._tasks, *self._running.values()})

    async def _watch_state(self) -> None:
        state = self._ports.state
        async for _ in self._ports.watch(
            lambda: (state().offsite_copies, state().nodes, state().restore_pause, state().catch_up)
        ):
            self._wakeup.set()

    async def _run(self) -> None:
        while True:
            self._wakeup.clear()
            delays = list(map(self._start_if_due, self._ports.state().offsite_copies.values()))
            with suppress(TimeoutError):
                async with asyncio.timeout(min(delays, default=None)):
                    await self._wakeup.wait()

    def _start_if_due(self, record: OffsiteCopyRecord) -> float:
        """Start a run if one is due, and return the seconds until the next check."""
        ports, spec, run = self._ports, record.spec, record.run
        paused = node_activities.blocker(ports.state(), ports.node, NodeAction.RUN_SCHEDULES)
        if spec.name in self._running or paused:
            return MAX_INTERVAL_SECONDS
        if run.is_running and run.node == ports.node:
            work = self._report_interruption(record)
        else:
            # A node that the spec names runs even without the settings, to report what is missing.
            can_run = spec.name in ports.stores.buckets and spec.store in ports.stores.paths
            start_ms = start_ms_on(ports.state(), record, ports.node)
            if start_ms is None or not (can_run or spec.node):
                return MAX_INTERVAL_SECONDS
            if start_ms > ports.now_ms():
                return min(MAX_INTERVAL_SECONDS, (start_ms - ports.now_ms()) / 1000)
            work = self._attempt(record)

        def on_done(_: object) -> None:
            del self._running[spec.name]
            self._wakeup.set()

        self._running[spec.name] = spawn(work, name="off-site copy", on_failure=self._on_failure)
        self._running[spec.name].add_done_callback(on_done)
        return MAX_INTERVAL_SECONDS

    async def _report_interruption(self, record: OffsiteCopyRecord) -> None:
        message = f"blixardd on {record.run.node} was stopped or disconnected during the run"
        await self._try_propose(
            EndOffsiteRun(name=record.spec.name, number=record.run.number, message=message)
        )

    async def _attempt(self, record: OffsiteCopyRecord) -> None:
        name, number = record.spec.name, record.run.number + 1
        begin = BeginOffsiteRun(name=name, number=number, expect_revision=record.revision)
        if not await self._try_propose(begin):
            return
        run: OperationRun[OffsiteResult] = self._ports.operations.start(
            f"off-site copy {name}", partial(self._copy, record)
        )
        watcher = spawn(
            self._cancel_if_superseded(run, record, number),
            name="off-site copy",
            on_failure=self._on_failure,
        )
        try:
            await asyncio.wait([run.task])
        finally:
            if not run.task.done():
                error = BlixardError(Code.UNAVAILABLE, interrupted_message(self._ports.node))
                run.stop(OperationState.FAILED, error.message, error)
            await cancel_all(watcher)
            await asyncio.wait([run.task])
        await self._try_propose(_end_of(run, name, number))

    async def _copy(
        self, copy: OffsiteCopyRecord, run: OperationRun[OffsiteResult]
    ) -> OffsiteResult:
        spec, protected_ids = copy.spec, partial(self._authorizer.protected_ids, copy)
        record = BackupOperationRecord(
            id="",
            kind=OperationKind.OFFSITE_COPY,
            node=self._ports.node,
            name="",
            vm="",
            tenant="",
            store=spec.name,
            backup="",
        )
        await run.begin(record)
        memory = self._memories.setdefault(spec.name, BucketMemory())
        result = await run_offsite_copy(self._ports, spec, memory, run.on_progress, protected_ids)
        run.notes = (
            f"{result.copied_backups} copied, {result.deleted_backups} deleted, "
            f"{result.backups} in the bucket",
        )
        return result

    async def _cancel_if_superseded(
        self, run: OperationRun[OffsiteResult], record: OffsiteCopyRecord, number: int
    ) -> None:
        state = self._ports.state
        async for _ in self._ports.watch(lambda: (state().offsite_copies,)):
            current = state().offsite_copies.get(record.spec.name)
            if current is None or current.spec != record.spec:
                run.cancel("the off-site copy was changed or deleted")
            elif current.run.number != number:
                run.cancel(f"node {current.run.node} has taken over")

    async def _try_propose(self, body: BeginOffsiteRun | EndOffsiteRun) -> bool:
        """Propose a command and return whether it was applied. A later pass retries."""
        try:
            return (await self._ports.propose(body)).code is None
        except BlixardError as error:
            _log.info("failed to record an off-site copy in the cluster state", error=str(error))
            await asyncio.sleep(RETRY_SECONDS)
            return False


def _end_of(run: OperationRun[OffsiteResult], name: str, number: int) -> EndOffsiteRun:
    if (error := run.task.exception()) is None:
        result = run.task.result()
        _log.info("off-site copy completed", bucket=name, copied=result.copied_backups)
        return EndOffsiteRun(name=name, number=number, result=result)
    if run.is_cancelled:
        return EndOffsiteRun(name=name, number=number)
    message = error.message if isinstance(error, BlixardError) else INTERNAL_ERROR
    _log.warning("off-site copy failed", bucket=name, error=message)
    return EndOffsiteRun(name=name, number=number, message=message[:MESSAGE_MAX])
