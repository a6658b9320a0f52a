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
from blixard.hypervisor.contract.backend import Disk, Domain, Observation
from blixard.hypervisor.host.console_boot import mark_boot
from blixard.model.command import (
    PLATFORM_LEVEL,
    SAVED_LEVEL,
    ReleaseVolumes,
    RemoveVm,
    ReportVm,
)
from blixard.model.errors import BlixardError, Code
from blixard.model.record import VmRecord, VmReport
from blixard.model.vm import VmState
from blixard.reconcile.ports import Ports
from blixard.reconcile.vm.addresses import due
from blixard.reconcile.vm.clone import clone
from blixard.reconcile.vm.desired import wanted
from blixard.reconcile.vm.disk_checks import check_before_start
from blixard.reconcile.vm.domain_names import substitute_name, with_available_name
from blixard.reconcile.vm.image_progress import Waiting
from blixard.reconcile.vm.image_wait import ImageWait
from blixard.reconcile.vm.permits import UNDER_PERMIT, require_permit
from blixard.reconcile.vm.plan import (
    Plan,
    Step,
    Stopping,
    booted,
    can_rename,
    defined,
    disk_too_small,
    disobeyed,
    failed,
    is_off,
    off_for_restart,
    plan,
    press,
    report,
    reset,
    update_due,
    without_guest,
)
from blixard.reconcile.vm.promote_replica import check_disk, has_to_wait, take_copy, way_is_clear
from blixard.reconcile.vm.restore import take_files
from blixard.reconcile.vm.revert import gave_up, is_back, noted, plan_revert, reverted, take
from blixard.reconcile.vm.snapshots import Snapshots, due_when_settled

_log = structlog.get_logger(__name__)

RETRY_SECONDS = (0.5, 1.0, 2.0, 5.0, 10.0, 30.0)
"""How long to wait after the first failure, the second, and so on."""
_PASSING = {Code.UNAVAILABLE, Code.CONFLICT, Code.DEADLINE_EXCEEDED}


HELD = "waiting for VMs earlier in the autostart order to start after the host boot"

_ON_AN_IMAGE = {Step.DEFINE, Step.START, Step.REVERT}
_AT_REST = {Step.NOTHING, Step.DEFINE, Step.START}
_IN_A_PLACE = {Step.DEFINE, Step.UPDATE, Step.GROW_DISK, Step.START, Step.REMOVE}


class Wake(NamedTuple):
    """When to run the next round: after `seconds` (None: no timeout), or when woken.

    If `patient` is set, only a new revision or an urgent wake-up ends the wait early, because the
    step that has just failed can itself cause events.
    """

    seconds: float | None = None
    patient: bool = False


class Worker:
    """Reconciles one VM until closed. `ring` wakes it; wake-ups during a round count as one."""

    def __init__(
        self, uuid: str, ports: Ports, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._uuid = uuid
        self._ports = ports
        self._files = ports.files(uuid)
        self._bell = asyncio.Event()
        self._urgent = False
        self._stopping: Stopping | None = None
        self._failures = 0
        self._given_up = 0
        self._last_step: Step | None = None
        self._repeats = 0
        self._snapshots = Snapshots(uuid, ports)
        self._images = ImageWait(uuid, ports, self._report)
        self._has_no_domain = False
        self._closing = False
        self._task = spawn(self._run(), name=f"vm {uuid}", on_failure=on_failure)

    def ring(self, *, urgent: bool = False) -> None:
        """Wake the worker. With `urgent`, wake it even while it is waiting to retry."""
        self._urgent |= urgent
        self._images.end_if_deleted()
        self._bell.set()

    async def close(self) -> None:
        """Stop the worker. A backend call in progress runs to completion."""
        self._closing = True
        await cancel_and_wait(self._task)

    async def _run(self) -> None:
        wake, revision = Wake(), 0
        while True:
            await self._sleep(wake, revision)
            await way_is_clear(self._ports, self._uuid)
            async with self._ports.hands.on(self._uuid):
                if has_to_wait(self._ports.state(), self._uuid, self._ports.node):
                    wake = Wake(0.0)
                    continue
                record = self._ports.state().vms.get(self._uuid)
                if record is None or record.moving is not UNSET or record.node != self._ports.node:
                    wake = Wake()
                    continue
                revision = record.revision
                try:
                    wake = await self._round(record)
                    self._failures = 0
                except BlixardError as error:
                    wake = await self._failed(record, error)

    async def _sleep(self, wake: Wake, revision: int) -> None:
        try:
            async with asyncio.timeout(wake.seconds):
                while True:
                    await self._bell.wait()
                    self._bell.clear()  # Cleared before the work, so that no wake-up is lost.
                    record = self._ports.state().vms.get(self._uuid)
                    changed = record is None or record.revision != revision
                    if changed or self._urgent or not wake.patient:
                        return
        except TimeoutError:
            return
        finally:
            self._urgent = False

    async def _round(self, record: VmRecord) -> Wake:
        """Observe the domain once and execute at most one step."""
        self._has_no_domain = False  # Unknown if the observation fails.
        seen = await self._ports.backend.observe(self._uuid)
        self._has_no_domain = seen is None
        if seen is None or is_off(seen):
            self._stopping = None
        if self._given_up == record.revision and not record.deleting:
            await self._report_given_up(record, seen)
            return Wake()
        planned = plan_revert(record, seen)
        planned = planned or plan(record, seen, self._stopping, time.monotonic())
        if seen is not None and planned.step is Step.START and self._uuid in self._ports.held:
            await self._report(record, replace(report(record, seen, done=False), message=HELD))
            return Wake()
        if await self._snapshots.work(record, seen, planned.step):
            return Wake(0.0)
        if planned.step in _AT_REST and await self._give_addresses(record, seen):
            return Wake(0.0)
        if is_back(record, seen):
            await self._grow_volumes(record)
        if seen is not None and planned.step in {Step.NOTHING, Step.WAIT}:
            self._last_step = None
            new = report(record, seen, done=planned.step is Step.NOTHING)
            if not is_off(seen) and (remark := self._ports.remarks.get(self._uuid)):
                new = replace(new, message="; ".join(filter(None, (new.message, remark))))
            if new.state is VmState.STOPPED and _was_on(record) and not record.stop_force:
                for finish in self._ports.before_off:
                    await finish(self._uuid)
            await self._report(record, new)
            due = planned.step is Step.NOTHING and due_when_settled(record)
            return Wake(0.0) if due else Wake(planned.wake_seconds)
        _log.info("vm step", vm=record.name, uuid=self._uuid, step=planned.step.value)
        await self._take(planned.step, record, seen)
        return self._pace(planned)

    async def _give_addresses(self, record: VmRecord, seen: Observation | None) -> bool:
        """Assign the VM's missing addresses and return whether any were assigned.

        A later round updates the definition. Without quorum, the VM continues unchanged.
        """
        given = due(self._ports.state(), record, seen)
        if given is None:
            return False
        try:
            return (await self._ports.propose(given)).code is None
        except BlixardError as error:
            if error.code not in _PASSING:
                raise
            _log.info("failed to assign addresses", vm=record.name, error=str(error))
            return False

    async def _take(self, step: Step, record: VmRecord, seen: Observation | None) -> None:
        if step in _ON_AN_IMAGE:  # Before taking a slot, because fetching an image can take long.
            await check_disk(self._ports, record)
            if step is not Step.DEFINE and seen is not None and is_off(seen):
                await check_before_start(self._ports, record)
            if not await self._images.come(record, discs=step is Step.DEFINE):
                return
        if step in _IN_A_PLACE:
            async with self._ports.places:
                await self._carry_out(step, record, seen)
        else:
            await self._carry_out(step, record, seen)

    async def _carry_out(self, step: Step, record: VmRecord, seen: Observation | None) -> None:
        backend = self._ports.backend
        if step in UNDER_PERMIT:
            require_permit(self._ports, self._uuid)
        if step is Step.SHUTDOWN:
            # Recorded first, because a call that fails may still have pressed the button.
            self._stopping = press(record, self._stopping, time.monotonic())
            await backend.shutdown(self._uuid)
        elif step is Step.REMOVE:
            await backend.undefine(self._uuid, str(self._files.directory))
            await self._ports.propose(RemoveVm(uuid=self._uuid))
        elif step is Step.DEFINE:
            await self._define(record, seen)
        elif step is Step.START:
            await self._start(record, seen)
        elif step is Step.RESET:
            await self._reset(record)
        elif step is Step.NOTE_OFF:
            assert seen is not None
            await self._report(record, off_for_restart(record, seen))
        elif step is Step.GROW_DISK:
            await backend.grow_disk(self._uuid, record.disk_bytes)
        elif step is Step.UPDATE:
            async with self._wanted(record) as wanted:
                await backend.update(wanted)
        elif step is Step.RELEASE:
            revision = record.config_revision
            await self._ports.propose(ReleaseVolumes(uuid=self._uuid, config_revision=revision))
        elif step is Step.CLONE:
            await clone(self._ports, record, self._report, lambda: self._closing)
        elif step is Step.RECOVER:
            await take_copy(self._ports, record)
        elif step is Step.RESTORE:
            await take_files(self._ports, record)
        elif step is Step.RENAME:
            await self._rename(record)
        elif step is Step.DESTROY:
            await backend.destroy(self._uuid)
        elif step in {Step.PAUSE, Step.RESUME}:
            await self._pause_or_resume(step, record)
        elif seen is not None and (order := record.reverting_to) is not None:
            if step is Step.NOTE_REVERT:
                await self._report(record, noted(record, seen, await self._mark_boot()))
            elif step is Step.NOTE_REVERTED:
                await self._report(record, reverted(record, seen))
            else:
                await take(step, backend, record, order)

    def _pace(self, planned: Plan) -> Wake:
        """Return when to run again after a step: at once, or with backoff if the step repeats."""
        if planned.step is Step.REMOVE or planned.wake_seconds is not None:
            return Wake(planned.wake_seconds)
        self._repeats = self._repeats + 1 if planned.step is self._last_step else 0
        self._last_step = planned.step
        return Wake(_delay(self._repeats - 1), patient=True) if self._repeats else Wake(0.0)

    @asynccontextmanager
    async def _wanted(self, record: VmRecord) -> AsyncIterator[Domain]:
        """Yield the VM's desired domain, and hold its images meanwhile."""
        disks = await self._disks(record)
        progress = partial(Waiting, record, report=self._report)
        async with wanted(self._ports, record, disks, progress) as found:
            yield found

    async def _disks(self, record: VmRecord) -> tuple[Disk, ...]:
        """Return the VM's volumes as disks, creating the files of new volumes.

        :raises BlixardError: naming the volume that cannot be used.
        """
        found = []
        for disk in record.spec.disks:
            volume = self._ports.state().volumes.get(disk.volume)
            if volume is None:  # The record is stale.
                raise BlixardError(Code.CONFLICT, f"volume {disk.volume} no longer exists")
            await self._ports.volumes.make(volume)
            found.append(self._ports.volumes.disk(volume, read_only=disk.read_only))
        return tuple(found)

    async def _grow_volumes(self, record: VmRecord) -> None:
        """Grow volumes back to their recorded size, after a revert undid a later resize."""
        for disk in record.spec.disks:
            volume = self._ports.state().volumes.get(disk.volume)
            if volume is not None:
                await self._ports.volumes.grow(volume, lambda: self._uuid)

    async def _define(self, record: VmRecord, seen: Observation | None) -> None:
        async with self._wanted(record) as wanted:
            # `virsh undefine --remove-all-storage` removes the disk a moment after `check_disk`.
            overlay = replace(wanted.overlay, must_exist=record.has_copy)
            backend = self._ports.backend
            await with_available_name(
                backend,
                record,
                lambda name: backend.define(replace(wanted, name=name, overlay=overlay)),
            )
        if seen is None and record.settled and record.report.state is VmState.FAILED:
            await self._report(record, defined(record))

    async def _rename(self, record: VmRecord) -> None:
        backend = self._ports.backend
        await with_available_name(backend, record, partial(backend.rename, self._uuid))

    async def _start(self, record: VmRecord, seen: Observation | None) -> None:
        if seen is not None and seen.name == substitute_name(record) and can_rename(record, seen):
            # The VM's own name may be free by now. If not, the substitute is good enough.
            with suppress(BlixardError):
                await self._ports.backend.rename(self._uuid, record.name)
        offset = await self._mark_boot()
        await self._ports.backend.start(self._uuid)
        now = await self._ports.backend.observe(self._uuid)
        if now is None:
            return
        if seen is None or is_off(seen):
            await self._report(record, booted(record, now, offset))
        else:
            await self._report(record, report(record, now, done=True))

    async def _pause_or_resume(self, step: Step, record: VmRecord) -> None:
        """Pause or resume only once, whatever is observed: a guest on a full disk pauses again."""
        backend = self._ports.backend
        await (backend.pause if step is Step.PAUSE else backend.resume)(self._uuid)
        now = await backend.observe(self._uuid)
        if now is not None:
            await self._report(record, report(record, now, done=True))

    async def _reset(self, record: VmRecord) -> None:
        """Reset the guest. A crash before the report repeats this, as QEMU records no past
        reset.
        """
        offset = await self._mark_boot()
        await self._ports.backend.reset(self._uuid)
        now = await self._ports.backend.observe(self._uuid)
        if now is not None:
            await self._report(record, reset(record, now, offset))

    async def _mark_boot(self) -> int:
        return await asyncio.to_thread(mark_boot, self._files.console_log)

    async def _report_given_up(self, record: VmRecord, seen: Observation | None) -> None:
        """Report a VM after a permanent failure. The step is retried only at a new revision."""
        await self._snapshots.give_up(record, seen)
        if seen is None:
            return
        new = report(record, seen, done=False)
        undone = seen.revision != record.config_revision or update_due(record, seen)
        if disobeyed(record, seen) or disk_too_small(record, seen) or undone:
            new = replace(new, message=record.report.message)  # Keep the reason for the failure.
        await self._report(record, new)

    async def _report(self, record: VmRecord, new: VmReport) -> None:
        """Propose a report if it differs from the last report.

        A refusal means that the record changed meanwhile, and that change wakes the worker again.
        """
        if self._has_no_domain:
            new = without_guest(new)
        if self._ports.state().level < SAVED_LEVEL:
            new = replace(new, saved=UNSET)  # A node with an older version would drop this field.
        if self._ports.state().level < PLATFORM_LEVEL:
            new = replace(new, machine=UNSET, platform=UNSET)
        if new == record.report:
            return
        outcome = await self._ports.propose(ReportVm(uuid=self._uuid, report=new))
        if outcome.code is not None:
            _log.info("report superseded", vm=record.name, reason=outcome.message)

    async def _failed(self, record: VmRecord, error: BlixardError) -> Wake:
        """Retry after a transient error. After any other error, give up and report it."""
        if error.code in _PASSING or record.deleting:
            return await self._try_later(record, error)
        _log.error("vm step failed, giving up", vm=record.name, error=str(error))
        if self._has_no_domain:
            record = replace(record, report=without_guest(record.report))
        try:
            if record.reverting_to is None:
                await self._report(record, failed(record, str(error)))
            else:
                await self._snapshots.could_not_revert(record, error)
                await self._report(record, gave_up(record, str(error)))
        except BlixardError as report_error:
            # Do not give up until the failure can be reported, or no user would see it.
            return await self._try_later(record, report_error)
        again = self._given_up == record.revision
        self._given_up = record.revision
        # One more observation reports what the failed step left behind.
        return Wake() if again else Wake(0.0)

    async def _try_later(self, record: VmRecord, error: BlixardError) -> Wake:
        wait = _delay(self._failures)
        wake = Wake(wait, patient=True)
        self._failures += 1
        _log.warning("vm step failed, retrying", vm=record.name, error=str(error), wait=wait)
        if record.settled and record.report.state is VmState.FAILED and not record.deleting:
            return wake  # Keep the original failure's message, which matters more than this error.
        try:
            await self._report(record, replace(record.report, message=str(error)))
        except BlixardError as report_error:
            _log.warning("failed to report VM status", vm=record.name, error=str(report_error))
        return wake


def _was_on(record: VmRecord) -> bool:
    return record.report.state in {VmState.RUNNING, VmState.PAUSED, VmState.STOPPING}


def _delay(attempt: int) -> float:
    return RETRY_SECONDS[min(attempt, len(RETRY_SECONDS) - 1)]
