"""The next step for a VM, and convergence to the desired state after any interruption."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import DomainState, Observation
from blixard.model.image import ImageFormat
from blixard.model.replicated.records import VmRecord, VmReport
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
    **fields: object,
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
    return replace(base, **fields)


def observation(state: DomainState, revision: int = 1, **fields: object) -> Observation:
    base = Observation(uuid="u1", name="web1", state=state, reason="", revision=revision)
    return replace(base, **fields)  # type: ignore[type-var]


ON, OFF = Power.RUNNING, Power.STOPPED
PAUSED = Power.PAUSED
RESUME, RESTART, RESET = PowerAction.RESUME, PowerAction.RESTART, PowerAction.RESET
RESTART_STOPPED = VmReport(state=VmState.STOPPED, power_generation=1)
BEFORE_RESTART = VmReport(state=VmState.RUNNING, power_generation=0)
CURRENT_STOP = GracefulStop(request_key=(2, False), pressed_at=NOW - 1, deadline=NOW + 59)
EARLIER_STOP = replace(CURRENT_STOP, request_key=(1, False))


@pytest.mark.parametrize(
    ("vm", "observed", "stopping", "step", "wake"),
    [
        (record(ON), None, None, Step.DEFINE, None),
        (record(OFF, settled=True), None, None, Step.DEFINE, None),
        (record(ON, settled=True), observation(D.RUNNING, revision=9), None, Step.DEFINE, None),
        (record(ON), observation(D.STOPPED), None, Step.START, None),
        (record(ON), observation(D.FAILED), None, Step.START, None),
        (record(ON), observation(D.PAUSED), None, Step.START, None),
        (record(ON), observation(D.STOPPING), None, Step.WAIT, ACPI_REPEAT_SECONDS),
        (record(ON), observation(D.RUNNING), None, Step.NOTHING, None),
        (record(ON), observation(D.RUNNING), EARLIER_STOP, Step.WAIT, 59.0),
        (
            record(ON),
            observation(D.RUNNING),
            replace(EARLIER_STOP, deadline=NOW),
            Step.NOTHING,
            None,
        ),
        (record(ON), observation(D.STOPPED), EARLIER_STOP, Step.START, None),
        (record(ON, settled=True), observation(D.STOPPED), None, Step.NOTHING, None),
        (record(OFF, settled=True), observation(D.RUNNING), None, Step.NOTHING, None),
        (record(OFF), observation(D.STOPPED), None, Step.NOTHING, None),
        (record(OFF), observation(D.FAILED), None, Step.NOTHING, None),
        (record(OFF), observation(D.RUNNING), None, Step.SHUTDOWN, ACPI_REPEAT_SECONDS),
        (record(OFF, stop_timeout_seconds=1), observation(D.RUNNING), None, Step.SHUTDOWN, 1.0),
        (record(OFF), observation(D.RUNNING), EARLIER_STOP, Step.SHUTDOWN, ACPI_REPEAT_SECONDS),
        (record(OFF), observation(D.RUNNING), CURRENT_STOP, Step.WAIT, ACPI_REPEAT_SECONDS - 1),
        (
            record(OFF),
            observation(D.RUNNING),
            replace(CURRENT_STOP, pressed_at=NOW - 5),
            Step.SHUTDOWN,
            5.0,
        ),
        (
            record(OFF),
            observation(D.RUNNING),
            replace(CURRENT_STOP, deadline=NOW + 2),
            Step.WAIT,
            2.0,
        ),
        (
            record(OFF),
            observation(D.RUNNING),
            replace(CURRENT_STOP, deadline=NOW),
            Step.DESTROY,
            None,
        ),
        (record(OFF, stop_force=True), observation(D.RUNNING), CURRENT_STOP, Step.DESTROY, None),
        (record(PAUSED), observation(D.RUNNING), None, Step.PAUSE, None),
        (record(PAUSED), observation(D.PAUSED), None, Step.NOTHING, None),
        (record(PAUSED), observation(D.STOPPED), None, Step.NOTHING, None),
        (record(PAUSED, settled=True), observation(D.RUNNING), None, Step.NOTHING, None),
        (record(ON, action=RESUME), observation(D.PAUSED), None, Step.RESUME, None),
        (record(ON, action=RESUME), observation(D.RUNNING), None, Step.NOTHING, None),
        (record(ON, action=RESUME), observation(D.STOPPED), None, Step.NOTHING, None),
        (record(ON, action=RESET), observation(D.RUNNING), None, Step.RESET, None),
        (record(ON, action=RESET), observation(D.PAUSED), None, Step.RESET, None),
        (record(ON, action=RESET), observation(D.FAILED), None, Step.NOTHING, None),
        (record(ON, action=RESET, settled=True), observation(D.RUNNING), None, Step.NOTHING, None),
        (
            record(ON, action=RESTART, reported=BEFORE_RESTART),
            observation(D.RUNNING),
            None,
            Step.SHUTDOWN,
            ACPI_REPEAT_SECONDS,
        ),
        (
            record(ON, action=RESTART, reported=BEFORE_RESTART),
            observation(D.RUNNING),
            replace(CURRENT_STOP, deadline=NOW),
            Step.DESTROY,
            None,
        ),
        (
            record(ON, action=RESTART, reported=BEFORE_RESTART, stop_force=True),
            observation(D.PAUSED),
            None,
            Step.DESTROY,
            None,
        ),
        (
            record(ON, action=RESTART, reported=BEFORE_RESTART),
            observation(D.STOPPED),
            None,
            Step.REPORT_OFF,
            None,
        ),
        (
            record(ON, action=RESTART, reported=RESTART_STOPPED),
            observation(D.STOPPED),
            None,
            Step.START,
            None,
        ),
        (
            record(ON, action=RESTART, reported=RESTART_STOPPED),
            observation(D.RUNNING),
            None,
            Step.NOTHING,
            None,
        ),
        (
            record(ON, action=RESTART, settled=True),
            observation(D.STOPPED),
            None,
            Step.NOTHING,
            None,
        ),
        (record(ON, deleting=True), None, None, Step.REMOVE, None),
        (record(ON, deleting=True), observation(D.STOPPED, revision=9), None, Step.REMOVE, None),
        (
            record(ON, deleting=True),
            observation(D.RUNNING),
            None,
            Step.SHUTDOWN,
            ACPI_REPEAT_SECONDS,
        ),
        (
            record(ON, deleting=True),
            observation(D.RUNNING),
            CURRENT_STOP,
            Step.SHUTDOWN,
            ACPI_REPEAT_SECONDS,
        ),
        (
            record(ON, deleting=True, stop_force=True),
            observation(D.RUNNING),
            None,
            Step.REMOVE,
            None,
        ),
        (
            record(ON, deleting=True),
            observation(D.RUNNING),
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
        (record(ON, settled=True), observation(D.RUNNING), Step.GROW_DISK),
        (record(OFF, settled=True), observation(D.STOPPED), Step.GROW_DISK),
        (record(ON), observation(D.STOPPED), Step.GROW_DISK),
        (record(OFF), observation(D.RUNNING), Step.SHUTDOWN),
        (record(OFF, stop_force=True), observation(D.RUNNING), Step.DESTROY),
        (record(PAUSED), observation(D.RUNNING), Step.PAUSE),
        (record(ON, settled=True), observation(D.RUNNING, revision=9), Step.DEFINE),
        (record(ON, deleting=True), observation(D.STOPPED), Step.REMOVE),
    ],
)
def test_disk_grows_before_a_start_but_after_urgent_steps(
    vm: VmRecord, observed: Observation, step: Step
) -> None:
    wanted = replace(vm, disk_bytes=LARGE)
    assert plan_step(wanted, replace(observed, disk_bytes=SMALL), None, NOW).step is step
    for size in (LARGE, None):
        assert (
            plan_step(wanted, replace(observed, disk_bytes=size), None, NOW).step != Step.GROW_DISK
        )


def test_repeated_button_press_keeps_the_deadline_and_a_new_request_resets_it() -> None:
    first = after_button_press(record(OFF), None, NOW, 30)
    assert first.deadline == NOW + 60
    assert after_button_press(record(OFF), first, NOW + 5, 30) == replace(first, pressed_at=NOW + 5)
    newer = record(OFF, power_generation=3, stop_timeout_seconds=7)
    assert after_button_press(newer, first, NOW + 5, 30).deadline == NOW + 12


def test_a_failed_start_stays_visible_until_the_guest_runs() -> None:
    vm = record(ON)
    vm = replace(vm, report=failure_report(vm, "no boot"))
    off = observation_report(vm, observation(D.STOPPED, reason="destroyed"), done=True)
    assert (off.state, off.message, off.power_generation) == (VmState.FAILED, "no boot", 2)
    on = observation_report(vm, observation(D.RUNNING), done=True)
    assert (on.state, on.message) == (VmState.RUNNING, "")
    assert defined_report(vm).state is VmState.STOPPED


@pytest.mark.parametrize("state", [VmState.RUNNING, VmState.PAUSED])
def test_running_guest_does_not_fail_when_a_live_update_fails(state: VmState) -> None:
    on = VmReport(state=state, power_generation=2, addresses=("10.0.2.15",), boot_revision=1)
    assert failure_report(record(ON, reported=on), "no port left") == replace(
        on, message="no port left"
    )
    with_request = failure_report(
        record(ON, reported=replace(on, power_generation=1)), "no port left"
    )
    assert (with_request.state, with_request.power_generation) == (VmState.FAILED, 2)


def test_power_request_is_reported_as_done_only_when_done() -> None:
    assert observation_report(record(ON), observation(D.RUNNING), done=False).power_generation == 1
    assert observation_report(record(ON), observation(D.RUNNING), done=True).power_generation == 2


def test_boot_report_records_the_revision_and_the_console_offset() -> None:
    vm = record(ON, config_revision=4)
    up = boot_report(vm, observation(D.RUNNING, revision=4, addresses=("10.0.2.15",)), 77)
    assert (up.boot_revision, up.console_offset, up.power_generation) == (4, 77, 2)
    saved = boot_report(vm, observation(D.RUNNING, revision=4, boot_revision=3), 77)
    assert saved.boot_revision == 3, (
        "a restored guest keeps the configuration that it was saved with"
    )
    crashed = boot_report(vm, observation(D.FAILED, reason="crashed"), 77)
    assert (crashed.state, crashed.message, crashed.boot_revision) == (VmState.FAILED, "crashed", 0)
    assert crashed.power_generation == 2, "a guest that stopped immediately is not booted again"


def test_reset_restarts_the_console_log_and_keeps_the_boot_revision() -> None:
    old = VmReport(state=VmState.RUNNING, power_generation=1, boot_revision=1, console_offset=5)
    vm = record(ON, action=RESET, reported=old, config_revision=2)
    new = reset_report(vm, observation(D.RUNNING, revision=2), 99)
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
def test_running_guest_is_updated_unless_it_is_being_stopped(
    vm: VmRecord, state: DomainState, running: int | None, expected: Step
) -> None:
    found = observation(state, revision=2, running_revision=running)
    assert plan_step(vm, found, None, NOW).step is expected
    stale = replace(found, revision=1)
    first = expected if expected is Step.SHUTDOWN else Step.DEFINE
    assert plan_step(vm, stale, None, NOW).step is first, (
        "a stop comes first, otherwise the new definition"
    )


@pytest.mark.parametrize(
    ("vm", "stopping", "expected"),
    [
        (record(OFF), None, Step.SHUTDOWN),
        (record(OFF), CURRENT_STOP, Step.WAIT),
        (record(OFF), replace(CURRENT_STOP, deadline=NOW), Step.DESTROY),
        (record(OFF, stop_force=True), None, Step.DESTROY),
        (record(ON, action=RESTART, stop_force=True, reported=BEFORE_RESTART), None, Step.DESTROY),
        (record(ON), EARLIER_STOP, Step.DEFINE),
        (record(OFF, settled=True), None, Step.DEFINE),
    ],
)
def test_stop_takes_precedence_over_an_outdated_definition(
    vm: VmRecord, stopping: GracefulStop | None, expected: Step
) -> None:
    """A domain whose QEMU hangs cannot be redefined."""
    assert plan_step(vm, observation(D.RUNNING, revision=9), stopping, NOW).step is expected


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
    found = observation(state, revision=2, running_revision=running)
    assert plan_step(vm, found, None, NOW).step is expected
    assert plan_step(vm, replace(found, revision=1), None, NOW).step is Step.DEFINE
    kept = replace(vm, detaching=UNSET)
    assert plan_step(kept, found, None, NOW).step is not Step.RELEASE


def test_saved_guest_keeps_its_volumes() -> None:
    vm = record(OFF, settled=True, config_revision=2, detaching=("data",))
    saved = observation(D.STOPPED, revision=2, saved=True)
    assert plan_step(vm, saved, None, NOW).step is Step.NOTHING
    assert plan_step(vm, replace(saved, saved=False), None, NOW).step is Step.RELEASE


def test_a_domain_that_cannot_be_renamed_now_starts_under_its_old_name() -> None:
    vm = record(ON, name="web2")
    assert plan_step(vm, observation(D.STOPPED), None, NOW).step is Step.RENAME
    assert plan_step(vm, observation(D.STOPPED, keeps_name=True), None, NOW).step is Step.START


def test_restart_is_not_done_when_the_guest_has_stopped() -> None:
    vm = record(ON, action=RESTART, reported=BEFORE_RESTART)
    new = restart_stopped_report(vm, observation(D.STOPPED))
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
def test_power_mismatch_detection(vm: VmRecord, state: DomainState, expected: bool) -> None:
    assert has_power_mismatch(vm, observation(state)) is expected


def test_a_guest_that_is_off_has_no_addresses_and_needs_no_reboot() -> None:
    old = VmReport(state=VmState.RUNNING, power_generation=2, boot_revision=1, addresses=("a",))
    new = observation_report(record(ON, reported=old), observation(D.STOPPED), done=True)
    assert (new.addresses, new.boot_revision) == ((), 0)


def test_a_guest_agent_is_reported_while_the_guest_is_on() -> None:
    on = observation_report(record(ON), observation(D.RUNNING, agent_connected=True), done=True)
    assert on.agent_connected is True
    for observed in (observation(D.RUNNING), observation(D.STOPPED, agent_connected=True)):
        assert (
            observation_report(record(ON, reported=on), observed, done=True).agent_connected
            is UNSET
        )
    with_request = record(ON, reported=replace(on, power_generation=1))
    assert failure_report(with_request, "no disk").agent_connected is UNSET


class World:
    """A minimal backend, a VM record and a worker's memory. `step` runs one round."""

    def __init__(self, vm: VmRecord, domain: Observation | None, ignores_acpi: bool) -> None:
        self.vm: VmRecord | None = vm
        self.domain, self.ignores_acpi = domain, ignores_acpi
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
        """Run one round and return False when idle. Without `reports`, the report is lost."""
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
                old = domain or observation(D.STOPPED, disk_bytes=vm.disk_bytes)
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
                self.stopping = after_button_press(vm, self.stopping, self.now, 30)
                if not self.ignores_acpi:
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
        raise AssertionError(f"did not converge: {self.vm}, {self.domain}")


# Reverts have their own planner and tests.
ACTIONS = [action for action in PowerAction if action is not PowerAction.REVERT]
POWER_REQUESTS = [(power, UNSET) for power in Power] + [(ON, action) for action in ACTIONS]


def with_request(request: tuple[Power, PowerAction | UnsetType], **fields: object) -> VmRecord:
    power, action = request
    return record(power, action=action, **fields)


vms = st.builds(
    with_request,
    st.sampled_from(POWER_REQUESTS),
    reported=st.sampled_from([BEFORE_RESTART, RESTART_STOPPED, None]),
    settled=st.booleans(),
    deleting=st.booleans(),
    stop_force=st.booleans(),
    config_revision=st.integers(1, 2),
    detaching=st.sampled_from([UNSET, ("data",)]),
    stop_timeout_seconds=st.sampled_from([1, 4, 60]),
)
domains = st.none() | st.builds(
    observation,
    st.sampled_from(DomainState),
    st.integers(1, 2),
    disk_bytes=st.sampled_from([None, 256, 512]),
    running_revision=st.integers(1, 2),
)


@given(
    vm=vms,
    domain=domains,
    ignores_acpi=st.booleans(),
    crash_after=st.integers(0, 12),
    last_reported=st.booleans(),
)
def test_vm_converges_after_an_interruption_at_any_step(
    vm: VmRecord,
    domain: Observation | None,
    ignores_acpi: bool,
    crash_after: int,
    last_reported: bool,
) -> None:
    world = World(vm, domain, ignores_acpi)
    if domain is not None and is_off(domain):
        world.set(domain.state)  # nothing runs
    if domain is not None and domain.state is D.STOPPING:
        world.set(D.STOPPED)  # QEMU exits after the guest has powered off
    uninterrupted = World(vm, world.domain, ignores_acpi)
    uninterrupted.settle()
    for at in range(crash_after):
        if not world.step(reports=last_reported or at < crash_after - 1):
            break
    world.crash()
    world.settle()
    assert (world.vm is None, world.domain is None) == (
        uninterrupted.vm is None,
        uninterrupted.domain is None,
    )
    if world.vm is None:
        assert vm.deleting
        return
    assert world.domain == uninterrupted.domain
    assert uninterrupted.vm is not None
    assert world.vm.report == uninterrupted.vm.report or last_reported is False
    assert world.vm.settled
    assert world.domain is not None
    assert world.starts <= 1
    assert world.resets <= uninterrupted.resets + crash_after, (
        "only an interruption repeats a reset"
    )
    assert world.domain.disk_bytes in {None, vm.disk_bytes}
    if world.domain.state is not D.UNKNOWN:
        assert world.vm.detaching is UNSET
    if vm.settled:
        assert (world.starts, world.resets) == (0, 0)
        return
    if (vm.action is UNSET and vm.power is not PAUSED) or vm.action is RESTART:
        assert is_off(world.domain) == (vm.power is OFF)
    else:
        assert world.starts == 0, "only a start request boots the guest"
    if vm.action is RESTART and vm.report is BEFORE_RESTART:
        assert world.starts == uninterrupted.starts == 1
    if vm.action is RESET:
        assert bool(world.resets) == bool(uninterrupted.resets)


@pytest.mark.parametrize("found", [None, D.STOPPED])
def test_a_clone_gets_its_disk_first(found: D | None) -> None:
    clone = record(clone_of="u0")
    observed = None if found is None else observation(found)
    assert plan_step(clone, observed, None, NOW).step is Step.CLONE
    assert plan_step(replace(clone, deleting=True), observed, None, NOW).step is Step.REMOVE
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
    assert plan_step(renamed, observation(state), None, NOW).step is step
    first = step if step is Step.SHUTDOWN else Step.DEFINE
    assert plan_step(renamed, observation(state, revision=0), None, NOW).step is first
    assert plan_step(renamed, observation(state, name="shop"), None, NOW).step is not Step.RENAME


@pytest.mark.parametrize(
    ("vm", "state", "saved", "step"),
    [
        (record(ON), D.STOPPED, False, Step.DEFINE),
        (record(ON, action=RESTART, reported=RESTART_STOPPED), D.STOPPED, False, Step.DEFINE),
        (record(ON), D.STOPPED, True, Step.START),
        (record(ON), D.PAUSED, False, Step.START),
        (record(ON, settled=True), D.RUNNING, False, Step.NOTHING),
    ],
)
def test_a_domain_for_another_accelerator_is_redefined_before_a_boot(
    vm: VmRecord, state: DomainState, saved: bool, step: Step
) -> None:
    assert (
        plan_step(vm, observation(state, saved=saved, other_accelerator=True), None, NOW).step
        is step
    )
