"""The worker of one VM: observe, plan, execute one step, report, and observe again."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import NamedTuple

import structlog
from msgspec import UNSET
from msgspec.structs import replace

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.hypervisor.contract.backend import Disk, Domain, DomainState, Observation
from blixard.hypervisor.host.console_boot import mark_boot
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.commands import (
    PLATFORM_LEVEL,
    SAVED_LEVEL,
    ReleaseVolumes,
    ReportVm,
)
from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.vm import VmState
from blixard.reconcile.ceph_fencing import prepare_new_clients
from blixard.reconcile.pending_changes import is_before_sending
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm import live_changes
from blixard.reconcile.vm.addresses import plan_addresses
from blixard.reconcile.vm.clone import clone_disks
from blixard.reconcile.vm.deletion import finish_deletion
from blixard.reconcile.vm.desired import desired_domain
from blixard.reconcile.vm.disk_checks import check_before_start
from blixard.reconcile.vm.disk_locks import as_lock_wait, require_released
from blixard.reconcile.vm.disk_moves import DiskMover
from blixard.reconcile.vm.domain_names import substitute_name, with_available_name
from blixard.reconcile.vm.image_progress import ImageProgressReporter
from blixard.reconcile.vm.image_wait import ImageWaiter
from blixard.reconcile.vm.migration_files import finish_interrupted_work
from blixard.reconcile.vm.permits import STEPS_NEEDING_PERMIT, require_permit
from blixard.reconcile.vm.plan import (
    GracefulStop,
    PlannedStep,
    Step,
    after_button_press,
    boot_report,
    can_rename,
    defined_report,
    failure_report,
    has_power_mismatch,
    is_disk_too_small,
    is_forced_off,
    is_off,
    is_update_due,
    observation_report,
    pending_disk_steps,
    plan_step,
    reset_report,
    restart_stopped_report,
    without_domain,
)
from blixard.reconcile.vm.pool_files import with_disk_size
from blixard.reconcile.vm.promote_replica import (
    check_root_disk_exists,
    has_old_files,
    promote_to_disks,
    wait_for_old_files,
)
from blixard.reconcile.vm.restore import install_restored_files
from blixard.reconcile.vm.revert import (
    execute_revert_step,
    is_reverted,
    marked_report,
    plan_revert,
    revert_failed_report,
    reverted_report,
)
from blixard.reconcile.vm.snapshots import TRANSIENT_CODES, SnapshotReconciler, is_due_when_settled
from blixard.reconcile.vm.streaming import streaming_message, switch_if_stored, uses_streaming
from blixard.state.pools.ceph_clients import blocklisted_disks
from blixard.state.pools.disks import disks_of, moving_disk, volume_disk
from blixard.state.pools.locks import is_waiting_for_lock, lost_lock_advice

_log = structlog.get_logger(__name__)

RETRY_SECONDS = (0.5, 1.0, 2.0, 5.0, 10.0, 30.0)
"""How long to wait after the first failure, the second, and so on."""


AUTOSTART_WAIT_MESSAGE = (
    "waiting for VMs earlier in the autostart order to start after the host boot"
)

_STEPS_NEEDING_IMAGE = {Step.DEFINE, Step.START, Step.REVERT}
_STEPS_ASSIGNING_ADDRESSES = {Step.NOTHING, Step.DEFINE, Step.START}
_STEPS_NEEDING_SLOT = {Step.DEFINE, Step.UPDATE, Step.GROW_DISK, Step.START, Step.REMOVE}
_STEPS_WRITING_DISKS = {*_STEPS_NEEDING_IMAGE, Step.UPDATE, Step.GROW_DISK, Step.CLONE}
_STEPS_OPENING_DISKS = {*_STEPS_NEEDING_IMAGE, Step.UPDATE, Step.CLONE, Step.RESTORE}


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
        self._files = ports.files(uuid)
        self._wakeup = asyncio.Event()
        self._urgent = False
        self._stopping: GracefulStop | None = None
        self._failures = 0
        self._failed_revision = 0
        self._failure = ""  # Why the worker gave up on `_failed_revision`.
        self._last_step: Step | None = None
        self._repeats = 0
        self._snapshots = SnapshotReconciler(uuid, ports, self._apply_disk_changes)
        self._mover = DiskMover(ports, self._report_move)
        self._images = ImageWaiter(uuid, ports, self._report)
        self._has_no_domain = False
        self._closing = False
        self._is_streamed = False  # Whether the current step uses the image over NBD.
        self._task = spawn(self._run(), name=f"vm {uuid}", on_failure=on_failure)

    def wake(self, *, urgent: bool = False) -> None:
        """Wake the worker. With `urgent`, wake it even while it is waiting to retry."""
        self._urgent |= urgent
        self._images.cancel_if_deleted()
        self._wakeup.set()

    async def close(self) -> None:
        """Stop the worker. A backend call in progress runs to completion."""
        self._closing = True
        await cancel_and_wait(self._task)
        self._ports.pending_changes.forget(self._uuid)

    async def _run(self) -> None:
        next_round, revision = NextRound(), 0
        while True:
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
                    next_round = await self._run_round(record)
                    self._failures = 0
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
                _log.info("vm step", vm=record.name, uuid=self._uuid, step=step.value)
                await self._check_and_execute(step, record, observed)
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
            if volume is not None and not volume.settled:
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
        self._has_no_domain = False  # Unknown if the observation fails.
        await finish_interrupted_work(self._ports, record)
        if await self._settle_disk_move(record):
            return NextRound(0.0)
        observed = await self._ports.backend.observe(self._uuid)
        observed = await with_disk_size(self._ports, record, observed)
        self._has_no_domain = observed is None
        if observed is None or is_off(observed):
            self._stopping = None
        # If the guest reads its base image over NBD and the image has arrived, switch to the local
        # file. Do this before any other step, because a crash may have interrupted the switch.
        if observed is not None and await switch_if_stored(self._ports, record, observed):
            return NextRound(0.0)
        if self._failed_revision == record.revision and not record.deleting:
            await self._report_after_failure(record, observed)
            await live_changes.report_result(self._ports, record, observed, self._failure)
            return NextRound()
        planned = plan_revert(record, observed)
        planned = planned or plan_step(record, observed, self._stopping, time.monotonic())
        if (
            observed is not None
            and planned.step is Step.START
            and self._uuid in self._ports.held_back
        ):
            await self._report(
                record,
                replace(
                    observation_report(record, observed, done=False), message=AUTOSTART_WAIT_MESSAGE
                ),
            )
            await live_changes.report_result(self._ports, record, observed)
            return NextRound()
        if await self._snapshots.run_next_task(record, observed, planned.step):
            return NextRound(0.0)
        if planned.step in _STEPS_ASSIGNING_ADDRESSES and await self._assign_addresses(
            record, observed
        ):
            return NextRound(0.0)
        if is_reverted(record, observed):
            await self._grow_volumes(record)
        if observed is not None and planned.step in {Step.NOTHING, Step.WAIT}:
            self._last_step = None
            if not self._ports.pending_changes.is_attempted(record):
                await self._finish_volume_resizes(record)
                self._ports.pending_changes.mark_attempted(record)
            report = observation_report(record, observed, done=planned.step is Step.NOTHING)
            report = self._with_notes(record, observed, report)
            if report.state is VmState.STOPPED and _was_on(record) and not record.stop_force:
                for hook in self._ports.before_stop_hooks:
                    await hook(self._uuid)
            await self._report(record, report)
            await live_changes.report_result(self._ports, record, observed)
            due = planned.step is Step.NOTHING and is_due_when_settled(record)
            if planned.step is Step.NOTHING and not due:
                disks = disks_of(self._ports.state(), record)
                return NextRound(await self._mover.advance(disks, record))
            return NextRound(0.0) if due else NextRound(planned.wake_seconds)
        _log.info("vm step", vm=record.name, uuid=self._uuid, step=planned.step.value)
        await self._check_and_execute(planned.step, record, observed)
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

    async def _report_move(self, message: str) -> None:
        if (record := self._ports.state().vms.get(self._uuid)) is not None:
            await self._report(record, replace(record.report, message=message))

    def _with_notes(self, record: VmRecord, observed: Observation, report: VmReport) -> VmReport:
        """Add the messages of the VM's image stream and of other loops to a report."""
        notes = [report.message]
        if report.state is not VmState.FAILED:
            notes.append(self._mover.note)
        # Append nothing for a failed VM. Its message is carried over from report to report, and
        # would grow each time.
        if observed.streaming and report.state is not VmState.FAILED:
            notes.append(streaming_message(self._ports, record, observed))
        if not is_off(observed):
            notes.append(lost_lock_advice(self._ports.state(), record, report))
            notes.append(self._ports.status_notes.get(self._uuid, ""))
            notes.append(self._ports.security_group_notes.get(self._uuid, ""))
        return replace(report, message="; ".join(filter(None, notes)))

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

    async def _check_and_execute(
        self, step: Step, record: VmRecord, observed: Observation | None
    ) -> None:
        disks = disks_of(self._ports.state(), record)
        if step in _STEPS_WRITING_DISKS:
            await self._ports.pools.require(disks)
        elif step is Step.PAUSE:
            # QEMU first completes the guest's requests. While Ceph hangs, each such call would
            # keep one of the few connections to libvirt that all guests share.
            await self._ports.pools.require(blocklisted_disks(self._ports.state(), record))
        is_boot = step is Step.START and observed is not None and is_off(observed)
        if step is Step.RECOVER or (is_boot and is_waiting_for_lock(record)):
            await require_released(self._ports, record)
        # Fetch the images before taking a concurrency slot, because a fetch can take a long time.
        if step in _STEPS_NEEDING_IMAGE:
            await check_root_disk_exists(self._ports, record)
            if step is not Step.DEFINE and observed is not None and is_off(observed):
                await check_before_start(self._ports, record)
            self._is_streamed = await uses_streaming(self._ports, record, observed)
            if not await self._images.fetch_images(
                record, root=not self._is_streamed, discs=step is Step.DEFINE
            ):
                return
            if step is Step.START and self._is_streamed and observed and is_off(observed):
                await self._ports.streams.ensure(record).prepare_boot()
        elif step is Step.UPDATE:
            self._is_streamed = await uses_streaming(self._ports, record, observed)
        if step in _STEPS_NEEDING_SLOT:
            async with self._ports.pools.slots(disks) or self._ports.slots:
                await self._execute(step, record, observed)
        else:
            await self._execute(step, record, observed)

    async def _execute(self, step: Step, record: VmRecord, observed: Observation | None) -> None:
        backend = self._ports.backend
        # Confirm right before the step that the pools are usable and that shared disks still belong
        # to this node, because fetching the image may have taken a long time.
        if step in _STEPS_WRITING_DISKS:
            await self._ports.pools.require_own(disks_of(self._ports.state(), record))
        if step in _STEPS_OPENING_DISKS:
            is_guest_off = observed is None or is_off(observed)
            await prepare_new_clients(self._ports, self._uuid, is_guest_off=is_guest_off)
        if step in STEPS_NEEDING_PERMIT:
            await self._ports.fencing.admit(self._uuid)
            require_permit(self._ports, self._uuid)
        if step is Step.SHUTDOWN:
            # Record the button press first, because `shutdown` may press the button and then fail.
            self._stopping = after_button_press(record, self._stopping, time.monotonic())
            await backend.shutdown(self._uuid)
        elif step is Step.REMOVE:
            await finish_deletion(self._ports, record, observed)
        elif step is Step.DEFINE:
            await self._define(record, observed)
        elif step is Step.START:
            await self._start(record, observed)
        elif step is Step.RESET:
            await self._reset(record)
        elif step is Step.REPORT_OFF:
            assert observed is not None
            await self._report(record, restart_stopped_report(record, observed))
        elif step is Step.GROW_DISK:
            await backend.grow_disk(self._uuid, record.disk_bytes)
        elif step is Step.UPDATE:
            async with self._desired_domain(record) as domain:
                await backend.update(domain)
        elif step is Step.RELEASE:
            revision = record.config_revision
            await self._ports.propose(ReleaseVolumes(uuid=self._uuid, config_revision=revision))
        elif step is Step.CLONE:
            await clone_disks(self._ports, record, self._report, lambda: self._closing)
        elif step is Step.RECOVER:
            await promote_to_disks(self._ports, record)
        elif step is Step.RESTORE:
            await install_restored_files(self._ports, record)
        elif step is Step.RENAME:
            await self._rename(record)
        elif step is Step.DESTROY:
            await backend.destroy(self._uuid)
        elif step in {Step.PAUSE, Step.RESUME}:
            await self._pause_or_resume(step, record)
        elif observed is not None and (revert := record.reverting_to) is not None:
            if step is Step.REPORT_REVERT:
                await self._report(record, marked_report(record, observed, await self._mark_boot()))
            elif step is Step.REPORT_REVERTED:
                await self._report(record, reverted_report(record, observed))
            else:
                await execute_revert_step(step, backend, record, revert)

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

    @asynccontextmanager
    async def _desired_domain(self, record: VmRecord) -> AsyncIterator[Domain]:
        """Yield the VM's desired domain, and protect its images from eviction meanwhile."""
        disks = await self._prepare_disks(record)
        progress = partial(ImageProgressReporter, record, report=self._report)
        async with desired_domain(
            self._ports, record, disks, progress, is_streamed=self._is_streamed
        ) as domain:
            yield domain

    async def _prepare_disks(self, record: VmRecord) -> tuple[Disk, ...]:
        """Return the VM's volumes as disks, creating the files of new volumes.

        :raises BlixardError: if a volume cannot be used. The message names the volume.
        """
        disks = []
        for disk in record.spec.disks:
            volume = self._ports.state().volumes.get(disk.volume)
            if volume is None:  # The record is stale.
                raise BlixardError(Code.CONFLICT, f"volume {disk.volume} no longer exists")
            await self._ports.volumes.ensure_exists(volume)
            disks.append(self._ports.volumes.disk(volume, read_only=disk.read_only))
        return tuple(disks)

    async def _grow_volumes(self, record: VmRecord) -> None:
        """Grow volumes back to their recorded size, because a revert can undo a resize."""
        later_volumes = record.snapshot_scope(
            record.revert.snapshot if record.revert else ""
        ).later_volumes
        for disk in record.spec.disks:
            volume = self._ports.state().volumes.get(disk.volume)
            if volume is not None and volume.name not in later_volumes:
                await self._ports.volumes.grow(volume, lambda: self._uuid)

    async def _define(self, record: VmRecord, observed: Observation | None) -> None:
        async with self._desired_domain(record) as domain:
            # Set `must_exist` if the VM has a replica, although `check_root_disk_exists` has
            # already passed. `virsh undefine --remove-all-storage` can remove the disk just after
            # that check, and a new, empty disk would then be replicated over the good replica. The
            # disk must also exist already if it has moved between pools, or if it is in a shared
            # pool and the VM has changed nodes.
            has_moved = record.location.turn or (record.location.is_shared and record.permit_epoch)
            overlay = replace(domain.overlay, must_exist=record.has_copy or bool(has_moved))
            backend = self._ports.backend
            await with_available_name(
                backend,
                record,
                lambda name: backend.define(replace(domain, name=name, overlay=overlay)),
            )
        if observed is None and record.settled and record.report.state is VmState.FAILED:
            await self._report(record, defined_report(record))

    async def _rename(self, record: VmRecord) -> None:
        backend = self._ports.backend
        await with_available_name(backend, record, partial(backend.rename, self._uuid))

    async def _start(self, record: VmRecord, observed: Observation | None) -> None:
        if (
            observed is not None
            and observed.name == substitute_name(record)
            and can_rename(record, observed)
        ):
            # Try to give the domain the VM's own name, which may be free by now. If the rename
            # fails, the domain keeps its substitute name.
            with suppress(BlixardError):
                await self._ports.backend.rename(self._uuid, record.name)
        offset = await self._mark_boot()
        try:
            await self._ports.backend.start(self._uuid)
        except BlixardError:
            if self._is_streamed:  # Retry later if QEMU failed because image data is missing.
                await self._ports.streams.ensure(record).check(0.0)
            raise
        after = await self._ports.backend.observe(self._uuid)
        if after is None:
            return
        if after.state is DomainState.FAILED and record.restarts_after_crash:
            # The guest has started and crashed already. Report it as running first, so that the
            # next report (FAILED) counts as a crash and not as a failed start.
            after = replace(after, state=DomainState.RUNNING, reason="")
        if observed is None or is_off(observed):
            await self._report(record, boot_report(record, after, offset))
        else:
            await self._report(record, observation_report(record, after, done=True))

    async def _pause_or_resume(self, step: Step, record: VmRecord) -> None:
        """Pause or resume the guest, and report the request as done whatever is observed.

        A guest on a full disk pauses again at once, and would otherwise be resumed forever.
        """
        backend = self._ports.backend
        await (backend.pause if step is Step.PAUSE else backend.resume)(self._uuid)
        after = await backend.observe(self._uuid)
        if after is not None:
            await self._report(record, observation_report(record, after, done=True))

    async def _reset(self, record: VmRecord) -> None:
        """Reset the guest.

        If the daemon crashes before it reports the reset, the guest is reset again, because QEMU
        keeps no record of a reset.
        """
        offset = await self._mark_boot()
        await self._ports.backend.reset(self._uuid)
        after = await self._ports.backend.observe(self._uuid)
        if after is not None:
            await self._report(record, reset_report(record, after, offset))

    async def _mark_boot(self) -> int:
        return await asyncio.to_thread(mark_boot, self._files.console_log)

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
        await self._report(record, report)

    async def _report(self, record: VmRecord, new_report: VmReport) -> None:
        """Propose a report if it differs from the last report.

        A refusal means that the record changed meanwhile, and that change wakes the worker again.
        """
        if self._has_no_domain:
            new_report = without_domain(new_report)
        if self._ports.state().level < SAVED_LEVEL:
            # A node with an older version would drop this field, so the replicated state would
            # differ between nodes.
            new_report = replace(new_report, saved=UNSET)
        if self._ports.state().level < PLATFORM_LEVEL:
            new_report = replace(new_report, machine=UNSET, platform=UNSET)
        if new_report == record.report:
            return
        outcome = await self._ports.propose(ReportVm(uuid=self._uuid, report=new_report))
        if outcome.code is not None:
            _log.info("report superseded", vm=record.name, reason=outcome.message)

    async def _handle_failure(self, record: VmRecord, error: BlixardError) -> NextRound:
        """Retry after a transient error. After any other error, give up and report it."""
        if error.code in TRANSIENT_CODES or record.deleting:
            return await self._schedule_retry(record, error)
        _log.error("vm step failed, giving up", vm=record.name, error=str(error))
        if self._has_no_domain:
            record = replace(record, report=without_domain(record.report))
        failed_before = self._failed_revision == record.revision
        try:
            if record.reverting_to is None:
                await self._report(record, failure_report(record, str(error)))
            else:
                await self._snapshots.record_revert_failure(record, error)
                await self._report(record, revert_failed_report(record, str(error)))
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
        if not (lock_wait and is_waiting_for_lock(record)):
            _log.warning("vm step failed, retrying", vm=record.name, error=str(error), wait=wait)
        if record.settled and record.report.state is VmState.FAILED and not record.deleting:
            # Keep the original failure's message, which matters more than this error.
            return next_round
        try:
            await self._report(record, replace(record.report, message=str(error)))
            await live_changes.report_retry(self._ports, record, error)
        except BlixardError as report_error:
            _log.warning("failed to report VM status", vm=record.name, error=str(report_error))
        return next_round


def _was_on(record: VmRecord) -> bool:
    return record.report.state in {VmState.RUNNING, VmState.PAUSED, VmState.STOPPING}


def _retry_delay(attempt: int) -> float:
    return RETRY_SECONDS[min(attempt, len(RETRY_SECONDS) - 1)]
