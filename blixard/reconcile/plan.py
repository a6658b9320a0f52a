"""plan(record, seen): the next step that brings one VM to its order. Pure.

One step at a time: whoever acts looks again afterwards, so that a step interrupted at any
point, by a crash or by somebody else, is simply planned anew.
"""

from __future__ import annotations

from enum import StrEnum

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.base import Value
from blixard.model.record import VmRecord, VmReport
from blixard.model.vm import Power, PowerAction, VmState
from blixard.reconcile.domain_names import substitute_name
from blixard.reconcile.machine import behind
from blixard.reconcile.truth import told
from blixard.vm.backend import DomainState, Observation

ACPI_REPEAT_SECONDS = 5.0
"""A guest that still boots misses the power button, so it is pressed again."""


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
    """A graceful stop under way; times in seconds on one monotonic clock.

    `order` identifies what it belongs to, so that a newer order starts its own timeout.
    `pressed` is when the power button was last pressed, `until` when the timeout ends.
    """

    order: tuple[int, bool]
    pressed: float
    until: float


class Plan(Value, frozen=True):
    """The step, and for WAIT and SHUTDOWN when to look again (seconds from now)."""

    step: Step
    wake_seconds: float | None = None


_OFF = {DomainState.STOPPED, DomainState.FAILED}


def plan(record: VmRecord, seen: Observation | None, stopping: Stopping | None, now: float) -> Plan:
    """The next step for one VM of this node.

    :param seen: the domain as just observed, None where there is none.
    :param stopping: the graceful stop under way, if any.
    :param now: seconds on the clock of `stopping`.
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
    # Before a start, so that the guest boots with it; not in the way of a stop.
    if planned.step in {Step.NOTHING, Step.START} and disk_too_small(record, seen):
        return Plan(step=Step.GROW_DISK)
    if planned.step is Step.NOTHING and update_due(record, seen):
        return Plan(step=Step.UPDATE)
    if planned.step is Step.NOTHING and release_due(record, seen):
        return Plan(step=Step.RELEASE)
    return planned


def _is_ending(record: VmRecord, planned: Plan) -> bool:
    """Whether a guest is being switched off. No definition comes before that: one whose QEMU hangs
    cannot be defined anew until it is off.
    """
    waiting = planned.step is Step.WAIT and record.power is Power.STOPPED
    return waiting or planned.step in {Step.SHUTDOWN, Step.DESTROY}


def _rename_due(record: VmRecord, seen: Observation) -> bool:
    """Whether the domain is to get its VM's name now.

    One that cannot be renamed as things are starts under the name that it has.
    """
    if seen.name == record.name:
        return False
    return can_rename(record, seen) and seen.name != substitute_name(record)


def can_rename(record: VmRecord, seen: Observation) -> bool:
    """Whether libvirt allows another name for the domain now."""
    return is_off(seen) and not seen.keeps_name and not record.kept_snapshots


def disk_too_small(record: VmRecord, seen: Observation) -> bool:
    """Whether the root disk has not grown yet to what is recorded."""
    return seen.disk_bytes is not None and seen.disk_bytes < record.disk_bytes


def update_due(record: VmRecord, seen: Observation) -> bool:
    """Whether a guest that is on has not taken up yet what it can while it runs."""
    on = seen.state in {DomainState.RUNNING, DomainState.PAUSED}
    return on and seen.running_revision not in {None, record.config_revision}


def release_due(record: VmRecord, seen: Observation) -> bool:
    """Whether neither the definition nor a guest has the volumes that were taken out.

    A guest that is going off still has what it runs with; one that was saved gets that again.
    """
    up_to_date = (
        is_off(seen) and not seen.saved
    ) or seen.running_revision == record.config_revision
    return record.detaching is not UNSET and up_to_date


def _power(record: VmRecord, seen: Observation, stopping: Stopping | None, now: float) -> Plan:
    """The next step for the newest power order."""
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
    """Off, that said, and then on: whoever comes after a crash knows which boot is the new one."""
    if record.report.power_generation == record.power_generation - 1:
        return _start(seen, stopping, now)
    if seen.state in _OFF:
        return Plan(step=Step.NOTE_OFF)
    return Plan(step=Step.DESTROY) if record.stop_force else _stop(record, stopping, now)


def _start(seen: Observation, stopping: Stopping | None, now: float) -> Plan:
    """A guest that was just asked to power off still runs: it is started once it is off."""
    if seen.state is DomainState.STOPPING:
        return Plan(step=Step.WAIT, wake_seconds=ACPI_REPEAT_SECONDS)
    if seen.state is not DomainState.RUNNING:
        return Plan(step=Step.START)
    if stopping is not None and stopping.until > now:
        return Plan(step=Step.WAIT, wake_seconds=stopping.until - now)
    return Plan(step=Step.NOTHING)


def press(record: VmRecord, stopping: Stopping | None, now: float) -> Stopping:
    """The graceful stop as it stands once SHUTDOWN was done at `now`."""
    order = order_of(record)
    if stopping is not None and stopping.order == order:
        return replace(stopping, pressed=now)
    return Stopping(order=order, pressed=now, until=now + record.stop_timeout_seconds)


def is_off(seen: Observation) -> bool:
    """Whether no guest runs, however it came to that."""
    return seen.state in _OFF


def order_of(record: VmRecord) -> tuple[int, bool]:
    """What a graceful stop belongs to."""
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
    """What to report of a VM after a look.

    :param done: whether the newest power order is fulfilled.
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
    """What to report of a guest that is off in the middle of a restart."""
    return replace(report(record, seen, done=False), power_generation=record.power_generation - 1)


def reset(record: VmRecord, seen: Observation, console_offset: int) -> VmReport:
    """What to report right after a reset: the guest begins anew with the config that it has."""
    return replace(report(record, seen, done=True), console_offset=console_offset)


def disobeyed(record: VmRecord, seen: Observation) -> bool:
    """Whether a VM is not what it was ordered to be, once that was given up."""
    if record.action is PowerAction.REVERT:
        return True
    if seen.state is not DomainState.RUNNING:
        return record.power is Power.STOPPED and seen.state not in _OFF
    turned = record.action in {PowerAction.RESTART, PowerAction.RESET}
    return turned or record.power is not Power.RUNNING


def booted(record: VmRecord, seen: Observation, console_offset: int) -> VmReport:
    """What to report right after a boot was ordered and succeeded.

    The order is fulfilled whatever is seen: a guest that went off at once is not booted again.
    """
    # A guest that libvirt had saved goes on with the definition that it was saved with.
    boot_revision = seen.boot_revision or record.config_revision
    boot = replace(record.report, boot_revision=boot_revision, console_offset=console_offset)
    return report(replace(record, report=boot), seen, done=True)


def failed(record: VmRecord, message: str) -> VmReport:
    """What to report when an order cannot be carried out: it is given up, and says why.

    A guest that is on, as it was ordered to be, has not failed: it cannot take up a change.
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
    """A report of a VM that has no domain: whatever it was before, it does not run."""
    if said.state not in {VmState.RUNNING, VmState.PAUSED, VmState.STOPPING}:
        return said
    return VmReport(
        state=VmState.STOPPED,
        message=said.message,
        power_generation=said.power_generation,
        console_offset=said.console_offset,
    )


def defined(record: VmRecord) -> VmReport:
    """What to report once a VM that could not be defined before is defined after all."""
    return replace(record.report, state=VmState.STOPPED, message="")
