"""Runs the off-site copies that are due on this node.

Every node that has the store and the bucket may ask for a run, and the log gives the run to the
first. A run is cancelled when its copy is changed or deleted, or when another node takes over.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress

import structlog

from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_all, cancel_and_wait_all, spawn
from blixard.model.errors import BlixardError
from blixard.model.offsite import BeginOffsiteRun, EndOffsiteRun, OffsiteCopyRecord
from blixard.model.schedule import MESSAGE_MAX
from blixard.reconcile.backup.offsite_run import BucketMemory, run_offsite_copy
from blixard.reconcile.backup.ports import BackupPorts
from blixard.scheduler.backup.offsite import start_ms_on

_log = structlog.get_logger(__name__)

MAX_INTERVAL_SECONDS = 30.0
"""The maximum interval between passes, so that the loop notices a jump of the wall clock."""
RETRY_SECONDS = 2.0
"""The delay after a proposal that failed."""


class OffsiteLoop:
    """Runs until closed.

    :param on_failure: called if the loop itself crashes.
    """

    def __init__(self, ports: BackupPorts, on_failure: Callable[[BaseException], None]) -> None:
        self._ports, self._on_failure = ports, on_failure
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
            lambda: (state().offsite_copies, state().nodes, state().restore_pause)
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
        if spec.name in self._running or ports.state().restore_pause:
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
        end = EndOffsiteRun(name=name, number=number)

        async def copy() -> None:
            nonlocal end
            end = await self._copy(record, number)

        tasks = [
            spawn(work, name="off-site copy", on_failure=self._on_failure)
            for work in (copy(), self._until_superseded(record, number))
        ]
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            await cancel_all(*tasks)
        await self._try_propose(end)

    async def _copy(self, record: OffsiteCopyRecord, number: int) -> EndOffsiteRun:
        name = record.spec.name
        memory = self._memories.setdefault(name, BucketMemory())
        try:
            result = await run_offsite_copy(self._ports, record.spec, memory, lambda *_: None)
        except BlixardError as error:
            _log.warning("off-site copy failed", bucket=name, error=error.message)
            return EndOffsiteRun(name=name, number=number, message=error.message[:MESSAGE_MAX])
        except Exception:  # bad data in a bucket must not crash the daemon in every run
            _log.exception("unexpected error in off-site copy", bucket=name)
            message = "internal error: see the daemon's log for details"
            return EndOffsiteRun(name=name, number=number, message=message)
        _log.info("off-site copy completed", bucket=name, copied=result.copied_backups)
        return EndOffsiteRun(name=name, number=number, result=result)

    async def _until_superseded(self, record: OffsiteCopyRecord, number: int) -> None:
        state = self._ports.state
        async for _ in self._ports.watch(lambda: (state().offsite_copies,)):
            current = state().offsite_copies.get(record.spec.name)
            if current is None or current.spec != record.spec or current.run.number != number:
                return

    async def _try_propose(self, body: BeginOffsiteRun | EndOffsiteRun) -> bool:
        """Propose a command and return whether it was applied. A later pass retries."""
        try:
            return (await self._ports.propose(body)).code is None
        except BlixardError as error:
            _log.info("failed to record an off-site copy in the cluster state", error=str(error))
            await asyncio.sleep(RETRY_SECONDS)
            return False
