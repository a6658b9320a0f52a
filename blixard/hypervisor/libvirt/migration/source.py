"""Runs and monitors a live migration on the source.

The migration call and the monitoring calls use separate connections, because libvirt 9.0 can delay
other replies on the migration's connection until the migration ends.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import Any, TypeVar

import libvirt
import structlog
from msgspec.structs import replace

from blixard.aiokit.call_threads import CallThreads
from blixard.aiokit.tasks import spawn
from blixard.hypervisor.contract.migration import MigrationLimits, MigrationProgress, MigrationStage
from blixard.hypervisor.host.keyed_queue import run_uninterrupted
from blixard.hypervisor.libvirt.connection.dedicated import call_on_new_connection
from blixard.hypervisor.libvirt.connection.errors import RETRY_AFTER_SECONDS, translate
from blixard.hypervisor.libvirt.connection.event_loop import ensure_event_loop
from blixard.hypervisor.libvirt.connection.handle import ConnectionHandle
from blixard.hypervisor.libvirt.connection.timeouts import await_call
from blixard.hypervisor.libvirt.migration import live, send_queues
from blixard.hypervisor.libvirt.migration.progress import (
    DowntimePolicy,
    JobStats,
    QemuLimits,
    Workload,
    compute_progress,
)
from blixard.model.errors import BlixardError, Code

POLL_SECONDS = 0.5
"""Polling interval, because libvirt has no event for migration progress."""

ABORT_RETRY_SECONDS = 0.2
STUCK_ABORT_ATTEMPTS = 10
"""After this many aborts without effect, assume that QEMU has missed the first abort."""

SWITCHOVER_TASK_SECONDS = 2.0
"""The maximum time that the `on_switchover` task may add to the downtime."""

T = TypeVar("T")

_SWITCHOVER_EVENT = (
    libvirt.VIR_DOMAIN_EVENT_SUSPENDED,
    libvirt.VIR_DOMAIN_EVENT_SUSPENDED_MIGRATED,
)
_BROKEN_MIGRATION_CODES = {
    libvirt.VIR_ERR_INTERNAL_ERROR,
    libvirt.VIR_ERR_OPERATION_FAILED,
    libvirt.VIR_ERR_SYSTEM_ERROR,
    libvirt.VIR_ERR_NO_DOMAIN,
}
"""libvirt's error codes for the loss of either QEMU process or of the connection between them.

NO_DOMAIN comes from a target that has given up the migration.
"""
_GENERIC_CODES = {Code.INTERNAL, Code.FAILED_PRECONDITION, Code.NOT_FOUND}

_log = structlog.get_logger(__name__)


def is_aborted(error: libvirt.libvirtError) -> bool:
    """Return whether a migration was aborted on request before the guest left the source.

    An abort during the switchover has no dedicated error code. It appears as an internal error,
    because QEMU rejects libvirt's ``migrate-continue`` command.
    """
    code = error.get_error_code()
    during_switchover = code == libvirt.VIR_ERR_INTERNAL_ERROR and "migrate-continue" in str(error)
    return code == libvirt.VIR_ERR_OPERATION_ABORTED or during_switchover


class LiveSender:
    """One attempt at a live migration. Call `run` once.

    :param migrate: the blocking migration call, which is given a virConnect and the limits, and
        returns when the guest has left.
    :param on_progress: receives progress reports.
    :param shorten_queues: runs once, near the end of a slow migration.
    :param on_switchover: runs concurrently with the switchover, once the guest is paused.
    :param wait_until_left: runs during the switchover. Returns True as soon as the guest has left
        for good, which is before `migrate` returns. Returns False if it cannot tell.
    :param on_left: called after `wait_until_left` has returned True.
    :param unresponsive_reason: why the guest's QEMU hangs; '' if it does not. Never waits for QEMU.
    :param timeout_seconds: the timeout for monitoring calls. The migration itself has no timeout
        while those calls succeed.
    """

    def __init__(
        self,
        uri: str,
        uuid: str,
        migrate: Callable[[Any, QemuLimits], None],
        limits: MigrationLimits,
        on_progress: Callable[[MigrationProgress], None],
        *,
        workload: Workload,
        shorten_queues: Callable[[], Coroutine[Any, Any, None]],
        on_switchover: Callable[[], Coroutine[Any, Any, None]],
        wait_until_left: Callable[[], Awaitable[bool]],
        on_left: Callable[[], None],
        unresponsive_reason: Callable[[], Awaitable[str]],
        timeout_seconds: float,
    ) -> None:
        self._uri = uri
        self._shorten_queues = shorten_queues
        self._queues_task: asyncio.Task[None] | None = None
        self._on_switchover = on_switchover
        self._unresponsive_reason = unresponsive_reason
        self._switchover_task: asyncio.Task[None] | None = None
        self._wait_until_left = wait_until_left
        self._on_left = on_left
        self._left_task: asyncio.Task[None] | None = None
        self._has_returned = False
        self._uuid = uuid
        self._migrate = migrate
        self._downtime_policy = DowntimePolicy(requested_limits=limits, workload=workload)
        self._applied_limits = QemuLimits(0, 0)
        self._can_start = asyncio.Event()
        self._on_progress = on_progress
        self._timeout_seconds = timeout_seconds
        self._threads = CallThreads("libvirt-move", 2)
        self._handle: ConnectionHandle | None = None
        self._last_stats = JobStats()
        self._progress = MigrationProgress(stage=MigrationStage.STARTING)
        self._migration: asyncio.Future[None] | None = None
        self._stopped = False
        self._convergence_error = ""

    async def run(self) -> bool:
        """Return True when the guest has migrated, or False if `stop` aborted the migration.

        Raises FAILED_PRECONDITION if the migration does not converge.
        """
        on_paused = partial(
            asyncio.get_running_loop().call_soon_threadsafe, self._report_switchover
        )
        try:
            open_connection = partial(_open_connection, self._uri, self._uuid, on_paused)
            self._handle = await self._call_in_thread(
                f"open a connection to monitor domain {self._uuid}", open_connection
            )
            if not self._downtime_policy.requested_limits.downtime_ms:
                await self._can_start.wait()
            if self._stopped:
                return False
            self._applied_limits = limits = self._downtime_policy.qemu_limits(self._last_stats)
            migrate = partial(
                call_on_new_connection, self._uri, lambda connect: self._migrate(connect, limits)
            )
            self._migration = asyncio.wrap_future(self._threads.submit(migrate))
            try:
                await self._monitor(self._migration)
            except BaseException:
                self._migration.add_done_callback(_discard_result)
                await run_uninterrupted(self._abandon())
                raise
            migrated = self._check_result(self._migration)
            if migrated:
                await asyncio.wait({self._start_switchover_task()}, timeout=SWITCHOVER_TASK_SECONDS)
            return migrated
        finally:
            self._has_returned = True
            for task in (self._queues_task, self._switchover_task, self._left_task):
                if task is not None:
                    task.cancel()
            if self._handle is not None:
                self._threads.submit(self._handle.close)
            self._threads.stop()

    async def stop(self) -> bool:
        """Abort the migration and wait for the outcome. Return False if it was too late."""
        self._stopped = True
        self._can_start.set()
        migration, attempts = self._migration, 0
        while migration is not None and not migration.done():
            attempts += 1
            if attempts % STUCK_ABORT_ATTEMPTS == 0:
                _log.warning("the migration of domain %s is slow to abort", self._uuid)
                # A failure is harmless: the loop goes on aborting.
                with suppress(BlixardError):
                    await self._call_for_domain("finish the abort of", live.finish_abort)
            # Repeat the abort, because the job may not have started yet.
            await self._call_for_domain("abort the migration of", live.abort)
            await asyncio.wait({migration}, timeout=ABORT_RETRY_SECONDS)
        return migration is None or migration.exception() is not None

    async def set_migration_limits(self, limits: MigrationLimits) -> None:
        """Change the limits.

        A new migration does not start while its allowed downtime is zero. Raising that limit starts
        the migration.
        """
        self._downtime_policy = self._downtime_policy.with_limits(limits, self._last_stats)
        if limits.downtime_ms:
            self._can_start.set()
        await self._apply_limits()

    async def _monitor(self, migration: asyncio.Future[None]) -> None:
        """Poll the migration until it ends."""
        while not migration.done():
            await asyncio.wait({migration}, timeout=POLL_SECONDS)
            if not migration.done():
                await self._poll()

    async def _poll(self) -> None:
        status = await self._call_for_domain("query the migration progress of", live.query_job)
        if status is None or self._switchover_task is not None:
            return  # the guest has left or is switching over: nothing to report or adjust
        stats = status.statistics
        self._progress = compute_progress(
            stats,
            self._last_stats,
            memory_bytes=status.memory_bytes,
            in_switchover=status.in_switchover,
        )
        self._on_progress(self._progress)
        if self._queues_task is None and send_queues.should_shorten(stats, self._last_stats):
            name = f"send queues of domain {self._uuid}"
            self._queues_task = spawn(
                self._shorten_queues(), name=name, on_failure=_log_unexpected_error
            )
        self._last_stats = stats
        if not status.in_switchover:
            self._downtime_policy = self._downtime_policy.after_poll(stats)
            await self._apply_limits()
            await self._share_disk_rate()
            if reason := self._downtime_policy.convergence_error(stats):
                self._convergence_error = reason
                await self.stop()

    def _report_switchover(self) -> None:
        """Report the switchover when libvirt's event for it arrives.

        Polling could miss the switchover, because the guest may have left before the next poll.
        """
        if self._switchover_task is None and not self._has_returned:
            self._start_switchover_task()
            self._on_progress(replace(self._progress, stage=MigrationStage.SWITCHING))
            self._left_task = spawn(
                self._report_left(),
                name=f"confirmation of domain {self._uuid}",
                on_failure=_log_unexpected_error,
            )

    async def _report_left(self) -> None:
        """Report that the guest has left, without waiting for libvirt to clean up."""
        if await self._wait_until_left():
            await asyncio.wait({self._start_switchover_task()}, timeout=SWITCHOVER_TASK_SECONDS)
            self._on_left()

    def _start_switchover_task(self) -> asyncio.Task[None]:
        if self._switchover_task is None:
            name = f"switchover task of domain {self._uuid}"
            self._switchover_task = spawn(
                self._on_switchover(), name=name, on_failure=_log_unexpected_error
            )
        return self._switchover_task

    async def _apply_limits(self) -> None:
        """Apply the bandwidth and downtime limits if they have changed."""
        limits = self._downtime_policy.qemu_limits(self._last_stats)
        if limits != self._applied_limits and self._migration is not None:
            self._applied_limits = limits
            _log.info(
                "set the migration limits of domain %s: bandwidth %d MiB/s, downtime %d ms",
                self._uuid,
                *limits[:2],
            )
            change = partial(live.change_limits, limits=limits)
            await self._call_for_domain("set the migration limits of", change)

    async def _share_disk_rate(self) -> None:
        """Redistribute the rate limit among the disks that are still being copied."""
        speed, disks = (
            self._downtime_policy.requested_limits.mib_per_second,
            self._downtime_policy.workload.disks,
        )
        if speed and disks > 1 and self._progress.stage is MigrationStage.DISKS:
            share = partial(live.share_disk_rate, mib_per_second=speed)
            await self._call_for_domain("limit the disk transfer rate of", share)

    def _check_result(self, migration: asyncio.Future[None]) -> bool:
        try:
            migration.result()
        except libvirt.libvirtError as error:
            if self._stopped and is_aborted(error):
                if self._convergence_error:
                    message = f"the live migration of domain {self._uuid} did not converge"
                    raise BlixardError(
                        Code.FAILED_PRECONDITION, f"{message}: {self._convergence_error}"
                    ) from error
                return False
            problem = translate(error, f"migrate domain {self._uuid}")
            if error.get_error_code() in _BROKEN_MIGRATION_CODES and problem.code in _GENERIC_CODES:
                raise BlixardError(
                    Code.UNAVAILABLE, problem.message, retry_after=RETRY_AFTER_SECONDS
                ) from error
            raise problem from error
        return True

    async def _abandon(self) -> None:
        """Abort the migration after the caller was cancelled or libvirt stopped responding.

        A hung QEMU cannot abort. If that QEMU recovers, its migration fails, because the caller has
        closed the connection to the target by then.
        """
        try:
            async with asyncio.timeout(self._timeout_seconds):
                while not (reason := await self._unresponsive_reason()):
                    with suppress(TimeoutError):
                        async with asyncio.timeout(POLL_SECONDS):
                            await self.stop()
                            return
        except (BlixardError, TimeoutError) as error:
            reason = str(error)
        _log.warning("the migration of domain %s may still be running: %s", self._uuid, reason)

    async def _call_for_domain(self, operation: str, function: Callable[..., T]) -> T:
        assert self._handle is not None, "a running migration has a connection"
        call = partial(self._handle.call, partial(function, uuid=self._uuid))
        return await self._call_in_thread(f"{operation} domain {self._uuid}", call)

    async def _call_in_thread(self, operation: str, function: Callable[[], T]) -> T:
        return await await_call(
            self._threads.submit(function),
            uri=self._uri,
            operation=operation,
            timeout_seconds=self._timeout_seconds,
        )


def _discard_result(migration: asyncio.Future[None]) -> None:
    """Keep asyncio from logging the error of an abandoned migration as unhandled."""
    migration.exception()


def _log_unexpected_error(error: BaseException) -> None:
    _log.error("unexpected error in a task of a live migration", exc_info=error)


def _open_connection(uri: str, uuid: str, on_paused: Callable[[], object]) -> ConnectionHandle:
    """Open a connection that calls `on_paused` when the guest pauses for the switchover."""
    ensure_event_loop()
    connect = libvirt.open(uri)
    try:
        domain = connect.lookupByUUIDString(uuid)
        event = libvirt.VIR_DOMAIN_EVENT_ID_LIFECYCLE
        callback_id = connect.domainEventRegisterAny(domain, event, _on_lifecycle_event, on_paused)
    except libvirt.libvirtError:
        connect.close()
        raise
    return ConnectionHandle(connect, (callback_id,), lambda: None)


def _on_lifecycle_event(
    connect: object, domain: object, event: int, detail: int, on_paused: Callable[[], object]
) -> None:
    if (event, detail) == _SWITCHOVER_EVENT:
        try:
            on_paused()
        except RuntimeError:
            _log.debug("ignoring a switchover event that arrived after the event loop closed")
