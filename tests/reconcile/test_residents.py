"""What loops are told of a node's VMs, as the state changes."""

from __future__ import annotations

from msgspec.structs import replace

from blixard.model import command as c
from blixard.reconcile.residents import Residents, changed, to_judge
from tests.state.test_addresses import BASE, at, run, vm

ONE = run(BASE, c.CreateVm(vm=vm("one")))
THREE = run(run(ONE, c.CreateVm(vm=vm("two"))), c.CreateVm(vm=at("n2", vm("far"))))


def test_each_state_gives_its_own_vms_whatever_was_asked_before() -> None:
    residents = Residents()
    labelled = replace(THREE.vms["u-two"], revision=99)
    later = replace(THREE, vms=THREE.vms.insert("u-two", labelled))
    asked = [(state, node) for node in ("n1", "n2") for state in (BASE, ONE, THREE, later, ONE)]
    asked += [(THREE, "n1"), (THREE, "n2")]
    answers = [residents.of(state, node) for state, node in asked]
    assert answers == [{one.uuid: one for one in state.vms_on(node)} for state, node in asked]


def test_only_what_has_changed_or_was_chosen_is_judged() -> None:
    residents = Residents()
    before, now = residents.of(ONE, "n1"), residents.of(THREE, "n1")
    assert [one.name for one in changed(before, now)] == ["two"]
    assert changed(now, before) == []
    assert [one.name for one in to_judge(before, now, ["u-gone", "u-two"])] == ["two"]
    assert [one.name for one in to_judge(before, now, ["u-one"])] == ["one", "two"]
