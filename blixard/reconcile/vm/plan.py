"""Plans the next step that brings one VM to its desired state. Pure. Start with `plan_step`.

The worker executes one step and then observes again. A step that is interrupted at any point, by a
crash or from outside, is therefore simply planned again.

A VM's power generation is a counter that increases with each power request.
"""

from __future__ import annotations

from enum import StrEnum

from msgspec import UNSET
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import DomainState, Observation
from blixard.model.base import Value
from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.vm import Power, PowerAction, VmState
from blixard.reconcile.vm.domain_names import substitute_name
from blixard.reconcile.vm.memory import memory_mismatch_message
from blixard.reconcile.vm.reported_addresses import reported_addresses
from blixard.reconcile.vm.status import derive_status
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Effect

ACPI_REPEAT_SECONDS = 5.0
"""The interval between presses of the power button, which a booting guest can miss."""
LATE_SHUTDOWN_SECONDS = 900.0
"""For how long after a failed stop or restart a shutdown of the guest still completes it."""


class Step(StrEnum):
    """What to do next with a VM."""

    NOTHING = "nothing"
    DEFINE = "define"
    START = "start"
    SHUTDOWN = "shutdown"
    DESTROY = "destroy"
    REMOVE = "remove"
    WAIT = "wait"
    PAUSE = "pause"
    RESUME = "resume"
    RESET = "reset"
    REPORT_OFF = "note_off"
    GROW_DISK = "grow_disk"
    UPDATE = "update"
    MARK_REVERT = "mark_revert"
    REPORT_REVERT = "note_revert"
    REVERT = "revert"
    REPORT_REVERTED = "note_reverted"
    RELEASE = "release"
    CLONE = "clone"
    RESTORE = "restore"
    RENAME = "rename"
    RECOVER = "recover"


class GracefulStop(Value, frozen=True):
    """A graceful stop in progress. Times are seconds on a monotonic clock.

    `request_key` identifies the request behind the stop, so that a newer request gets its own
    timeout. `pressed_at` is when the power button was last pressed, and `deadline` is when the
    timeout ends.
    """

    request_key: tuple[int, bool]
    pressed_at: float
    deadline: float


class PlannedStep(Value, frozen=True):
    """The next step and, for WAIT and SHUTDOWN, the seconds until the next observation."""

    step: Step
    wake_seconds: float | None = None


_OFF = {DomainState.STOPPED, DomainState.FAILED}


def plan_step(
    record: VmRecord, observed: Observation | None, stopping: GracefulStop | None, now: float
) -> PlannedStep:
    """Return the next step for one VM of this node.

    :param observed: the domain's observed state, or None if there is no domain.
    :param stopping: the graceful stop in progress, if any.
    :param now: the current time on the clock of `stopping`.
    """
    if record.recovering:
        return PlannedStep(step=Step.RECOVER)
    if record.restoring is not UNSET:
        return PlannedStep(step=Step.RESTORE)
    if record.deleting:
        if observed is None or observed.state in _OFF or record.stop_force:
            return PlannedStep(step=Step.REMOVE)
        graceful = _plan_stop(record, stopping, now)
        return PlannedStep(step=Step.REMOVE) if graceful.step is Step.DESTROY else graceful
    if record.clone_of is not UNSET:
        return PlannedStep(step=Step.CLONE)
    if observed is None:
        return PlannedStep(step=Step.DEFINE)
    planned = _plan_power(record, observed, stopping, now)
    if observed.revision != record.config_revision and not _is_stopping(record, planned):
        return PlannedStep(step=Step.DEFINE)
    # A domain that was defined for another accelerator (KVM or emulation) is redefined before it
    # starts. A domain with a managed save is exempt, because the guest resumes with the definition
    # in the save file.
    if (
        planned.step is Step.START
        and observed.other_accelerator
        and is_off(observed)
        and not observed.saved
    ):
        return PlannedStep(step=Step.DEFINE)
    if planned.step in {Step.NOTHING, Step.START} and _is_rename_due(record, observed):
        return PlannedStep(step=Step.RENAME)
    # Grow before a start, so that the guest boots with the new size, but never delay a stop. A disk
    # that still reads its base image over NBD is not grown, because the block copy that switches it
    # to the local image may be running.
    can_grow = planned.step in {Step.NOTHING, Step.START} and not observed.streaming
    if can_grow and is_disk_too_small(record, observed):
        return PlannedStep(step=Step.GROW_DISK)
    if planned.step is Step.NOTHING and is_update_due(record, observed):
        return PlannedStep(step=Step.UPDATE)
    if planned.step is Step.NOTHING and is_release_due(record, observed):
        return PlannedStep(step=Step.RELEASE)
    return planned


def is_guest_newer(record: VmRecord, observed: Observation) -> bool:
    """Return whether a guest has settings that a recovered record lacks, and no request is due.

    That happens if the VM has no description. Applying the record could unplug newer volumes.
    """
    has_request = record.live_change or vm_activities.has_effect(
        record, Effect.DISCARDS_DISKS, Effect.RELOCATES
    )
    is_newer = not is_off(observed) and observed.revision > record.config_revision
    return is_newer and record.settled and not has_request


def _is_stopping(record: VmRecord, planned: PlannedStep) -> bool:
    """Return whether the guest is being stopped.

    Stopping takes priority over redefining, because a domain whose QEMU hangs cannot be redefined
    until it is off.
    """
    waiting = planned.step is Step.WAIT and record.power is Power.STOPPED
    return waiting or planned.step in {Step.SHUTDOWN, Step.DESTROY}


def _is_rename_due(record: VmRecord, observed: Observation) -> bool:
    """Return whether the domain should be renamed to its VM's name now.

    A domain that cannot be renamed starts under its current name.
    """
    if observed.name == record.name:
        return False
    return can_rename(record, observed) and observed.name != substitute_name(record)


def can_rename(record: VmRecord, observed: Observation) -> bool:
    """Return whether libvirt allows renaming the domain now."""
    if record.live_copy:  # The paths of the NBD sockets contain the domain's name.
        return False
    return is_off(observed) and not observed.keeps_name and not record.kept_snapshots


def is_disk_too_small(record: VmRecord, observed: Observation) -> bool:
    """Return whether the root disk is still smaller than its recorded size."""
    return observed.disk_bytes is not None and observed.disk_bytes < record.disk_bytes


def is_update_due(record: VmRecord, observed: Observation) -> bool:
    """Return whether a running or paused guest has not received the latest live changes yet."""
    on = observed.state in {DomainState.RUNNING, DomainState.PAUSED}
    return on and observed.running_revision not in {None, record.config_revision}


def pending_disk_steps(record: VmRecord, observed: Observation) -> list[Step]:
    """Return the steps that give the domain the requested disks, whatever its power request."""
    is_due = {
        Step.DEFINE: observed.revision != record.config_revision,
        Step.GROW_DISK: is_disk_too_small(record, observed) and not observed.streaming,
        Step.UPDATE: is_update_due(record, observed),
    }
    return [step for step, due in is_due.items() if due]


def is_release_due(record: VmRecord, observed: Observation) -> bool:
    """Return whether both the definition and the guest have released the detached volumes.

    A guest that is shutting down still has its volumes, and a saved guest gets them back on resume.
    """
    up_to_date = (
        is_off(observed) and not observed.saved
    ) or observed.running_revision == record.config_revision
    return record.detaching is not UNSET and up_to_date


def _plan_power(
    record: VmRecord, observed: Observation, stopping: GracefulStop | None, now: float
) -> PlannedStep:
    """Return the next step towards the requested power state."""
    is_late_restart = record.has_overdue_shutdown and record.action is PowerAction.RESTART
    if is_late_restart and observed.state is DomainState.STOPPED:
        return PlannedStep(step=Step.START)
    # A clone's start is requested again when the clone has reached its target.
    if record.settled or (record.clone_target and is_off(observed)):
        return PlannedStep(step=Step.NOTHING)
    if record.action is PowerAction.RESTART:
        return _plan_restart(record, observed, stopping, now)
    if record.action is PowerAction.RESET:
        on = observed.state in {DomainState.RUNNING, DomainState.PAUSED}
        return PlannedStep(step=Step.RESET if on else Step.NOTHING)
    if record.action is PowerAction.RESUME:
        paused = observed.state is DomainState.PAUSED
        return PlannedStep(step=Step.RESUME if paused else Step.NOTHING)
    if record.power is Power.RUNNING:
        return _plan_start(observed, stopping, now)
    if record.power is Power.PAUSED:
        return PlannedStep(
            step=Step.PAUSE if observed.state is DomainState.RUNNING else Step.NOTHING
        )
    if observed.state in _OFF:
        return PlannedStep(step=Step.NOTHING)
    return (
        PlannedStep(step=Step.DESTROY) if record.stop_force else _plan_stop(record, stopping, now)
    )


def _plan_restart(
    record: VmRecord, observed: Observation, stopping: GracefulStop | None, now: float
) -> PlannedStep:
    """Plan a restart: stop the guest, report the stop, and then start the guest.

    A restart request increases the power generation by two: one for the stop and one for the start.
    The report of the stop marks the first as done. After a crash of the daemon, that report shows
    whether a running guest has already been restarted.
    """
    if record.report.power_generation == record.power_generation - 1:
        return _plan_start(observed, stopping, now)
    if observed.state in _OFF:
        return PlannedStep(step=Step.REPORT_OFF)
    return (
        PlannedStep(step=Step.DESTROY) if record.stop_force else _plan_stop(record, stopping, now)
    )


def _plan_start(observed: Observation, stopping: GracefulStop | None, now: float) -> PlannedStep:
    """Start the guest. A guest that was just told to power off is started once it is off."""
    if observed.state is DomainState.STOPPING:
        return PlannedStep(step=Step.WAIT, wake_seconds=ACPI_REPEAT_SECONDS)
    if observed.state is not DomainState.RUNNING:
        return PlannedStep(step=Step.START)
    if stopping is not None and stopping.deadline > now:
        return PlannedStep(step=Step.WAIT, wake_seconds=stopping.deadline - now)
    return PlannedStep(step=Step.NOTHING)


def after_button_press(
    record: VmRecord, stopping: GracefulStop | None, now: float, default_timeout_seconds: int
) -> GracefulStop:
    """Return the state of the graceful stop after a SHUTDOWN step at time `now`."""
    request_key = stop_request_key(record)
    if stopping is not None and stopping.request_key == request_key:
        return replace(stopping, pressed_at=now)
    timeout_seconds = record.stop_timeout_seconds or default_timeout_seconds
    return GracefulStop(request_key=request_key, pressed_at=now, deadline=now + timeout_seconds)


def is_shutdown_overdue(record: VmRecord, stopping: GracefulStop | None, now: float) -> bool:
    """Return whether a guest that may not be powered off has recently missed its deadline."""
    if stopping is None or stopping.request_key != stop_request_key(record):
        return False
    return not _may_power_off(record) and 0 <= now - stopping.deadline < LATE_SHUTDOWN_SECONDS


def _may_power_off(record: VmRecord) -> bool:
    return record.deleting or record.stop_timeout_seconds > 0


def is_forced_off(vm: VmRecord) -> bool:
    """Return whether a forced stop or a forced deletion of the VM is pending."""
    return vm.stop_force and (vm.deleting or (vm.power is Power.STOPPED and not vm.settled))


def is_off(observed: Observation) -> bool:
    """Return whether the domain is stopped or has failed."""
    return observed.state in _OFF


def stop_request_key(record: VmRecord) -> tuple[int, bool]:
    """Return the key that identifies the request behind a graceful stop."""
    return record.power_generation, record.deleting


def _plan_stop(record: VmRecord, stopping: GracefulStop | None, now: float) -> PlannedStep:
    if stopping is None or stopping.request_key != stop_request_key(record):
        wake_seconds = min(float(record.stop_timeout_seconds or 1), ACPI_REPEAT_SECONDS)
        return PlannedStep(step=Step.SHUTDOWN, wake_seconds=wake_seconds)
    until_deadline = stopping.deadline - now
    if until_deadline <= 0:
        return PlannedStep(step=Step.DESTROY if _may_power_off(record) else Step.NOTHING)
    until_next_press = stopping.pressed_at + ACPI_REPEAT_SECONDS - now
    if until_next_press <= 0:
        return PlannedStep(
            step=Step.SHUTDOWN, wake_seconds=min(until_deadline, ACPI_REPEAT_SECONDS)
        )
    return PlannedStep(step=Step.WAIT, wake_seconds=min(until_deadline, until_next_press))


def observation_report(record: VmRecord, observed: Observation, *, done: bool) -> VmReport:
    """Return the report for a VM after an observation.

    :param done: whether the newest power request is fulfilled.
    """
    old = record.report
    on = not is_off(observed)
    state, message = derive_status(record, observed)
    boot_revision = observed.boot_revision or old.boot_revision or observed.revision
    return VmReport(
        state=state,
        message=message or memory_mismatch_message(record, observed),
        addresses=reported_addresses(record, observed, boot_revision) if on else (),
        power_generation=record.power_generation if done else old.power_generation,
        boot_revision=boot_revision if on else 0,
        console_offset=old.console_offset,
        agent_connected=True if on and observed.agent_connected else UNSET,
        vcpus=UNSET if observed.vcpus is None else observed.vcpus,
        memory_mib=UNSET if observed.memory_mib is None else observed.memory_mib,
        saved=True if observed.saved else UNSET,
        machine=(on and observed.machine) or UNSET,
        platform=(on and observed.platform) or UNSET,
        streaming=observed.streaming or UNSET,
        cpu_model=(on and observed.cpu_model) or UNSET,
        cpu=(on and observed.cpu) or UNSET,
    )


def restart_stopped_report(record: VmRecord, observed: Observation) -> VmReport:
    """Return the report for a guest that is off in the middle of a restart."""
    return replace(
        observation_report(record, observed, done=False),
        power_generation=record.power_generation - 1,
    )


def reset_report(record: VmRecord, observed: Observation, console_offset: int) -> VmReport:
    """Return the report right after a reset. The guest reboots with its current configuration."""
    return replace(observation_report(record, observed, done=True), console_offset=console_offset)


def has_power_mismatch(record: VmRecord, observed: Observation) -> bool:
    """Return whether the VM's power request is still unfulfilled.

    The worker calls this function after it has given up on the request.
    """
    if record.action is PowerAction.REVERT:
        return True
    if observed.state is not DomainState.RUNNING:
        return record.power is Power.STOPPED and observed.state not in _OFF
    is_reboot = record.action in {PowerAction.RESTART, PowerAction.RESET}
    return is_reboot or record.power is not Power.RUNNING


def boot_report(record: VmRecord, observed: Observation, console_offset: int) -> VmReport:
    """Return the report right after a successful start.

    The request counts as fulfilled whatever is observed, so a guest that powers off at once is not
    started again.
    """
    # A guest that libvirt had saved resumes with the definition that was saved with it.
    boot_revision = observed.boot_revision or record.config_revision
    boot = replace(record.report, boot_revision=boot_revision, console_offset=console_offset)
    return observation_report(replace(record, report=boot), observed, done=True)


def failure_report(record: VmRecord, message: str) -> VmReport:
    """Return the report for a request that was given up, with the reason.

    The VM is not marked as failed if the guest is on and no power request is pending, because then
    only a live change has failed.
    """
    on = record.report.state in {VmState.RUNNING, VmState.PAUSED}
    if record.settled and on:
        return replace(record.report, message=message)
    return replace(
        record.report,
        state=VmState.FAILED,
        message=message,
        power_generation=record.power_generation,
        addresses=(),
        agent_connected=UNSET,
    )


def without_domain(vm_report: VmReport) -> VmReport:
    """Adjust a report for a VM that has no domain and therefore cannot be running."""
    if vm_report.state not in {VmState.RUNNING, VmState.PAUSED, VmState.STOPPING}:
        return vm_report
    return VmReport(
        state=VmState.STOPPED,
        message=vm_report.message,
        power_generation=vm_report.power_generation,
        console_offset=vm_report.console_offset,
    )


def defined_report(record: VmRecord) -> VmReport:
    """Return the report for a VM that was defined successfully after an earlier failure."""
    return replace(record.report, state=VmState.STOPPED, message="")
