"""The next step for a VM, and that any interruption still ends where the order says."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import DomainState, Observation
from blixard.model.image import ImageFormat
from blixard.model.record import VmRecord, VmReport
from blixard.model.vm import Power, PowerAction, VmSpec, VmState
from blixard.reconcile.vm.plan import (
    ACPI_REPEAT_SECONDS,
    GracefulStop,
    PlannedStep,
    Step,
    after_button_press,
    boot_report,
    defined_report,
    failure_report,
    has_power_mismatch,
    is_off,
    observation_report,
    plan_step,
    reset_report,
    restart_stopped_report,
)

D = DomainState
NOW = 1000.0


def record(
    power: Power = Power.RUNNING,
    *,
    settled: bool = False,
    reported: VmReport | None = None,
    **more: object,
) -> VmRecord:
    base = VmRecord(
        name="web1",
        uuid="u1",
        spec=VmSpec(name="web1"),
        node="n1",
        image="tiny:1",
        image_sha256="ab" * 32,
        image_format=ImageFormat.RAW,
        disk_bytes=512,
        power=power,
        power_generation=2,
        stop_timeout_seconds=60,
        report=reported or VmReport(state=VmState.STOPPED, power_generation=2 if settled else 1),
    )
    return replace(base, **more)


def seen(state: DomainState, revision: int = 1, **more: object) -> Observation:
    base = Observation(uuid="u1", name="web1", state=state, reason="", revision=revision)
    return replace(base, **more)  # type: ignore[type-var]


ON, OFF = Power.RUNNING, Power.STOPPED
PAUSED = Power.PAUSED
RESUME, RESTART, RESET = PowerAction.RESUME, PowerAction.RESTART, PowerAction.RESET
HALF = VmReport(state=VmState.STOPPED, power_generation=1)
BEFORE = VmReport(state=VmState.RUNNING, power_generation=0)
GOING = GracefulStop(request_key=(2, False), pressed_at=NOW - 1, deadline=NOW + 59)
OLDER = replace(GOING, request_key=(1, False))


@pytest.mark.parametrize(
    ("vm", "observed", "stopping", "step", "wake"),
    [
        (record(ON), None, None, Step.DEFINE, None),
        (record(OFF, settled=True), None, None, Step.DEFINE, None),
        (record(ON, settled=True), seen(D.RUNNING, revision=9), None, Step.DEFINE, None),
        (record(ON), seen(D.STOPPED), None, Step.START, None),
        (record(ON), seen(D.FAILED), None, Step.START, None),
        (record(ON), seen(D.PAUSED), None, Step.START, None),
        (record(ON), seen(D.STOPPING), None, Step.WAIT, ACPI_REPEAT_SECONDS),
        (record(ON), seen(D.RUNNING), None, Step.NOTHING, None),
        (record(ON), seen(D.RUNNING), OLDER, Step.WAIT, 59.0),
        (record(ON), seen(D.RUNNING), replace(OLDER, deadline=NOW), Step.NOTHING, None),
        (record(ON), seen(D.STOPPED), OLDER, Step.START, None),
        (record(ON, settled=True), seen(D.STOPPED), None, Step.NOTHING, None),
        (record(OFF, settled=True), seen(D.RUNNING), None, Step.NOTHING, None),
        (record(OFF), seen(D.STOPPED), None, Step.NOTHING, None),
        (record(OFF), seen(D.FAILED), None, Step.NOTHING, None),
        (record(OFF), seen(D.RUNNING), None, Step.SHUTDOWN, ACPI_REPEAT_SECONDS),
        (record(OFF, stop_timeout_seconds=1), seen(D.RUNNING), None, Step.SHUTDOWN, 1.0),
        (record(OFF), seen(D.RUNNING), OLDER, Step.SHUTDOWN, ACPI_REPEAT_SECONDS),
        (record(OFF), seen(D.RUNNING), GOING, Step.WAIT, ACPI_REPEAT_SECONDS - 1),
        (record(OFF), seen(D.RUNNING), replace(GOING, pressed_at=NOW - 5), Step.SHUTDOWN, 5.0),
        (record(OFF), seen(D.RUNNING), replace(GOING, deadline=NOW + 2), Step.WAIT, 2.0),
        (record(OFF), seen(D.RUNNING), replace(GOING, deadline=NOW), Step.DESTROY, None),
        (record(OFF, stop_force=True), seen(D.RUNNING), GOING, Step.DESTROY, None),
        (record(PAUSED), seen(D.RUNNING), None, Step.PAUSE, None),
        (record(PAUSED), seen(D.PAUSED), None, Step.NOTHING, None),
        (record(PAUSED), seen(D.STOPPED), None, Step.NOTHING, None),
        (record(PAUSED, settled=True), seen(D.RUNNING), None, Step.NOTHING, None),
        (record(ON, action=RESUME), seen(D.PAUSED), None, Step.RESUME, None),
        (record(ON, action=RESUME), seen(D.RUNNING), None, Step.NOTHING, None),
        (record(ON, action=RESUME), seen(D.STOPPED), None, Step.NOTHING, None),
        (record(ON, action=RESET), seen(D.RUNNING), None, Step.RESET, None),
        (record(ON, action=RESET), seen(D.PAUSED), None, Step.RESET, None),
        (record(ON, action=RESET), seen(D.FAILED), None, Step.NOTHING, None),
        (record(ON, action=RESET, settled=True), seen(D.RUNNING), None, Step.NOTHING, None),
        (
            record(ON, action=RESTART, reported=BEFORE),
            seen(D.RUNNING),
            None,
            Step.SHUTDOWN,
            ACPI_REPEAT_SECONDS,
        ),
        (
            record(ON, action=RESTART, reported=BEFORE),
            seen(D.RUNNING),
            replace(GOING, deadline=NOW),
            Step.DESTROY,
            None,
        ),
        (
            record(ON, action=RESTART, reported=BEFORE, stop_force=True),
            seen(D.PAUSED),
            None,
            Step.DESTROY,
            None,
        ),
        (
            record(ON, action=RESTART, reported=BEFORE),
            seen(D.STOPPED),
            None,
            Step.REPORT_OFF,
            None,
        ),
        (record(ON, action=RESTART, reported=HALF), seen(D.STOPPED), None, Step.START, None),
        (record(ON, action=RESTART, reported=HALF), seen(D.RUNNING), None, Step.NOTHING, None),
        (record(ON, action=RESTART, settled=True), seen(D.STOPPED), None, Step.NOTHING, None),
        (record(ON, deleting=True), None, None, Step.REMOVE, None),
        (record(ON, deleting=True), seen(D.STOPPED, revision=9), None, Step.REMOVE, None),
        (record(ON, deleting=True), seen(D.RUNNING), None, Step.SHUTDOWN, ACPI_REPEAT_SECONDS),
        (record(ON, deleting=True), seen(D.RUNNING), GOING, Step.SHUTDOWN, ACPI_REPEAT_SECONDS),
        (record(ON, deleting=True, stop_force=True), seen(D.RUNNING), None, Step.REMOVE, None),
        (
            record(ON, deleting=True),
            seen(D.RUNNING),
            GracefulStop(request_key=(2, True), pressed_at=NOW - 60, deadline=NOW),
            Step.REMOVE,
            None,
        ),
    ],
)
def test_next_step(
    vm: VmRecord,
    observed: Observation | None,
    stopping: GracefulStop | None,
    step: Step,
    wake: float | None,
) -> None:
    assert plan_step(vm, observed, stopping, NOW) == PlannedStep(step=step, wake_seconds=wake)


SMALL, LARGE = 512, 1024


@pytest.mark.parametrize(
    ("vm", "observed", "step"),
    [
        (record(ON, settled=True), seen(D.RUNNING), Step.GROW_DISK),
        (record(OFF, settled=True), seen(D.STOPPED), Step.GROW_DISK),
        (record(ON), seen(D.STOPPED), Step.GROW_DISK),
        (record(OFF), seen(D.RUNNING), Step.SHUTDOWN),
        (record(OFF, stop_force=True), seen(D.RUNNING), Step.DESTROY),
        (record(PAUSED), seen(D.RUNNING), Step.PAUSE),
        (record(ON, settled=True), seen(D.RUNNING, revision=9), Step.DEFINE),
        (record(ON, deleting=True), seen(D.STOPPED), Step.REMOVE),
    ],
)
def test_a_disk_grows_before_a_start_and_after_what_is_urgent(
    vm: VmRecord, observed: Observation, step: Step
) -> None:
    wanted = replace(vm, disk_bytes=LARGE)
    assert plan_step(wanted, replace(observed, disk_bytes=SMALL), None, NOW).step is step
    for size in (LARGE, None):
        assert (
            plan_step(wanted, replace(observed, disk_bytes=size), None, NOW).step != Step.GROW_DISK
        )


def test_pressing_again_keeps_the_deadline_and_a_newer_order_sets_its_own() -> None:
    first = after_button_press(record(OFF), None, NOW)
    assert first.deadline == NOW + 60
    assert after_button_press(record(OFF), first, NOW + 5) == replace(first, pressed_at=NOW + 5)
    newer = record(OFF, power_generation=3, stop_timeout_seconds=7)
    assert after_button_press(newer, first, NOW + 5).deadline == NOW + 12


def test_a_failed_start_stays_visible_until_the_guest_runs() -> None:
    vm = record(ON)
    vm = replace(vm, report=failure_report(vm, "no boot"))
    off = observation_report(vm, seen(D.STOPPED, reason="destroyed"), done=True)
    assert (off.state, off.message, off.power_generation) == (VmState.FAILED, "no boot", 2)
    on = observation_report(vm, seen(D.RUNNING), done=True)
    assert (on.state, on.message) == (VmState.RUNNING, "")
    assert defined_report(vm).state is VmState.STOPPED


@pytest.mark.parametrize("state", [VmState.RUNNING, VmState.PAUSED])
def test_a_guest_that_is_on_has_not_failed_for_what_it_cannot_take_up(state: VmState) -> None:
    on = VmReport(state=state, power_generation=2, addresses=("10.0.2.15",), boot_revision=1)
    assert failure_report(record(ON, reported=on), "no port left") == replace(
        on, message="no port left"
    )
    ordered = failure_report(record(ON, reported=replace(on, power_generation=1)), "no port left")
    assert (ordered.state, ordered.power_generation) == (VmState.FAILED, 2)


def test_an_order_is_reported_as_fulfilled_only_when_it_is() -> None:
    assert observation_report(record(ON), seen(D.RUNNING), done=False).power_generation == 1
    assert observation_report(record(ON), seen(D.RUNNING), done=True).power_generation == 2


def test_a_boot_notes_what_it_booted_and_where_its_log_begins() -> None:
    vm = record(ON, config_revision=4)
    up = boot_report(vm, seen(D.RUNNING, revision=4, addresses=("10.0.2.15",)), 77)
    assert (up.boot_revision, up.console_offset, up.power_generation) == (4, 77, 2)
    saved = boot_report(vm, seen(D.RUNNING, revision=4, boot_revision=3), 77)
    assert saved.boot_revision == 3, "it goes on with what it was saved with"
    gone = boot_report(vm, seen(D.FAILED, reason="crashed"), 77)
    assert (gone.state, gone.message, gone.boot_revision) == (VmState.FAILED, "crashed", 0)
    assert gone.power_generation == 2, "a guest that went off at once is not booted again"


def test_a_reset_begins_the_log_anew_and_takes_up_no_config() -> None:
    old = VmReport(state=VmState.RUNNING, power_generation=1, boot_revision=1, console_offset=5)
    vm = record(ON, action=RESET, reported=old, config_revision=2)
    new = reset_report(vm, seen(D.RUNNING, revision=2), 99)
    assert (new.power_generation, new.boot_revision, new.console_offset) == (2, 1, 99)


@pytest.mark.parametrize(
    ("vm", "state", "running", "expected"),
    [
        (record(ON, settled=True, config_revision=2), D.RUNNING, 1, Step.UPDATE),
        (record(PAUSED, settled=True, config_revision=2), D.PAUSED, 1, Step.UPDATE),
        (record(ON, settled=True, config_revision=2), D.RUNNING, 2, Step.NOTHING),
        (record(ON, settled=True, config_revision=2), D.STOPPED, None, Step.NOTHING),
        (record(OFF, config_revision=2), D.RUNNING, 1, Step.SHUTDOWN),
    ],
)
def test_a_running_guest_is_brought_to_a_new_definition_unless_it_is_to_stop(
    vm: VmRecord, state: DomainState, running: int | None, expected: Step
) -> None:
    found = seen(state, revision=2, running_revision=running)
    assert plan_step(vm, found, None, NOW).step is expected
    stale = replace(found, revision=1)
    first = expected if expected is Step.SHUTDOWN else Step.DEFINE
    assert plan_step(vm, stale, None, NOW).step is first, "off, or else what it is to become"


@pytest.mark.parametrize(
    ("vm", "stopping", "expected"),
    [
        (record(OFF), None, Step.SHUTDOWN),
        (record(OFF), GOING, Step.WAIT),
        (record(OFF), replace(GOING, deadline=NOW), Step.DESTROY),
        (record(OFF, stop_force=True), None, Step.DESTROY),
        (record(ON, action=RESTART, stop_force=True, reported=BEFORE), None, Step.DESTROY),
        (record(ON), OLDER, Step.DEFINE),
        (record(OFF, settled=True), None, Step.DEFINE),
    ],
)
def test_a_guest_goes_off_whatever_its_definition_is(
    vm: VmRecord, stopping: GracefulStop | None, expected: Step
) -> None:
    """One whose QEMU hangs cannot be defined anew."""
    assert plan_step(vm, seen(D.RUNNING, revision=9), stopping, NOW).step is expected


@pytest.mark.parametrize(
    ("state", "running", "expected"),
    [
        (D.RUNNING, 2, Step.RELEASE),
        (D.PAUSED, 2, Step.RELEASE),
        (D.STOPPED, None, Step.RELEASE),
        (D.FAILED, None, Step.RELEASE),
        (D.RUNNING, 1, Step.UPDATE),
        (D.STOPPING, 1, Step.NOTHING),
        (D.UNKNOWN, None, Step.NOTHING),
    ],
)
def test_volumes_are_released_once_neither_definition_nor_guest_has_them(
    state: DomainState, running: int | None, expected: Step
) -> None:
    vm = record(ON, settled=True, config_revision=2, detaching=("data",))
    found = seen(state, revision=2, running_revision=running)
    assert plan_step(vm, found, None, NOW).step is expected
    assert plan_step(vm, replace(found, revision=1), None, NOW).step is Step.DEFINE
    kept = replace(vm, detaching=UNSET)
    assert plan_step(kept, found, None, NOW).step is not Step.RELEASE


def test_a_guest_that_was_saved_has_its_volumes_still() -> None:
    vm = record(OFF, settled=True, config_revision=2, detaching=("data",))
    saved = seen(D.STOPPED, revision=2, saved=True)
    assert plan_step(vm, saved, None, NOW).step is Step.NOTHING
    assert plan_step(vm, replace(saved, saved=False), None, NOW).step is Step.RELEASE


def test_a_domain_that_cannot_be_renamed_now_starts_under_its_old_name() -> None:
    vm = record(ON, name="web2")
    assert plan_step(vm, seen(D.STOPPED), None, NOW).step is Step.RENAME
    assert plan_step(vm, seen(D.STOPPED, keeps_name=True), None, NOW).step is Step.START


def test_being_off_for_a_restart_is_not_its_end() -> None:
    vm = record(ON, action=RESTART, reported=BEFORE)
    new = restart_stopped_report(vm, seen(D.STOPPED))
    assert (new.state, new.power_generation) == (VmState.STOPPED, 1)
    assert not replace(vm, report=new).settled


@pytest.mark.parametrize(
    ("vm", "state", "expected"),
    [
        (record(OFF), D.RUNNING, True),
        (record(OFF), D.PAUSED, True),
        (record(OFF), D.STOPPED, False),
        (record(PAUSED), D.RUNNING, True),
        (record(PAUSED), D.PAUSED, False),
        (record(ON), D.RUNNING, False),
        (record(ON, action=RESET), D.RUNNING, True),
        (record(ON, action=RESTART), D.RUNNING, True),
        (record(ON, action=RESTART), D.STOPPED, False),
        (record(ON, action=RESUME), D.RUNNING, False),
        (record(OFF, action=PowerAction.REVERT), D.STOPPED, True),
    ],
)
def test_a_guest_that_runs_against_its_order(
    vm: VmRecord, state: DomainState, expected: bool
) -> None:
    assert has_power_mismatch(vm, seen(state)) is expected


def test_a_guest_that_is_off_has_no_addresses_and_needs_no_reboot() -> None:
    old = VmReport(state=VmState.RUNNING, power_generation=2, boot_revision=1, addresses=("a",))
    new = observation_report(record(ON, reported=old), seen(D.STOPPED), done=True)
    assert (new.addresses, new.boot_revision) == ((), 0)


def test_a_guest_agent_is_reported_while_the_guest_is_on() -> None:
    on = observation_report(record(ON), seen(D.RUNNING, agent_connected=True), done=True)
    assert on.agent_connected is True
    for observed in (seen(D.RUNNING), seen(D.STOPPED, agent_connected=True)):
        assert (
            observation_report(record(ON, reported=on), observed, done=True).agent_connected
            is UNSET
        )
    ordered = record(ON, reported=replace(on, power_generation=1))
    assert failure_report(ordered, "no disk").agent_connected is UNSET


class World:
    """A backend in five lines, the record, and a worker's memory; `step` is one round."""

    def __init__(self, vm: VmRecord, domain: Observation | None, deaf: bool) -> None:
        self.vm: VmRecord | None = vm
        self.domain, self.deaf = domain, deaf
        self.stopping: GracefulStop | None = None
        self.now = NOW
        self.starts = self.resets = 0

    def crash(self) -> None:
        self.stopping = None

    def set(self, state: DomainState) -> None:
        assert self.domain is not None
        off = state in {D.STOPPED, D.FAILED}
        running = None if off else self.domain.running_revision
        self.domain = replace(self.domain, state=state, running_revision=running)

    def step(self, *, reports: bool = True) -> bool:
        """One look and step; False at rest. Without `reports` it dies before it can tell."""
        vm, domain = self.vm, self.domain
        if vm is None:
            return False
        if domain is None or is_off(domain):
            self.stopping = None
        planned = plan_step(vm, domain, self.stopping, self.now)
        new: VmReport | None = None
        match planned.step:
            case Step.NOTHING | Step.WAIT:
                assert domain is not None
                new = observation_report(vm, domain, done=planned.step is Step.NOTHING)
            case Step.DEFINE:
                old = domain or seen(D.STOPPED, disk_bytes=vm.disk_bytes)
                self.domain = replace(old, revision=vm.config_revision)
            case Step.START:
                self.starts += 1
                self.set(D.RUNNING)
                assert self.domain is not None
                self.domain = replace(self.domain, running_revision=self.domain.revision)
                new = boot_report(vm, self.domain, 0)
            case Step.REPORT_OFF:
                assert domain is not None
                new = restart_stopped_report(vm, domain)
            case Step.PAUSE | Step.RESUME:
                self.set(D.PAUSED if planned.step is Step.PAUSE else D.RUNNING)
                assert self.domain is not None
                new = observation_report(vm, self.domain, done=True)
            case Step.GROW_DISK:
                assert domain is not None
                self.domain = replace(domain, disk_bytes=vm.disk_bytes)
            case Step.UPDATE:
                assert domain is not None
                self.domain = replace(domain, running_revision=vm.config_revision)
            case Step.RELEASE:
                assert domain is not None
                assert domain.revision == vm.config_revision
                assert is_off(domain) or domain.running_revision == vm.config_revision
                if reports:
                    self.vm = replace(vm, detaching=UNSET)
                return True
            case Step.RESET:
                self.resets += 1
                self.set(D.RUNNING)
                assert self.domain is not None
                new = reset_report(vm, self.domain, 0)
            case Step.SHUTDOWN:
                self.stopping = after_button_press(vm, self.stopping, self.now)
                if not self.deaf:
                    self.set(D.STOPPED)
            case Step.DESTROY:
                self.set(D.STOPPED)
            case Step.REMOVE:
                self.domain = None
                self.vm = None if reports else vm
                return True
        if new is not None and reports:
            self.vm = replace(vm, report=new)
        self.now += planned.wake_seconds or 0.0
        return not (planned.step is Step.NOTHING and self.vm == vm and reports)

    def settle(self) -> int:
        for rounds in range(100):
            if not self.step():
                return rounds
        raise AssertionError(f"never at rest: {self.vm}, {self.domain}")


# A revert has its own planner, and tests of its own.
ACTIONS = [action for action in PowerAction if action is not PowerAction.REVERT]
ORDERS = [(power, UNSET) for power in Power] + [(ON, action) for action in ACTIONS]


def ordered(order: tuple[Power, PowerAction | UnsetType], **more: object) -> VmRecord:
    power, action = order
    return record(power, action=action, **more)


vms = st.builds(
    ordered,
    st.sampled_from(ORDERS),
    reported=st.sampled_from([BEFORE, HALF, None]),
    settled=st.booleans(),
    deleting=st.booleans(),
    stop_force=st.booleans(),
    config_revision=st.integers(1, 2),
    detaching=st.sampled_from([UNSET, ("data",)]),
    stop_timeout_seconds=st.sampled_from([1, 4, 60]),
)
domains = st.none() | st.builds(
    seen,
    st.sampled_from(DomainState),
    st.integers(1, 2),
    disk_bytes=st.sampled_from([None, 256, 512]),
    running_revision=st.integers(1, 2),
)


@given(vm=vms, domain=domains, deaf=st.booleans(), cut=st.integers(0, 12), told=st.booleans())
def test_interrupted_after_any_prefix_it_reaches_the_same_end(
    vm: VmRecord, domain: Observation | None, deaf: bool, cut: int, told: bool
) -> None:
    world = World(vm, domain, deaf)
    if domain is not None and is_off(domain):
        world.set(domain.state)  # nothing runs
    if domain is not None and domain.state is D.STOPPING:
        world.set(D.STOPPED)  # the process of a guest that has powered off goes away by itself
    straight = World(vm, world.domain, deaf)
    straight.settle()
    for at in range(cut):
        if not world.step(reports=told or at < cut - 1):
            break
    world.crash()
    world.settle()
    assert (world.vm is None, world.domain is None) == (
        straight.vm is None,
        straight.domain is None,
    )
    if world.vm is None:
        assert vm.deleting
        return
    assert world.domain == straight.domain
    assert straight.vm is not None
    assert world.vm.report == straight.vm.report or told is False
    assert world.vm.settled
    assert world.domain is not None
    assert world.starts <= 1
    assert world.resets <= straight.resets + cut, "at least once, and only where it was cut"
    assert world.domain.disk_bytes in {None, vm.disk_bytes}
    if world.domain.state is not D.UNKNOWN:
        assert world.vm.detaching is UNSET
    if vm.settled:
        assert (world.starts, world.resets) == (0, 0)
        return
    if (vm.action is UNSET and vm.power is not PAUSED) or vm.action is RESTART:
        assert is_off(world.domain) == (vm.power is OFF)
    else:
        assert world.starts == 0, "only what is started boots"
    if vm.action is RESTART and vm.report is BEFORE:
        assert world.starts == straight.starts == 1
    if vm.action is RESET:
        assert bool(world.resets) == bool(straight.resets)


@pytest.mark.parametrize("found", [None, D.STOPPED])
def test_a_clone_gets_its_disk_first(found: D | None) -> None:
    clone = record(clone_of="u0")
    look = None if found is None else seen(found)
    assert plan_step(clone, look, None, NOW).step is Step.CLONE
    assert plan_step(replace(clone, deleting=True), look, None, NOW).step is Step.REMOVE
    assert plan_step(replace(clone, clone_of=UNSET), None, None, NOW).step is Step.DEFINE


@pytest.mark.parametrize(
    ("state", "power", "settled", "step"),
    [
        (D.STOPPED, Power.RUNNING, False, Step.RENAME),
        (D.FAILED, Power.RUNNING, True, Step.RENAME),
        (D.STOPPED, Power.STOPPED, True, Step.RENAME),
        (D.RUNNING, Power.RUNNING, True, Step.NOTHING),
        (D.PAUSED, Power.PAUSED, True, Step.NOTHING),
        (D.RUNNING, Power.STOPPED, False, Step.SHUTDOWN),
    ],
)
def test_a_domain_is_renamed_when_it_is_off_and_before_it_starts(
    state: D, power: Power, settled: bool, step: Step
) -> None:
    renamed = record(power, settled=settled, name="shop")
    assert plan_step(renamed, seen(state), None, NOW).step is step
    first = step if step is Step.SHUTDOWN else Step.DEFINE
    assert plan_step(renamed, seen(state, revision=0), None, NOW).step is first
    assert plan_step(renamed, seen(state, name="shop"), None, NOW).step is not Step.RENAME


@pytest.mark.parametrize(
    ("vm", "state", "saved", "step"),
    [
        (record(ON), D.STOPPED, False, Step.DEFINE),
        (record(ON, action=RESTART, reported=HALF), D.STOPPED, False, Step.DEFINE),
        (record(ON), D.STOPPED, True, Step.START),
        (record(ON), D.PAUSED, False, Step.START),
        (record(ON, settled=True), D.RUNNING, False, Step.NOTHING),
    ],
)
def test_a_domain_for_another_accelerator_is_redefined_before_a_boot(
    vm: VmRecord, state: DomainState, saved: bool, step: Step
) -> None:
    assert plan_step(vm, seen(state, saved=saved, other_accelerator=True), None, NOW).step is step
