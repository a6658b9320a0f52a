"""The steps of a revert, and that any interruption takes the VM back exactly once."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import DomainState, Observation
from blixard.model.image import ImageFormat
from blixard.model.record import VmRecord, VmReport
from blixard.model.snapshot import RevertOrder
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
THEN, NOW = 1, 3
"""The config revision in the snapshot and the present one."""


def ordered(power: Power = ON, *, memory: bool = True, phase: int = 0, **more: object) -> VmRecord:
    """A VM with a revert (orders 5 and 6) of which `phase` orders are carried out."""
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
        config_revision=NOW,
        report=VmReport(state=VmState.RUNNING, power_generation=4 + phase, boot_revision=NOW),
        action=PowerAction.REVERT,
        revert=RevertOrder(snapshot="s1", memory=memory, boot_revision=THEN if memory else 0),
    )
    return replace(base, **more)


def seen(state: DomainState = D.RUNNING, **more: object) -> Observation:
    base = Observation(uuid="u1", name="web1", state=state, reason="", revision=NOW)
    return replace(base, **more)  # type: ignore[type-var]


@pytest.mark.parametrize(
    ("vm", "domain", "step"),
    [
        (ordered(), seen(), Step.MARK_REVERT),
        (ordered(), seen(reverting=4), Step.MARK_REVERT),
        (ordered(), seen(reverting=6), Step.REPORT_REVERT),
        (ordered(), seen(D.STOPPED), Step.MARK_REVERT),
        (ordered(), seen(revision=0), None),
        (ordered(phase=1), seen(reverting=6), Step.REVERT),
        (ordered(phase=1), seen(revision=THEN, reverting=6), Step.REVERT),
        (ordered(phase=1), seen(revision=THEN), Step.REPORT_REVERTED),
        (ordered(phase=1), seen(D.STOPPED, revision=THEN), Step.REPORT_REVERTED),
        (ordered(OFF, phase=1), seen(revision=THEN), Step.DESTROY),
        (ordered(OFF, phase=1), seen(D.STOPPED, revision=THEN), Step.REPORT_REVERTED),
        (ordered(PAUSED, phase=1), seen(D.PAUSED, revision=THEN), Step.REPORT_REVERTED),
        (ordered(OFF, memory=False, phase=1), seen(D.STOPPED), None),
        (ordered(phase=2), seen(), None),
        (ordered(), None, None),
        (ordered(deleting=True), seen(), None),
        (ordered(action=PowerAction.RESET), seen(), None),
    ],
)
def test_the_next_step(vm: VmRecord, domain: Observation | None, step: Step | None) -> None:
    planned = plan_revert(vm, domain)
    assert (None if planned is None else planned.step) is step


def test_the_first_order_is_not_the_end_of_it() -> None:
    new = marked_report(ordered(), seen(reverting=6), 99)
    assert (new.power_generation, new.console_offset) == (5, 99)
    assert "s1" in new.message
    assert not replace(ordered(), report=new).settled


def test_a_guest_from_an_older_config_needs_a_reboot() -> None:
    vm = ordered(phase=1)
    done = replace(vm, report=reverted_report(vm, seen(revision=THEN)))
    assert (done.settled, done.report.boot_revision, done.reboot_required) == (True, THEN, True)
    off = reverted_report(vm, seen(D.STOPPED))
    assert (off.boot_revision, off.power_generation) == (0, 6)


def test_what_cannot_be_done_is_given_up() -> None:
    new = revert_failed_report(ordered(phase=1), "damaged")
    assert (new.power_generation, new.message, new.state) == (6, "damaged", VmState.RUNNING)


class World:
    """A domain with a snapshot and a worker that may die before it tells; `work` is what the
    guest did since the snapshot.
    """

    def __init__(self, vm: VmRecord, domain: Observation, memory_was: DomainState) -> None:
        self.vm, self.domain, self.memory_was = vm, domain, memory_was
        self.reverts = self.starts = 0

    def step(self, *, tells: bool = True) -> bool:
        """One look and step; False at rest."""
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
                running = THEN if state is not D.STOPPED else None
                self.domain = seen(state, revision=THEN, running_revision=running, disk_bytes=512)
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
        if new is not None and tells:
            self.vm = replace(vm, report=new)
        return not (planned.step is Step.NOTHING and self.vm == vm and tells)

    def settle(self) -> None:
        for _ in range(50):
            if not self.step():
                return
        raise AssertionError(f"never at rest: {self.vm}, {self.domain}")


@given(
    case=st.sampled_from(
        [
            (memory_was, power)
            for memory_was in (D.RUNNING, D.PAUSED, D.STOPPED)
            for power in ((ON, OFF, PAUSED) if memory_was is D.PAUSED else (ON, OFF))
        ]
    ),
    state=st.sampled_from([D.RUNNING, D.PAUSED, D.STOPPED, D.FAILED]),
    cut=st.integers(0, 12),
    tells=st.booleans(),
)
def test_interrupted_after_any_step_it_is_reverted_once(
    case: tuple[DomainState, Power], state: DomainState, cut: int, tells: bool
) -> None:
    memory_was, power = case
    vm = ordered(power, memory=memory_was is not D.STOPPED)
    on = state not in {D.STOPPED, D.FAILED}
    world = World(
        vm, seen(state, disk_bytes=1024, running_revision=NOW if on else None), memory_was
    )
    for at in range(cut):
        if not world.step(tells=tells or at < cut - 1):
            break
    world.settle()
    assert world.reverts == 1
    assert world.vm.settled
    assert world.domain.revision == NOW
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
