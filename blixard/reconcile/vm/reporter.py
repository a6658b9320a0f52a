"""Proposes the reports of one VM's worker."""

from __future__ import annotations

import structlog
from msgspec import UNSET
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Observation
from blixard.model.errors import Reason
from blixard.model.replicated.commands import (
    ReportVm,
)
from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.vm import VmState
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.plan import (
    is_off,
    without_domain,
)
from blixard.reconcile.vm.streaming import streaming_message
from blixard.scheduler.placement.guest_cpu import reported_cpu
from blixard.state.feature_levels import upgrade_is_finished
from blixard.state.pools.locks import lost_lock_advice

_log = structlog.get_logger(__name__)

_FENCED = "the guest was fenced, because the lease of node {node} ended"


class VmReporter:
    """Reports one VM. The worker sets `has_no_domain` after each observation."""

    def __init__(self, uuid: str, ports: ReconcilePorts) -> None:
        self._uuid = uuid
        self._ports = ports
        self.has_no_domain = False

    async def report(self, record: VmRecord, new_report: VmReport, cause: str = "") -> None:
        """Propose a report if it differs from the last report.

        A refusal means that the record changed meanwhile, and that change wakes the worker again.

        :param cause: the `Reason` of the error that the report describes, if any.
        """
        is_same_request = new_report.power_generation == record.report.power_generation
        # An error or a note has nothing new to say about a shutdown.
        is_overdue = record.has_overdue_shutdown and is_same_request
        await self._propose(record, new_report, cause, is_overdue=is_overdue)

    async def report_observation(
        self, record: VmRecord, new_report: VmReport, *, is_overdue: bool
    ) -> None:
        """Like `report`, but also say whether the guest has missed the end of its shutdown."""
        is_done = new_report.power_generation == record.power_generation
        is_overdue = is_overdue and is_done and upgrade_is_finished(self._ports.state())
        if is_overdue:
            note = f"the guest did not shut down within {self._ports.stop_timeout_seconds} s"
            message = "; ".join(filter(None, (note, new_report.message)))
            new_report = replace(new_report, message=message)
        await self._propose(record, new_report, "", is_overdue=is_overdue)

    async def _propose(
        self, record: VmRecord, new_report: VmReport, cause: str, *, is_overdue: bool
    ) -> None:
        if self.has_no_domain:
            new_report = without_domain(new_report)
        if new_report.cpu:
            cpu = reported_cpu(self._ports.state(), self._ports.node, new_report)
            new_report = replace(new_report, cpu=cpu)
        body = ReportVm(uuid=self._uuid, report=new_report, shutdown_overdue=is_overdue or UNSET)
        if self._reports_fencing(record, new_report):
            new_report = replace(new_report, message=_FENCED.format(node=record.node))
            body = replace(body, report=new_report, fenced=True)
        if cause == Reason.POOL_UNAVAILABLE:
            body = replace(body, unexamined=True)
        elif new_report.message and new_report.message == record.report.message:
            # A report that carries the last message over has nothing new to say about the disks.
            body = replace(body, unexamined=record.unexamined)
        known = (record.report, record.unexamined, record.shutdown_overdue)
        if (new_report, body.unexamined, body.shutdown_overdue) == known:
            return
        outcome = await self._ports.propose(body)
        if outcome.code is not None:
            _log.info("report superseded", vm=record.name, reason=outcome.message)

    def _reports_fencing(self, record: VmRecord, new_report: VmReport) -> bool:
        """Return whether this is the first report of a guest that the guard has killed."""
        was_on = record.settled and record.report.state in {VmState.RUNNING, VmState.PAUSED}
        return (
            was_on
            and new_report.state is VmState.FAILED
            and self._ports.fencing.has_killed(record)
            and upgrade_is_finished(self._ports.state())
        )

    async def report_message(self, message: str) -> None:
        """Replace the VM's status message."""
        if (record := self._ports.state().vms.get(self._uuid)) is not None:
            await self.report(record, replace(record.report, message=message))

    def with_notes(
        self, record: VmRecord, observed: Observation, report: VmReport, move_note: str
    ) -> VmReport:
        """Add the messages of the VM's image stream and of other loops to a report."""
        notes = [report.message]
        if report.state is not VmState.FAILED:
            notes.append(move_note)
        # Append nothing for a failed VM. Its message is carried over from report to report, and
        # would grow each time.
        if observed.streaming and report.state is not VmState.FAILED:
            notes.append(streaming_message(self._ports, record, observed))
        if observed.has_io_error and report.state is VmState.PAUSED:
            notes.append(lost_lock_advice(self._ports.state(), record))
        if not is_off(observed):
            notes.append(self._ports.status_notes.get(self._uuid, ""))
            notes.append(self._ports.security_group_notes.get(self._uuid, ""))
        return replace(report, message="; ".join(filter(None, notes)))
