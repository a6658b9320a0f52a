"""`plan(record, seen)`: the next step that brings one VM to its desired state. Pure.

The worker executes one step and then observes again. A step that is interrupted at any point, by a
crash or from outside, is therefore simply planned again.
"""

from __future__ import annotations

from enum import StrEnum

from msgspec import UNSET
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import DomainState, Observation
from blixard.model.base import Value
from blixard.model.record import VmRecord, VmReport
from blixard.model.vm import Power, PowerAction, VmState
from blixard.reconcile.vm.domain_names import substitute_name
from blixard.reconcile.vm.memory import behind
from blixard.reconcile.vm.status import told

ACPI_REPEAT_SECONDS = 5.0
"""The interval between presses of the power button, which a booting guest can miss."""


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
    NOTE_OFF = "note_off"
    GROW_DISK = "grow_disk"
    UPDATE = "update"
    MARK_REVERT = "mark_revert"
    NOTE_REVERT = "note_revert"
    REVERT = "revert"
    NOTE_REVERTED = "note_reverted"
    RELEASE = "release"
    CLONE = "clone"
    RESTORE = "restore"
    RENAME = "rename"
    RECOVER = "recover"


class Stopping(Value, frozen=True):
    """A graceful stop in progress. Times are seconds on a monotonic clock.

    `order` identifies the request behind the stop, so that a newer request gets its own timeout.
    `pressed` is when the power button was last pressed, and `until` is when the timeout ends.
    """

    order: tuple[int, bool]
    pressed: float
    until: float


class Plan(Value, frozen=True):
    """The next step and, for WAIT and SHUTDOWN, the seconds until the next observation."""

    step: Step
    wake_seconds: float | None = None


_OFF = {DomainState.STOPPED, DomainState.FAILED}


def plan(record: VmRecord, seen: Observation | None, stopping: Stopping | None, now: float) -> Plan:
    """Return the next step for one VM of this node.

    :param seen: the domain's observed state, or None if there is no domain.
    :param stopping: the graceful stop in progress, if any.
    :param now: the current time on the clock of `stopping`.
    """
    if record.recovering:
        return Plan(step=Step.RECOVER)
    if record.restoring is not UNSET:
        return Plan(step=Step.RESTORE)
    if record.deleting:
        if seen is None or seen.state in _OFF or record.stop_force:
            return Plan(step=Step.REMOVE)
        gentle = _stop(record, stopping, now)
        return Plan(step=Step.REMOVE) if gentle.step is Step.DESTROY else gentle
    if record.clone_of is not UNSET:
        return Plan(step=Step.CLONE)
    if seen is None:
        return Plan(step=Step.DEFINE)
    planned = _power(record, seen, stopping, now)
    if seen.revision != record.config_revision and not _is_ending(record, planned):
        return Plan(step=Step.DEFINE)
    # A saved guest continues with the definition that was saved with it.
    if planned.step is Step.START and seen.other_accelerator and is_off(seen) and not seen.saved:
        return Plan(step=Step.DEFINE)
    if planned.step in {Step.NOTHING, Step.START} and _rename_due(record, seen):
        return Plan(step=Step.RENAME)
    # Grow before a start, so that the guest boots with the new size, but never delay a stop.
    if planned.step in {Step.NOTHING, Step.START} and disk_too_small(record, seen):
        return Plan(step=Step.GROW_DISK)
    if planned.step is Step.NOTHING and update_due(record, seen):
        return Plan(step=Step.UPDATE)
    if planned.step is Step.NOTHING and release_due(record, seen):
        return Plan(step=Step.RELEASE)
    return planned


def _is_ending(record: VmRecord, planned: Plan) -> bool:
    """Return whether the guest is being stopped.

    Stopping takes priority over redefining, because a domain whose QEMU hangs cannot be redefined
    until it is off.
    """
    waiting = planned.step is Step.WAIT and record.power is Power.STOPPED
    return waiting or planned.step in {Step.SHUTDOWN, Step.DESTROY}


def _rename_due(record: VmRecord, seen: Observation) -> bool:
    """Return whether the domain should be renamed to its VM's name now.

    A domain that cannot be renamed starts under its current name.
    """
    if seen.name == record.name:
        return False
    return can_rename(record, seen) and seen.name != substitute_name(record)


def can_rename(record: VmRecord, seen: Observation) -> bool:
    """Return whether libvirt allows renaming the domain now."""
    return is_off(seen) and not seen.keeps_name and not record.kept_snapshots


def disk_too_small(record: VmRecord, seen: Observation) -> bool:
    """Return whether the root disk is still smaller than its recorded size."""
    return seen.disk_bytes is not None and seen.disk_bytes < record.disk_bytes


def update_due(record: VmRecord, seen: Observation) -> bool:
    """Return whether a running or paused guest has not received the latest live changes yet."""
    on = seen.state in {DomainState.RUNNING, DomainState.PAUSED}
    return on and seen.running_revision not in {None, record.config_revision}


def release_due(record: VmRecord, seen: Observation) -> bool:
    """Return whether both the definition and the guest have released the detached volumes.

    A guest that is shutting down still has its volumes, and a saved guest gets them back on resume.
    """
    up_to_date = (
        is_off(seen) and not seen.saved
    ) or seen.running_revision == record.config_revision
    return record.detaching is not UNSET and up_to_date


def _power(record: VmRecord, seen: Observation, stopping: Stopping | None, now: float) -> Plan:
    """Return the next step towards the requested power state."""
    if record.settled:
        return Plan(step=Step.NOTHING)
    if record.action is PowerAction.RESTART:
        return _restart(record, seen, stopping, now)
    if record.action is PowerAction.RESET:
        on = seen.state in {DomainState.RUNNING, DomainState.PAUSED}
        return Plan(step=Step.RESET if on else Step.NOTHING)
    if record.action is PowerAction.RESUME:
        paused = seen.state is DomainState.PAUSED
        return Plan(step=Step.RESUME if paused else Step.NOTHING)
    if record.power is Power.RUNNING:
        return _start(seen, stopping, now)
    if record.power is Power.PAUSED:
        return Plan(step=Step.PAUSE if seen.state is DomainState.RUNNING else Step.NOTHING)
    if seen.state in _OFF:
        return Plan(step=Step.NOTHING)
    return Plan(step=Step.DESTROY) if record.stop_force else _stop(record, stopping, now)


def _restart(record: VmRecord, seen: Observation, stopping: Stopping | None, now: float) -> Plan:
    """Stop, report the stop, then start. After a crash, the report identifies the new boot."""
    if record.report.power_generation == record.power_generation - 1:
        return _start(seen, stopping, now)
    if seen.state in _OFF:
        return Plan(step=Step.NOTE_OFF)
    return Plan(step=Step.DESTROY) if record.stop_force else _stop(record, stopping, now)


def _start(seen: Observation, stopping: Stopping | None, now: float) -> Plan:
    """Start the guest. A guest that was just told to power off is started once it is off."""
    if seen.state is DomainState.STOPPING:
        return Plan(step=Step.WAIT, wake_seconds=ACPI_REPEAT_SECONDS)
    if seen.state is not DomainState.RUNNING:
        return Plan(step=Step.START)
    if stopping is not None and stopping.until > now:
        return Plan(step=Step.WAIT, wake_seconds=stopping.until - now)
    return Plan(step=Step.NOTHING)


def press(record: VmRecord, stopping: Stopping | None, now: float) -> Stopping:
    """Return the state of the graceful stop after a SHUTDOWN step at time `now`."""
    order = order_of(record)
    if stopping is not None and stopping.order == order:
        return replace(stopping, pressed=now)
    return Stopping(order=order, pressed=now, until=now + record.stop_timeout_seconds)


def is_off(seen: Observation) -> bool:
    """Return whether the domain is stopped or has failed."""
    return seen.state in _OFF


def order_of(record: VmRecord) -> tuple[int, bool]:
    """Return the key that identifies the request behind a graceful stop."""
    return record.power_generation, record.deleting


def _stop(record: VmRecord, stopping: Stopping | None, now: float) -> Plan:
    if stopping is None or stopping.order != order_of(record):
        wake_seconds = min(float(record.stop_timeout_seconds), ACPI_REPEAT_SECONDS)
        return Plan(step=Step.SHUTDOWN, wake_seconds=wake_seconds)
    left = stopping.until - now
    if left <= 0:
        return Plan(step=Step.DESTROY)
    again = stopping.pressed + ACPI_REPEAT_SECONDS - now
    if again <= 0:
        return Plan(step=Step.SHUTDOWN, wake_seconds=min(left, ACPI_REPEAT_SECONDS))
    return Plan(step=Step.WAIT, wake_seconds=min(left, again))


def report(record: VmRecord, seen: Observation, *, done: bool) -> VmReport:
    """Return the report for a VM after an observation.

    :param done: whether the newest power request is fulfilled.
    """
    old = record.report
    on = not is_off(seen)
    state, message = told(record, seen)
    return VmReport(
        state=state,
        message=message or behind(record, seen),
        addresses=seen.addresses if on else (),
        power_generation=record.power_generation if done else old.power_generation,
        boot_revision=(seen.boot_revision or old.boot_revision or seen.revision) if on else 0,
        console_offset=old.console_offset,
        agent_connected=True if on and seen.agent_connected else UNSET,
        vcpus=UNSET if seen.vcpus is None else seen.vcpus,
        memory_mib=UNSET if seen.memory_mib is None else seen.memory_mib,
        saved=True if seen.saved else UNSET,
        machine=(on and seen.machine) or UNSET,
        platform=(on and seen.platform) or UNSET,
    )


def off_for_restart(record: VmRecord, seen: Observation) -> VmReport:
    """Return the report for a guest that is off in the middle of a restart."""
    return replace(report(record, seen, done=False), power_generation=record.power_generation - 1)


def reset(record: VmRecord, seen: Observation, console_offset: int) -> VmReport:
    """Return the report right after a reset. The guest reboots with its current configuration."""
    return replace(report(record, seen, done=True), console_offset=console_offset)


def disobeyed(record: VmRecord, seen: Observation) -> bool:
    """Return whether the VM differs from its requested power state after the worker gave up."""
    if record.action is PowerAction.REVERT:
        return True
    if seen.state is not DomainState.RUNNING:
        return record.power is Power.STOPPED and seen.state not in _OFF
    turned = record.action in {PowerAction.RESTART, PowerAction.RESET}
    return turned or record.power is not Power.RUNNING


def booted(record: VmRecord, seen: Observation, console_offset: int) -> VmReport:
    """Return the report right after a successful start.

    The request counts as fulfilled whatever is observed, so a guest that powers off at once is not
    started again.
    """
    # A guest that libvirt had saved resumes with the definition that was saved with it.
    boot_revision = seen.boot_revision or record.config_revision
    boot = replace(record.report, boot_revision=boot_revision, console_offset=console_offset)
    return report(replace(record, report=boot), seen, done=True)


def failed(record: VmRecord, message: str) -> VmReport:
    """Return the report for a request that was given up, with the reason.

    A guest that is on as requested is not marked as failed: it only could not apply a change.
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


def without_guest(said: VmReport) -> VmReport:
    """Adjust a report for a VM that has no domain and therefore cannot be running."""
    if said.state not in {VmState.RUNNING, VmState.PAUSED, VmState.STOPPING}:
        return said
    return VmReport(
        state=VmState.STOPPED,
        message=said.message,
        power_generation=said.power_generation,
        console_offset=said.console_offset,
    )


def defined(record: VmRecord) -> VmReport:
    """Return the report for a VM that was defined successfully after an earlier failure."""
    return replace(record.report, state=VmState.STOPPED, message="")
