"""Reverts a VM to a snapshot exactly once, using two power generations.

A revert request increases the VM's power generation from N to N+2. First the worker marks the
domain by writing N+2 into its definition, and reports generation N+1 as done. The revert then
replaces the domain's definition, which removes the mark. After a crash, the worker knows that the
revert has happened if N+1 is reported as done and the mark is missing. The revert is therefore
never repeated. A repeat would discard the guest's work since the first revert.

A VM's power generation is a counter that increases with each power request.
"""

from __future__ import annotations

from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Backend, Observation
from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.replicated.snapshots import RevertOrder
from blixard.model.vm import Power
from blixard.reconcile.vm.plan import PlannedStep, Step, is_off, observation_report


def plan_revert(record: VmRecord, observed: Observation | None) -> PlannedStep | None:
    """Return the next step of a pending revert, or None if normal planning applies. Pure.

    If the snapshot has no memory, the guest is off after the revert. Normal planning then applies
    the current definition and disk size, and starts the guest.
    """
    revert = record.reverting_to
    if revert is None or observed is None or record.deleting:
        return None
    is_marked = observed.reverting == record.power_generation
    if record.report.power_generation < record.power_generation - 1:
        if not is_marked and not observed.revision:
            return None  # The domain was undefined externally, so it cannot be marked yet.
        return PlannedStep(step=Step.REPORT_REVERT if is_marked else Step.MARK_REVERT)
    if is_marked:
        return PlannedStep(step=Step.REVERT)
    if not revert.memory:
        return None
    if record.power is Power.STOPPED and not is_off(observed):
        return PlannedStep(step=Step.DESTROY)
    return PlannedStep(step=Step.REPORT_REVERTED)


def is_reverted(record: VmRecord, observed: Observation | None) -> bool:
    """Return whether the domain has been reverted but that is not reported yet. Pure."""
    return (
        record.reverting_to is not None
        and observed is not None
        and record.report.power_generation == record.power_generation - 1
        and observed.reverting != record.power_generation
    )


async def execute_revert_step(
    step: Step, backend: Backend, record: VmRecord, revert: RevertOrder
) -> None:
    """Execute the step MARK_REVERT or REVERT."""
    if step is Step.MARK_REVERT:
        await backend.record_revert(record.uuid, record.power_generation)
        return
    run = None
    if revert.memory:
        run = record.power is Power.RUNNING
    await backend.snapshot_revert(
        record.uuid, revert.snapshot, run=run, generation_uuid=record.generation_uuid or ""
    )


def marked_report(record: VmRecord, observed: Observation, console_offset: int) -> VmReport:
    """Return the report for a marked domain.

    :param console_offset: where the output after the revert begins in the console log.
    """
    report = replace(
        observation_report(record, observed, done=False),
        power_generation=record.power_generation - 1,
        console_offset=console_offset,
    )
    return replace(report, message=f"reverting to snapshot {_snapshot_name(record)}")


def reverted_report(record: VmRecord, observed: Observation) -> VmReport:
    """Return the report for a guest whose memory was restored from a snapshot.

    The guest again runs the configuration that it had booted with when the snapshot was taken.
    """
    revert = record.reverting_to
    report = observation_report(record, observed, done=True)
    if revert is None or is_off(observed):
        return report
    return replace(report, boot_revision=revert.boot_revision)


def revert_failed_report(record: VmRecord, message: str) -> VmReport:
    """Return the report for a revert that failed: the VM's state is unchanged, with the reason."""
    return replace(record.report, power_generation=record.power_generation, message=message)


def _snapshot_name(record: VmRecord) -> str:
    return "" if record.reverting_to is None else record.reverting_to.snapshot
