"""Takes the scheduled backups of this node's VMs, a few at a time.

Each attempt is recorded in the replicated state before it begins. After a crash or a migration, the
VM's node finds the attempt that has no result yet, checks whether its backup exists, and records
the result.

A run is the record of a schedule's latest backup attempt for one VM.

Expired backups are deleted after each VM's backup. Pruning concerns the whole store, so it follows
only the last backup that is due on any node. A node that finishes earlier leaves a request in the
store, and checks at the end that some node has pruned.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from operator import attrgetter
from typing import Any

import structlog

from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_and_wait_all, spawn
from blixard.config.time_zones import zone_or_utc
from blixard.model.errors import BlixardError, Code
from blixard.model.schedule import MESSAGE_MAX, BeginRun, EndRun, RunRecord, ScheduleRecord
from blixard.reconcile.backup.ports import BackupPorts, ScheduleAuthorizer
from blixard.reconcile.backup.scheduled_runs import ScheduledBackups
from blixard.scheduler.backup.due import DueBackup, has_backups_on, next_backups_on
from blixard.scheduler.backup.ownership import scheduled_backup_id
from blixard.state.activities import node_activities
from blixard.state.activities.kinds import NodeAction
from blixard.state.backup.schedules import last_run
from blixard.state.liveness import unreachable_reason

_log = structlog.get_logger(__name__)

MAX_INTERVAL_SECONDS = 30.0
"""The maximum interval between passes, so that the loop notices a jump of the wall clock."""
MIN_INTERVAL_SECONDS = 0.2
"""The minimum interval between passes. The state may change a thousand times a second."""
PAUSE_FACTOR = 20
"""The loop also pauses for this multiple of the last pass's duration.

A pass takes longer on a node with many VMs, so this limits the loop's share of the CPU.
"""
RETRY_SECONDS = 2.0
"""The delay after a proposal that failed."""


@contextmanager
def _internal_errors_translated() -> Iterator[None]:
    """Turn an unexpected exception into INTERNAL, as an API call does.

    Bad data in a backup store must not crash the daemon on every attempt.
    """
    try:
        yield
    except BlixardError:
        raise
    except Exception as error:
        _log.exception("unexpected error in scheduled backup")
        raise BlixardError(
            Code.INTERNAL, "internal error: see the daemon's log for details"
        ) from error


async def _error_of(work: Coroutine[Any, Any, None]) -> str:
    try:
        with _internal_errors_translated():
            await work
    except BlixardError as error:
        return error.message
    return ""


class ScheduleLoop:
    """Runs until closed.

    :param at_once: the maximum number of concurrent backups.
    :param on_failure: called if the loop itself crashes.
    """

    def __init__(
        self,
        ports: BackupPorts,
        authorizer: ScheduleAuthorizer,
        *,
        at_once: int,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._ports = ports
        self._backups = ScheduledBackups(ports, authorizer)
        self._at_once = at_once
        self._on_failure = on_failure
        self._wakeup = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []
        self._running: dict[str, asyncio.Task[None]] = {}
        self._writing: dict[str, str] = {}
        """The store of each VM whose backup or retention is running, by UUID."""
        self._since_pruning: dict[str, set[tuple[str, str]]] = {}
        """For each store, the schedule and the VM of each attempt since the last pruning."""
        self._deferred_stores: set[str] = set()
        """The stores whose pruning this node has left to another node."""

    def start(self) -> None:
        """Start the loop. The consensus engine must have started and the backend must be open."""
        for work in (self._watch_state, self._run):
            self._tasks.append(
                spawn_restarting(work, name="schedules", on_failure=self._on_failure)
            )

    async def close(self) -> None:
        """Cancel the running backups. The daemon's next start retries them."""
        tasks = {*self._tasks, *self._running.values()}
        await cancel_and_wait_all(tasks)

    async def _watch_state(self) -> None:
        state = self._ports.state
        inputs = attrgetter(
            "schedules", "runs", "vms", "volumes", "old_disks", "restore_pause", "catch_up"
        )
        async for _ in self._ports.watch(lambda: inputs(state()) if state().schedules else ()):
            if state().schedules:
                self._wakeup.set()

    async def _run(self) -> None:
        monotonic = asyncio.get_running_loop().time
        while True:
            self._wakeup.clear()
            began = monotonic()
            until = began + self._start_due_backups() if self._ports.state().schedules else None
            await asyncio.sleep(
                MIN_INTERVAL_SECONDS
                + min(MAX_INTERVAL_SECONDS, (monotonic() - began) * PAUSE_FACTOR)
            )
            with suppress(TimeoutError):
                async with asyncio.timeout_at(until):
                    await self._wakeup.wait()

    def _start_due_backups(self) -> float:
        """Start the backups that are due, and return the seconds until the next pass."""
        ports, state, now_ms = self._ports, self._ports.state(), self._ports.now_ms()
        if node_activities.blocker(state, self._ports.node, NodeAction.RUN_SCHEDULES):
            return MAX_INTERVAL_SECONDS
        for vm in state.vms_on(ports.node):
            for run in state.runs.get(vm.uuid, ()):
                if not run.ended_ms and self._has_free_slot(vm.uuid):
                    self._start_task(vm.uuid, self._resolve_interrupted_run(run))
        seconds = MAX_INTERVAL_SECONDS
        for due_backup in next_backups_on(state, ports.node, now_ms, zone_or_utc):
            if due_backup.earliest_start_ms > now_ms:
                seconds = min(seconds, (due_backup.earliest_start_ms - now_ms) / 1000)
            elif self._has_free_slot(due_backup.vm.uuid):
                self._start_task(due_backup.vm.uuid, self._attempt_backup(due_backup))
        for store in sorted(self._deferred_stores):
            if (
                self._has_free_slot(task_name := f"prune/{store}")
                and not self._has_backups_elsewhere(store)
                and not self._has_more_backups(store)
            ):
                self._deferred_stores.remove(store)
                self._start_task(task_name, self._finish_deferred_pruning(store))
        return seconds

    def _has_free_slot(self, uuid: str) -> bool:
        return uuid not in self._running and len(self._running) < self._at_once

    def _start_task(self, uuid: str, work: Coroutine[Any, Any, None]) -> None:
        def on_done(_: object) -> None:
            del self._running[uuid]
            self._writing.pop(uuid, None)
            self._wakeup.set()

        self._running[uuid] = spawn(work, name="scheduled backup", on_failure=self._on_failure)
        self._running[uuid].add_done_callback(on_done)

    async def _attempt_backup(self, due_backup: DueBackup) -> None:
        schedule, uuid = due_backup.schedule, due_backup.vm.uuid
        self._writing[uuid] = schedule.spec.store
        begin = BeginRun(
            schedule=schedule.name,
            uuid=uuid,
            number=due_backup.number,
            expect_revision=schedule.revision,
        )
        if not await self._try_propose(begin):
            return
        state = self._ports.state()
        if (run := last_run(state, schedule.name, uuid)) is None:
            return
        # Read the schedule again: it may have been deleted and recreated since `due_backup` was
        # computed.
        schedule = state.schedules[run.schedule]
        backup = scheduled_backup_id(state.cluster_id, schedule, run)
        try:
            with _internal_errors_translated():
                warnings = await self._backups.take(schedule, uuid, backup)
        except BlixardError as error:
            is_full = error.code is Code.RESOURCE_EXHAUSTED and error.field == "store"
            await self._free_space(schedule, uuid, is_full=is_full)
            await self._end_run(run, "", error.message)
        else:
            await self._end_run(run, backup, *warnings, await self._prune(schedule, uuid))

    async def _resolve_interrupted_run(self, run: RunRecord) -> None:
        """Record the result of a backup attempt that was interrupted and never marked as ended."""
        state = self._ports.state()
        if (schedule := state.schedules.get(run.schedule)) is None:
            return
        backup, exists = scheduled_backup_id(state.cluster_id, schedule, run), False
        # If the store cannot be read, assume no backup. The next attempt reports the error.
        with (
            suppress(BlixardError),
            _internal_errors_translated(),
        ):
            exists = await self._backups.exists(schedule, run.uuid, backup)
        if exists:
            await self._end_run(run, backup, await self._prune(schedule, run.uuid))
        elif run.node == self._ports.node:
            await self._end_run(
                run, "", f"blixardd on {run.node} was stopped or disconnected during the backup"
            )
        else:
            await self._end_run(run, "", f"the VM left {run.node} during the backup")

    async def _prune(self, schedule: ScheduleRecord, uuid: str) -> str:
        """Remove expired backups. Return an error message, or '' on success."""
        retention_error = await _error_of(self._backups.delete_expired(schedule.name, uuid))
        pruning_error = await self._free_space(schedule, uuid)
        error = retention_error or pruning_error
        return error and f"failed to prune older backups: {error}"

    async def _free_space(
        self, schedule: ScheduleRecord, uuid: str, *, is_full: bool = False
    ) -> str:
        """Prune the store if it is full or no backups follow. Return an error message, or ''."""
        store = schedule.spec.store
        self._writing.pop(uuid, None)
        attempts = self._since_pruning.setdefault(store, set())
        # If the backups take longer than the schedule's interval, some backup is always due.
        if (schedule.name, uuid) not in attempts and self._has_more_backups(store):
            attempts.add((schedule.name, uuid))
            return await _error_of(self._backups.free_space(schedule)) if is_full else ""
        attempts.clear()
        if not is_full and self._has_backups_elsewhere(store):
            error = await _error_of(self._backups.defer_pruning(schedule))
            self._deferred_stores.add(store)
            return error
        self._deferred_stores.discard(store)
        # A full store may hold the chunks of backups that were deleted before this daemon started.
        return await _error_of(self._backups.free_space(schedule, force=is_full))

    async def _finish_deferred_pruning(self, store: str) -> None:
        """Prune if no other node has.

        The last nodes may have deferred to each other, the last node may have failed, or the name
        may mean another directory on each node.
        """
        if error := await _error_of(self._backups.prune_if_requested(store)):
            _log.warning("failed to prune a backup store", store=store, error=error)

    def _has_backups_elsewhere(self, store: str) -> bool:
        ports, state = self._ports, self._ports.state()
        others = {
            node
            for node in state.nodes
            if node != ports.node
            and not unreachable_reason(state, node)
            and not node_activities.blocker(state, node, NodeAction.RUN_SCHEDULES)
        }
        return bool(others) and has_backups_on(state, others, store, ports.now_ms(), zone_or_utc)

    def _has_more_backups(self, store: str) -> bool:
        ports, now_ms = self._ports, self._ports.now_ms()
        return store in self._writing.values() or any(
            due.schedule.spec.store == store and due.earliest_start_ms <= now_ms
            for due in next_backups_on(ports.state(), ports.node, now_ms, zone_or_utc)
        )

    async def _end_run(self, run: RunRecord, backup: str, *messages: str) -> None:
        message = "; ".join(filter(None, messages))[:MESSAGE_MAX]
        log_fields = {"schedule": run.schedule, "vm": run.uuid, "message": message}
        if backup:
            _log.info("scheduled backup completed", backup=backup, **log_fields)
        else:
            _log.warning("scheduled backup failed", **log_fields)
        await self._try_propose(
            EndRun(
                schedule=run.schedule,
                uuid=run.uuid,
                number=run.number,
                backup=backup,
                message=message,
            )
        )

    async def _try_propose(self, body: BeginRun | EndRun) -> bool:
        """Propose a command and return whether it was applied.

        The caller need not retry, because a later pass finds that the backup is still due, or that
        its attempt has no result yet.
        """
        try:
            return (await self._ports.propose(body)).code is None
        except BlixardError as error:
            _log.info("failed to record scheduled backup in the cluster state", error=str(error))
            await asyncio.sleep(RETRY_SECONDS)
            return False
