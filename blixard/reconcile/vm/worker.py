"""The worker of one VM: observe, plan, execute one step, report, and observe again.

This module runs the rounds and retries. `admission` checks a step, and `steps` executes it.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

import structlog
from msgspec import UNSET
from msgspec.structs import replace

from blixard.aiokit.pacing import paced_in_background
from blixard.aiokit.supervision import spawn_restarting
from blixard.hypervisor.contract.backend import Observation
from blixard.model.errors import BlixardError
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmState
from blixard.reconcile.internal_errors import containing_errors
from blixard.reconcile.pending_changes import is_before_sending
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm import live_changes
from blixard.reconcile.vm.addresses import plan_addresses
from blixard.reconcile.vm.admission import Admission
from blixard.reconcile.vm.disk_locks import as_lock_wait
from blixard.reconcile.vm.disk_moves import DiskMover
from blixard.reconcile.vm.image_wait import ImageWaiter
from blixard.reconcile.vm.live_copy import advance_live_copy
from blixard.reconcile.vm.machine_layout import report_layout
from blixard.reconcile.vm.migration_files import finish_interrupted_work
from blixard.reconcile.vm.plan import (
    PlannedStep,
    Step,
    failure_report,
    has_power_mismatch,
    is_disk_too_small,
    is_forced_off,
    is_guest_newer,
    is_off,
    is_shutdown_overdue,
    is_update_due,
    observation_report,
    pending_disk_steps,
    plan_step,
    without_domain,
)
from blixard.reconcile.vm.pool_files import with_disk_size
from blixard.reconcile.vm.promote_replica import (
    has_old_files,
    wait_for_old_files,
)
from blixard.reconcile.vm.reporter import VmReporter
from blixard.reconcile.vm.revert import (
    is_reverted,
    plan_revert,
    revert_failed_report,
)
from blixard.reconcile.vm.snapshots import TRANSIENT_CODES, SnapshotReconciler, is_due_when_settled
from blixard.reconcile.vm.steps import StepExecutor
from blixard.reconcile.vm.streaming import switch_if_stored
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Action
from blixard.state.pools.disks import disks_of, moving_disk, volume_disk

_log = structlog.get_logger(__name__)

RETRY_SECONDS = (0.5, 1.0, 2.0, 5.0, 10.0, 30.0)
"""How long to wait after the first failure, the second, and so on."""


NEWER_GUEST_MESSAGE = (
    "the guest's definition is newer than its record, and stays until the VM is changed or stopped"
)

_STEPS_ASSIGNING_ADDRESSES = {Step.NOTHING, Step.DEFINE, Step.START}
_STEPS_REPORTING_LAYOUT = {Step.NOTHING, Step.UPDATE, Step.RELEASE}
"""UPDATE is included because it repeats for as long as the guest holds on to a removed device."""


class NextRound(NamedTuple):
    """When to run the next round: after `seconds` (None: no timeout), or when woken.

    If `is_backoff` is set, only a new revision of the VM's record or an urgent wake-up ends the
    wait early. Other wake-ups are ignored, because the step that has just failed can itself cause
    hypervisor events.
    """

    seconds: float | None = None
    is_backoff: bool = False


class VmWorker:
    """Reconciles one VM until closed.

    Several calls of `wake` during a round cause only one more round.
    """

    def __init__(
        self, uuid: str, ports: ReconcilePorts, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._uuid = uuid
        self._ports = ports
        self._wakeup = asyncio.Event()
        self._urgent = False
        self._failures = 0
        self._failed_revision = 0
        self._failure = ""  # Why the worker gave up on `_failed_revision`.
        self._last_step: Step | None = None
        self._repeats = 0
        self._snapshots = SnapshotReconciler(uuid, ports, self._apply_disk_changes)
        self._reporter = VmReporter(uuid, ports)
        self._mover = DiskMover(ports, self._reporter.report_message)
        self._images = ImageWaiter(uuid, ports, self._reporter.report)
        self._closing = False
        self._admission = admission = Admission(uuid, ports, self._images)
        self._disks = admission.disks
        self._steps = StepExecutor(
            uuid, ports, admission, self._reporter.report, lambda: self._closing
        )
        self._on_failure = on_failure
        # Paced, because a resynchronization or a failover wakes hundreds of workers at once.
        self._task = spawn_restarting(
            lambda: paced_in_background(self._run()),
            name=f"worker of VM {uuid}",
            on_failure=on_failure,
        )

    def wake(self, *, urgent: bool = False) -> None:
        """Wake the worker. With `urgent`, wake it even while it is waiting to retry."""
        self._urgent |= urgent
        self._images.cancel_if_obsolete()
        self._wakeup.set()

    async def find_lost_disks(self) -> None:
        """Look for the VM's disks between two rounds, and record any loss."""
        ports = self._ports
        self._disks.expire()
        async with ports.vm_locks.lock(self._uuid):
            state = ports.state()
            record = state.vms.get(self._uuid)
            if record is None or record.node != ports.node:
                return
            is_busy = vm_activities.obstacle(state, record, Action.FIND_LOSSES)
            if is_busy or has_old_files(state, self._uuid, ports.node):
                return
            if await self._disks.refresh(record, await ports.backend.observe(self._uuid)):
                self._failed_revision = 0  # A disk may be back.
                self.wake()

    def cancel(self) -> None:
        """Begin to stop the worker, without waiting for its current step."""
        if not self._closing:
            self._closing = True
            self._task.cancel()

    async def close(self) -> None:
        """Stop the worker. A backend call in progress runs to completion."""
        self.cancel()
        await asyncio.wait({self._task})
        self._ports.pending_changes.forget(self._uuid)

    async def _run(self) -> None:
        next_round, revision = NextRound(), 0
        self._wakeup.set()  # After a restart, no other event may follow.
        while not self._closing:  # An error in a cancelled step can replace the cancellation.
            await self._sleep(next_round, revision)
            await wait_for_old_files(self._ports, self._uuid)
            async with self._ports.vm_locks.lock(self._uuid):
                if has_old_files(self._ports.state(), self._uuid, self._ports.node):
                    next_round = NextRound(0.0)
                    continue
                record = self._ports.state().vms.get(self._uuid)
                if record is None or record.node != self._ports.node:
                    next_round = NextRound()
                    continue
                if record.moving is not UNSET or self._ports.fencing.is_frozen(self._uuid):
                    if self._is_awaited_by_migration(record):
                        await self._apply_disk_changes(record)
                    self._ports.pending_changes.mark_attempted(record)
                    next_round = NextRound()
                    continue
                revision = record.revision
                try:
                    async with containing_errors(f"worker of VM {record.name}", self._on_failure):
                        next_round = await self._run_round(record)
                    self._failures, self._admission.is_waiting_for_lock = 0, False
                except BlixardError as error:
                    next_round = await self._handle_failure(record, error)
                if next_round.seconds != 0.0:
                    self._ports.pending_changes.mark_attempted(record)

    def _is_awaited_by_migration(self, record: VmRecord) -> bool:
        """Return whether a migration waits for this worker. Its target expects the latest spec."""
        ports = self._ports
        return (
            record.moving is not UNSET
            and is_before_sending(ports.state().operations[record.moving], ports.node)
            and not ports.pending_changes.is_attempted(record)
            and not ports.fencing.is_frozen(self._uuid)
        )

    async def _apply_disk_changes(self, record: VmRecord) -> str:
        """Try once to apply pending disk changes ahead of their turn. Return the error, or ''.

        A later round plans a failed step again, and then reports or retries the failure.
        """
        try:
            observed = await self._ports.backend.observe(self._uuid)
            observed = await with_disk_size(self._ports, record, observed)
            for step in () if observed is None else pending_disk_steps(record, observed):
                await self._steps.run(step, record, observed)
        except BlixardError as error:
            _log.info("failed to apply a pending change", vm=record.name, error=str(error))
            problem = error.message
        else:
            problem = ""
        await self._finish_volume_resizes(record)
        return problem

    async def _finish_volume_resizes(self, record: VmRecord) -> None:
        """Grow the volumes whose own workers have not done so yet. Those workers report errors."""
        for disk in record.spec.disks:
            volume = self._ports.state().volumes.get(disk.volume)
            if volume is not None and not (volume.settled or record.live_copy):
                with suppress(BlixardError):
                    await self._ports.pools.require_own([volume_disk(volume)])
                    await self._ports.volumes.grow(volume, lambda: self._uuid)

    async def _sleep(self, next_round: NextRound, revision: int) -> None:
        try:
            async with asyncio.timeout(next_round.seconds):
                while True:
                    await self._wakeup.wait()
                    self._wakeup.clear()  # Cleared before the work, so that no wake-up is lost.
                    record = self._ports.state().vms.get(self._uuid)
                    changed = record is None or record.revision != revision
                    if changed or self._urgent or not next_round.is_backoff:
                        return
        except TimeoutError:
            return
        finally:
            self._urgent = False

    async def _run_round(self, record: VmRecord) -> NextRound:
        """Observe the domain once and execute at most one step."""
        self._reporter.has_no_domain = False  # Unknown if the observation fails.
        await advance_live_copy(self._ports, record)
        await finish_interrupted_work(self._ports, record)
        if await self._settle_disk_move(record):
            return NextRound(0.0)
        observed = await self._ports.backend.observe(self._uuid)
        observed = await with_disk_size(self._ports, record, observed)
        self._reporter.has_no_domain = observed is None
        if observed is None or is_off(observed):
            self._steps.stopping = None
        # If the guest reads its base image over NBD and the image has arrived, switch to the local
        # file. Do this before any other step, because a crash may have interrupted the switch.
        if observed is not None and await switch_if_stored(self._ports, record, observed):
            return NextRound(0.0)
        if await self._disks.refresh(record, observed):
            self._failed_revision = 0  # A disk may be back.
            return NextRound(0.0)
        if self._failed_revision == record.revision and not record.deleting:
            await report_layout(self._ports, record, observed)
            await self._report_after_failure(record, observed)
            await live_changes.report_result(self._ports, record, observed, self._failure)
            return NextRound()
        if observed and self._ports.state().catch_up and is_guest_newer(record, observed):
            await self._snapshots.fail_pending(record, observed)
            report = observation_report(record, observed, done=True)
            await self._reporter.report(record, replace(report, message=NEWER_GUEST_MESSAGE))
            return NextRound()
        planned = plan_revert(record, observed)
        planned = planned or plan_step(record, observed, self._steps.stopping, time.monotonic())
        if (
            observed is not None
            and planned.step is Step.START
            and (wait := self._ports.held_back.get(self._uuid))
        ):
            await self._reporter.report(
                record,
                replace(observation_report(record, observed, done=False), message=wait),
            )
            await live_changes.report_result(self._ports, record, observed)
            return NextRound()
        if await self._snapshots.run_next_task(record, observed, planned.step):
            return NextRound(0.0)
        if planned.step in _STEPS_ASSIGNING_ADDRESSES and await self._assign_addresses(
            record, observed
        ):
            return NextRound(0.0)
        if planned.step in _STEPS_REPORTING_LAYOUT:
            await report_layout(self._ports, record, observed)
        if is_reverted(record, observed):
            await self._grow_volumes(record)
        if observed is not None and planned.step in {Step.NOTHING, Step.WAIT}:
            self._last_step = None
            if not self._ports.pending_changes.is_attempted(record):
                await self._finish_volume_resizes(record)
                self._ports.pending_changes.mark_attempted(record)
            if planned.step is Step.NOTHING:  # Whoever sees the report may copy the disks.
                await self._disks.update_markers(record, has_stopped=is_off(observed))
            report = observation_report(record, observed, done=planned.step is Step.NOTHING)
            report = self._reporter.with_notes(record, observed, report, self._mover.note)
            if report.state is VmState.STOPPED and _was_on(record) and not record.stop_force:
                for hook in self._ports.before_stop_hooks:
                    await hook(self._uuid)
            is_overdue = is_shutdown_overdue(record, self._steps.stopping, time.monotonic())
            await self._reporter.report_observation(record, report, is_overdue=is_overdue)
            await live_changes.report_result(self._ports, record, observed)
            if record.firmware_state and _was_on(record) and report.state is VmState.STOPPED:
                self.wake()  # Lost firmware state is recorded only after the stop.
            due = planned.step is Step.NOTHING and is_due_when_settled(record)
            if planned.step is Step.NOTHING and not (due or record.live_copy):
                disks = disks_of(self._ports.state(), record)
                return NextRound(await self._mover.advance(disks, record))
            return NextRound(0.0) if due else NextRound(planned.wake_seconds)
        await self._steps.run(planned.step, record, observed)
        return self._next_round_after(planned)

    async def _settle_disk_move(self, record: VmRecord) -> bool:
        """End an interrupted move of a disk, and return whether there was one."""
        state, backend = self._ports.state(), self._ports.backend
        # Carry out a forced stop first. QEMU may hang on the destination pool, and the move then
        # cannot end until QEMU has exited.
        if (
            is_forced_off(record)
            and moving_disk(state, record)
            and await backend.observe(self._uuid)
        ):
            await backend.destroy(self._uuid)
        disks = disks_of(state, record)
        if record.deleting and any(
            name not in state.pools for disk in disks for name in disk.pools
        ):
            # The disk's pool was unreachable and has been deleted, so the move cannot be ended.
            return False
        return await self._mover.settle(disks, record)

    async def _assign_addresses(self, record: VmRecord, observed: Observation | None) -> bool:
        """Assign the VM's missing addresses and return whether any were assigned.

        A later round updates the definition. Without quorum, the VM continues unchanged.
        """
        command = plan_addresses(self._ports.state(), record, observed)
        if command is None:
            return False
        try:
            return (await self._ports.propose(command)).code is None
        except BlixardError as error:
            if error.code not in TRANSIENT_CODES:
                raise
            _log.info("failed to assign addresses", vm=record.name, error=str(error))
            return False

    def _next_round_after(self, planned: PlannedStep) -> NextRound:
        """Return when to run again after a step: at once, or with backoff if the step repeats."""
        if planned.step is Step.REMOVE or planned.wake_seconds is not None:
            return NextRound(planned.wake_seconds)
        self._repeats = self._repeats + 1 if planned.step is self._last_step else 0
        self._last_step = planned.step
        return (
            NextRound(_retry_delay(self._repeats - 1), is_backoff=True)
            if self._repeats
            else NextRound(0.0)
        )

    async def _grow_volumes(self, record: VmRecord) -> None:
        """Grow volumes back to their recorded size, because a revert can undo a resize."""
        later_volumes = record.snapshot_scope(
            record.revert.snapshot if record.revert else ""
        ).later_volumes
        for disk in record.spec.disks:
            volume = self._ports.state().volumes.get(disk.volume)
            if volume is not None and volume.name not in later_volumes:
                await self._ports.volumes.grow(volume, lambda: self._uuid)

    async def _report_after_failure(self, record: VmRecord, observed: Observation | None) -> None:
        """Report a VM after a permanent failure. The step is retried only at a new revision."""
        await self._snapshots.fail_pending(record, observed)
        if observed is None:
            return
        report = observation_report(record, observed, done=False)
        is_outdated = observed.revision != record.config_revision or is_update_due(record, observed)
        if (
            has_power_mismatch(record, observed)
            or is_disk_too_small(record, observed)
            or is_outdated
        ):
            report = replace(
                report, message=record.report.message
            )  # Keep the reason for the failure.
        await self._reporter.report(record, report)

    async def _handle_failure(self, record: VmRecord, error: BlixardError) -> NextRound:
        """Retry after a transient error. After any other error, give up and report it."""
        if error.code in TRANSIENT_CODES or record.deleting:
            return await self._schedule_retry(record, error)
        _log.error("vm step failed, giving up", vm=record.name, error=str(error))
        if self._reporter.has_no_domain:
            record = replace(record, report=without_domain(record.report))
        failed_before = self._failed_revision == record.revision
        try:
            if record.reverting_to is None:
                await self._reporter.report(record, failure_report(record, str(error)))
            else:
                await self._snapshots.record_revert_failure(record, error)
                await self._reporter.report(record, revert_failed_report(record, str(error)))
            if failed_before:  # The observation that would decide on the change has failed too.
                await live_changes.report_result(self._ports, record, None, self._failure)
        except BlixardError as report_error:
            # Keep retrying until the failure has been reported, so that users see the failure.
            return await self._schedule_retry(record, report_error)
        self._failed_revision, self._failure = record.revision, str(error)
        # One more observation reports what the failed step left behind.
        return NextRound() if failed_before else NextRound(0.0)

    async def _schedule_retry(self, record: VmRecord, error: BlixardError) -> NextRound:
        wait = _retry_delay(self._failures)
        if lock_wait := as_lock_wait(self._ports, record, error):
            error, wait, self._failures = lock_wait, lock_wait.retry_after or wait, 0
        next_round = NextRound(wait, is_backoff=True)
        self._failures += 1
        if not (lock_wait and self._admission.is_waiting_for_lock):
            _log.warning("vm step failed, retrying", vm=record.name, error=str(error), wait=wait)
        self._admission.is_waiting_for_lock = lock_wait is not None
        if record.settled and record.report.state is VmState.FAILED and not record.deleting:
            # Keep the original failure's message, which matters more than this error.
            return next_round
        try:
            await self._reporter.report(
                record, replace(record.report, message=str(error)), error.reason
            )
            await live_changes.report_retry(self._ports, record, error)
        except BlixardError as report_error:
            _log.warning("failed to report VM status", vm=record.name, error=str(report_error))
        return next_round


def _was_on(record: VmRecord) -> bool:
    return record.report.state in {VmState.RUNNING, VmState.PAUSED, VmState.STOPPING}


def _retry_delay(attempt: int) -> float:
    return RETRY_SECONDS[min(attempt, len(RETRY_SECONDS) - 1)]
