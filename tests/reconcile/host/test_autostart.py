"""Which VMs are on again after a boot, and in which order."""

from __future__ import annotations

from typing import Any

import pytest

from blixard.model.image import ImageFormat
from blixard.model.record import VmRecord, VmReport
from blixard.model.vm import Autostart, Power, PowerAction, VmSpec, VmState
from blixard.reconcile.host.autostart import (
    START_TIMEOUT_SECONDS,
    BootRecord,
    NextStarts,
    current_boot_record,
    plan_next_starts,
    prune_finished,
    without_vms,
)

SPEC = {"autostart", "autostart_order", "autostart_delay_seconds"}


def vm(
    name: str = "web1", state: VmState = VmState.RUNNING, done: int = 1, **more: Any
) -> VmRecord:
    """:param done: how many orders for its power are carried out, of one."""
    spec = VmSpec(name=name, **{field: more.pop(field) for field in SPEC & more.keys()})
    return VmRecord(
        name=name,
        uuid=name,
        spec=spec,
        node="n1",
        image="disk:1",
        image_sha256="ab" * 32,
        image_format=ImageFormat.RAW,
        disk_bytes=512,
        power_generation=1,
        report=VmReport(state=state, power_generation=done),
        **more,
    )


@pytest.mark.parametrize(
    ("record", "due"),
    [
        (vm(), True),
        (vm(state=VmState.PAUSED), True),
        (vm(state=VmState.STOPPED), False),
        (vm(state=VmState.FAILED), False),
        (vm(state=VmState.STOPPED, autostart=Autostart.ALWAYS), True),
        (vm(autostart=Autostart.NEVER), False),
        (vm(deleting=True), False),
        (vm(state=VmState.CREATING, clone_of="other", autostart=Autostart.ALWAYS), False),
        # Orders that were under way: what they say holds.
        (vm(done=0, power=Power.STOPPED), False),
        (vm(done=0, power=Power.STOPPED, autostart=Autostart.ALWAYS), False),
        # These are given anew: a late word may say that the old ones were carried out.
        (vm(done=0, power=Power.RUNNING), True),
        (vm(done=0, power=Power.RUNNING, action=PowerAction.RESTART), True),
        (vm(done=0, power=Power.RUNNING, state=VmState.CREATING, autostart=Autostart.NEVER), True),
        # These say nothing of a guest that is off.
        (vm(done=0, power=Power.RUNNING, action=PowerAction.RESET), True),
        (vm(done=0, power=Power.PAUSED), True),
    ],
)
def test_what_was_on_is_due(record: VmRecord, due: bool) -> None:
    before = BootRecord(id="1")
    assert current_boot_record(before, "2", [record]) == BootRecord(
        id="2", due={"web1": 1} if due else {}
    )
    assert current_boot_record(before, "1", [record]) is before, "the daemon alone was started anew"


def test_an_older_version_did_not_say_whether_the_host_booted() -> None:
    assert current_boot_record(None, "2", [vm()]) == BootRecord(id="2")


def test_a_boot_during_a_boot_forgets_nobody() -> None:
    """They are off by then, and reported so."""
    late = vm("late", VmState.STOPPED)
    assert current_boot_record(BootRecord(id="2", due={"late": 1}), "3", [late]).due == {"late": 1}
    assert current_boot_record(BootRecord(id="2", due={"late": 0}), "3", [late]).due == {}, (
        "stopped by a caller since"
    )


def test_who_is_ordered_waits_for_its_turn_and_who_is_off_for_nothing() -> None:
    boot = BootRecord(
        id="2", due=dict.fromkeys(("new", "ordered", "stopped", "on", "gone", "going"), 0)
    )
    boot.due["new"] = 1
    there = (
        vm("new"),
        ordered("ordered"),
        vm("stopped", done=0, power=Power.STOPPED),  # by a caller, since
        vm("on", power=Power.RUNNING),
        vm("going", deleting=True),
    )
    left = prune_finished(boot, {one.uuid: one for one in there})
    assert left == BootRecord(id="2", due={"new": 1, "ordered": 0})
    assert without_vms(left, ()) is left


def ordered(name: str, **more: Any) -> VmRecord:
    """Off, and ordered to run since that was noted."""
    return vm(name, VmState.STOPPED, done=0, power=Power.RUNNING, **more)


def test_those_with_a_higher_order_wait() -> None:
    since: dict[tuple[str, bool], float] = {}
    apps = ordered("app1", autostart_order=2), ordered("app2", autostart_order=2)
    boot = BootRecord(id="2", due={"db": 0, "app1": 0, "app2": 0})
    db = ordered("db", autostart_order=1)

    def turn(record: VmRecord, at: float) -> NextStarts:
        return plan_next_starts(boot, (*apps, record), since, at)

    assert turn(db, 100).vms == (db,)
    boot = without_vms(boot, {"db"})
    assert turn(db, 101) == NextStarts(wait_seconds=START_TIMEOUT_SECONDS)
    running = vm("db", autostart_order=1, autostart_delay_seconds=30)
    assert turn(running, 110) == NextStarts(wait_seconds=30)
    assert turn(running, 130) == NextStarts(wait_seconds=10)
    assert turn(running, 140).vms == apps


@pytest.mark.parametrize(
    ("record", "at"),
    [
        (vm("db", VmState.FAILED, autostart_delay_seconds=30), 100.0),
        (ordered("db"), 100.0 + START_TIMEOUT_SECONDS),
    ],
)
def test_nobody_waits_for_ever(record: VmRecord, at: float) -> None:
    boot, app = BootRecord(id="2", due={"app": 0}), ordered("app", autostart_order=2)
    since: dict[tuple[str, bool], float] = {}
    plan_next_starts(boot, (record, app), since, 100.0)
    assert plan_next_starts(boot, (record, app), since, at).vms == (app,)


def test_a_vm_that_an_operation_has_holds_up_nobody() -> None:
    """It is ordered to run when that is over."""
    boot = BootRecord(id="2", due={"db": 1, "app": 0})
    moving, app = vm("db", moving="op-1"), ordered("app", autostart_order=2)
    assert plan_next_starts(boot, (moving, app), {}, 0.0).vms == (app,)
    assert plan_next_starts(without_vms(boot, {"app"}), (moving, app), {}, 0.0) == NextStarts()
