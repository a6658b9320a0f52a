"""The steps of a snapshot revert, which happens exactly once despite any interruption."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import DomainState, Observation
from blixard.model.image import ImageFormat
from blixard.model.replicated.records import VmRecord, VmReport
from blixard.model.replicated.snapshots import RevertOrder
from blixard.model.vm import Power, PowerAction, VmSpec, VmState
from blixard.reconcile.vm.plan import Step, boot_report, is_off, observation_report, plan_step
from blixard.reconcile.vm.revert import (
    marked_report,
    plan_revert,
    revert_failed_report,
    reverted_report,
)

D = DomainState
ON, OFF, PAUSED = Power.RUNNING, Power.STOPPED, Power.PAUSED
SNAPSHOT_REVISION, CURRENT_REVISION = 1, 3


def reverting(
    power: Power = ON, *, memory: bool = True, phase: int = 0, **fields: object
) -> VmRecord:
    """Return a VM with a revert (power generations 5 and 6) that has completed `phase` of them."""
    base = VmRecord(
        name="web1",
        uuid="u1",
        spec=VmSpec(name="web1"),
        node="n1",
        image="tiny:1",
        image_sha256="ab" * 32,
        image_format=ImageFormat.RAW,
        disk_bytes=1024,
        power=power,
        power_generation=6,
        config_revision=CURRENT_REVISION,
        report=VmReport(
            state=VmState.RUNNING, power_generation=4 + phase, boot_revision=CURRENT_REVISION
        ),
        action=PowerAction.REVERT,
        revert=RevertOrder(
            snapshot="s1", memory=memory, boot_revision=SNAPSHOT_REVISION if memory else 0
        ),
    )
    return replace(base, **fields)


def observation(state: DomainState = D.RUNNING, **fields: object) -> Observation:
    base = Observation(uuid="u1", name="web1", state=state, reason="", revision=CURRENT_REVISION)
    return replace(base, **fields)  # type: ignore[type-var]


@pytest.mark.parametrize(
    ("vm", "domain", "step"),
    [
        (reverting(), observation(), Step.MARK_REVERT),
        (reverting(), observation(reverting=4), Step.MARK_REVERT),
        (reverting(), observation(reverting=6), Step.REPORT_REVERT),
        (reverting(), observation(D.STOPPED), Step.MARK_REVERT),
        (reverting(), observation(revision=0), None),
        (reverting(phase=1), observation(reverting=6), Step.REVERT),
        (reverting(phase=1), observation(revision=SNAPSHOT_REVISION, reverting=6), Step.REVERT),
        (reverting(phase=1), observation(revision=SNAPSHOT_REVISION), Step.REPORT_REVERTED),
        (
            reverting(phase=1),
            observation(D.STOPPED, revision=SNAPSHOT_REVISION),
            Step.REPORT_REVERTED,
        ),
        (reverting(OFF, phase=1), observation(revision=SNAPSHOT_REVISION), Step.DESTROY),
        (
            reverting(OFF, phase=1),
            observation(D.STOPPED, revision=SNAPSHOT_REVISION),
            Step.REPORT_REVERTED,
        ),
        (
            reverting(PAUSED, phase=1),
            observation(D.PAUSED, revision=SNAPSHOT_REVISION),
            Step.REPORT_REVERTED,
        ),
        (reverting(OFF, memory=False, phase=1), observation(D.STOPPED), None),
        (reverting(phase=2), observation(), None),
        (reverting(), None, None),
        (reverting(deleting=True), observation(), None),
        (reverting(action=PowerAction.RESET), observation(), None),
    ],
)
def test_next_revert_step(vm: VmRecord, domain: Observation | None, step: Step | None) -> None:
    planned = plan_revert(vm, domain)
    assert (None if planned is None else planned.step) is step


def test_revert_is_not_settled_after_its_first_phase() -> None:
    new = marked_report(reverting(), observation(reverting=6), 99)
    assert (new.power_generation, new.console_offset) == (5, 99)
    assert "s1" in new.message
    assert not replace(reverting(), report=new).settled


def test_a_guest_from_an_older_config_needs_a_reboot() -> None:
    vm = reverting(phase=1)
    done = replace(vm, report=reverted_report(vm, observation(revision=SNAPSHOT_REVISION)))
    assert (done.settled, done.report.boot_revision, done.reboot_required) == (
        True,
        SNAPSHOT_REVISION,
        True,
    )
    off = reverted_report(vm, observation(D.STOPPED))
    assert (off.boot_revision, off.power_generation) == (0, 6)


def test_failed_revert_is_reported_and_not_retried() -> None:
    new = revert_failed_report(reverting(phase=1), "damaged")
    assert (new.power_generation, new.message, new.state) == (6, "damaged", VmState.RUNNING)


class World:
    """A domain with a snapshot, and a worker that may crash before it reports."""

    def __init__(self, vm: VmRecord, domain: Observation, memory_was: DomainState) -> None:
        self.vm, self.domain, self.memory_was = vm, domain, memory_was
        self.reverts = self.starts = 0

    def step(self, *, reports: bool = True) -> bool:
        """Run one round and return False when idle."""
        vm, domain = self.vm, self.domain
        planned = plan_revert(vm, domain) or plan_step(vm, domain, None, 0.0)
        new: VmReport | None = None
        match planned.step:
            case Step.NOTHING:
                new = observation_report(vm, domain, done=True)
            case Step.MARK_REVERT:
                self.domain = replace(domain, reverting=vm.power_generation)
            case Step.REPORT_REVERT:
                new = marked_report(vm, domain, 0)
            case Step.REVERT:
                self.reverts += 1
                state = self.memory_was
                if vm.revert.memory and vm.power is ON:  # type: ignore[union-attr]
                    state = D.RUNNING
                running = SNAPSHOT_REVISION if state is not D.STOPPED else None
                self.domain = observation(
                    state, revision=SNAPSHOT_REVISION, running_revision=running, disk_bytes=512
                )
            case Step.REPORT_REVERTED:
                new = reverted_report(vm, domain)
            case Step.DESTROY:
                self.domain = replace(domain, state=D.STOPPED, running_revision=None)
            case Step.DEFINE:
                self.domain = replace(domain, revision=vm.config_revision, reverting=0)
            case Step.GROW_DISK:
                self.domain = replace(domain, disk_bytes=vm.disk_bytes)
            case Step.UPDATE:
                self.domain = replace(domain, running_revision=vm.config_revision)
            case Step.START:
                self.starts += 1
                self.domain = replace(domain, state=D.RUNNING, running_revision=domain.revision)
                new = boot_report(vm, self.domain, 0)
            case other:
                raise AssertionError(other)
        if new is not None and reports:
            self.vm = replace(vm, report=new)
        return not (planned.step is Step.NOTHING and self.vm == vm and reports)

    def settle(self) -> None:
        for _ in range(50):
            if not self.step():
                return
        raise AssertionError(f"did not converge: {self.vm}, {self.domain}")


@given(
    case=st.sampled_from(
        [
            (memory_was, power)
            for memory_was in (D.RUNNING, D.PAUSED, D.STOPPED)
            for power in ((ON, OFF, PAUSED) if memory_was is D.PAUSED else (ON, OFF))
        ]
    ),
    state=st.sampled_from([D.RUNNING, D.PAUSED, D.STOPPED, D.FAILED]),
    crash_after=st.integers(0, 12),
    reports=st.booleans(),
)
def test_vm_is_reverted_once_after_an_interruption_at_any_step(
    case: tuple[DomainState, Power], state: DomainState, crash_after: int, reports: bool
) -> None:
    memory_was, power = case
    vm = reverting(power, memory=memory_was is not D.STOPPED)
    on = state not in {D.STOPPED, D.FAILED}
    world = World(
        vm,
        observation(state, disk_bytes=1024, running_revision=CURRENT_REVISION if on else None),
        memory_was,
    )
    for at in range(crash_after):
        if not world.step(reports=reports or at < crash_after - 1):
            break
    world.settle()
    assert world.reverts == 1
    assert world.vm.settled
    assert world.domain.revision == CURRENT_REVISION
    assert world.domain.disk_bytes == 1024
    assert world.starts <= 1
    wanted = {ON: D.RUNNING, OFF: D.STOPPED, PAUSED: D.PAUSED}[power]
    assert world.domain.state is wanted
    assert is_off(world.domain) == (world.vm.report.boot_revision == 0)
    if memory_was is not D.STOPPED and power is not OFF:
        assert world.vm.reboot_required
        assert world.starts == 0
    else:
        assert not world.vm.reboot_required
