"""Executes the steps that `plan` chooses for a VM."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial

import structlog
from msgspec import UNSET
from msgspec.structs import replace

from blixard.cloud_init.result import Result
from blixard.hypervisor.contract.backend import Disk, Domain, DomainState, Observation
from blixard.hypervisor.host.console_boot import mark_boot
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.commands import (
    ReleaseVolumes,
)
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import VmState
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm import cloud_init_results
from blixard.reconcile.vm.admission import Admission
from blixard.reconcile.vm.clone import clone_disks
from blixard.reconcile.vm.deletion import finish_deletion
from blixard.reconcile.vm.desired import desired_domain
from blixard.reconcile.vm.domain_names import substitute_name, with_available_name
from blixard.reconcile.vm.image_progress import ImageProgressReporter, ReportCallback
from blixard.reconcile.vm.plan import (
    GracefulStop,
    Step,
    after_button_press,
    boot_report,
    can_rename,
    defined_report,
    is_off,
    observation_report,
    reset_report,
    restart_stopped_report,
)
from blixard.reconcile.vm.pool_files import admit_deletion, admit_overwrite, forget_lost_root_disk
from blixard.reconcile.vm.promote_replica import (
    promote_to_disks,
)
from blixard.reconcile.vm.restore import install_restored_files
from blixard.reconcile.vm.revert import (
    execute_revert_step,
    marked_report,
    reverted_report,
)
from blixard.reconcile.vm.takeover import restore_host_files
from blixard.state.cpus import requirements as cpus
from blixard.state.devices import requirements as devices
from blixard.state.vm.lost_disks import has_had_root_disk

_log = structlog.get_logger(__name__)


class StepExecutor:
    """Executes the steps of one VM. `stopping` is the graceful stop in progress, if any."""

    def __init__(
        self,
        uuid: str,
        ports: ReconcilePorts,
        admission: Admission,
        report: ReportCallback,
        is_closing: Callable[[], bool],
    ) -> None:
        self._uuid = uuid
        self._ports = ports
        self._files = ports.files(uuid)
        self._admission = admission
        self._report = report
        self._is_closing = is_closing
        self.stopping: GracefulStop | None = None

    async def run(self, step: Step, record: VmRecord, observed: Observation | None) -> None:
        """Execute a step once it is admitted."""
        _log.info("vm step", vm=record.name, uuid=self._uuid, step=step.value)
        if await self._admission.prepare(step, record, observed):
            async with self._admission.admit(step, record, observed):
                await self._execute(step, record, observed)

    async def _execute(self, step: Step, record: VmRecord, observed: Observation | None) -> None:
        backend = self._ports.backend
        if step is Step.SHUTDOWN:
            if record.deleting:
                await admit_deletion(self._ports, record)
            # Record the button press first, because `shutdown` may press the button and then fail.
            self.stopping = after_button_press(
                record, self.stopping, time.monotonic(), self._ports.stop_timeout_seconds
            )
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
            await clone_disks(self._ports, record, self._report, self._is_closing)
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
                log = self._files.console_log
                offset = await self._mark_boot(
                    partial(cloud_init_results.of_snapshot, log, revert.snapshot)
                )
                await self._report(record, marked_report(record, observed, offset))
            elif step is Step.REPORT_REVERTED:
                await self._report(record, reverted_report(record, observed))
            else:
                await admit_overwrite(self._ports, record)
                await execute_revert_step(step, backend, record, revert)

    @asynccontextmanager
    async def _desired_domain(self, record: VmRecord) -> AsyncIterator[Domain]:
        """Yield the VM's desired domain, and protect its images from eviction meanwhile."""
        disks = await self._prepare_disks(record)
        progress = partial(ImageProgressReporter, record, report=self._report)
        async with desired_domain(
            self._ports, record, disks, progress, is_streamed=self._admission.is_streamed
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
            if not (record.live_copy and volume.name in record.live_copy.volumes):
                await self._ports.volumes.ensure_exists(volume)
            disks.append(self._ports.volumes.disk(volume, read_only=disk.read_only))
        return tuple(disks)

    async def _define(self, record: VmRecord, observed: Observation | None) -> None:
        must_exist = has_had_root_disk(record)
        if record.root_disk_created is False:
            await forget_lost_root_disk(self._ports, record, observed)
        elif observed is None and must_exist and record.location.pool:
            await restore_host_files(self._ports, record)
        async with self._desired_domain(record) as domain:
            # The admission has seen the disk, but `virsh undefine --remove-all-storage` removes
            # the disk just after the domain.
            overlay = replace(domain.overlay, must_exist=must_exist)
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
        if (observed is None or is_off(observed)) and (reason := devices.start_blocker(record)):
            raise BlixardError(Code.FAILED_PRECONDITION, reason, field=devices.FIELD)
        if (observed is None or is_off(observed)) and (reason := cpus.start_blocker(record)):
            raise BlixardError(Code.FAILED_PRECONDITION, reason, field=cpus.FIELD)
        if (
            observed is not None
            and observed.name == substitute_name(record)
            and can_rename(record, observed)
        ):
            # Try to give the domain the VM's own name, which may be free by now. If the rename
            # fails, the domain keeps its substitute name.
            with suppress(BlixardError):
                await self._ports.backend.rename(self._uuid, record.name)
        earlier_result = partial(
            cloud_init_results.of_saved_guest, self._files.console_log, record.report.console_offset
        )
        offset = await self._mark_boot(earlier_result if observed and observed.saved else None)
        try:
            await self._ports.backend.start(self._uuid)
        except BlixardError:
            if (
                self._admission.is_streamed
            ):  # Retry later if QEMU failed because image data is missing.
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
            booted = replace(record, shutdown_overdue=UNSET)  # This boot completes a late restart.
            await self._report(booted, boot_report(record, after, offset))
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

    async def _mark_boot(self, earlier_result: Callable[[], Result | None] | None = None) -> int:
        """Mark where the guest's next output begins in the console log, and return that offset.

        :param earlier_result: returns cloud-init's result for a guest that continues a boot.
        """
        log = self._files.console_log

        def mark() -> int:
            result = earlier_result() if earlier_result else None
            offset = mark_boot(log)
            cloud_init_results.remember(log, offset, result)
            return offset

        return await asyncio.to_thread(mark)
