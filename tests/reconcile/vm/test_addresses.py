"""Which addresses a node gives to VMs that lack them."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import DomainState, Observation
from blixard.model import command as c
from blixard.model.record import VmRecord
from blixard.model.subnet import in_turn
from blixard.model.vm import NicSpec
from blixard.reconcile.vm.addresses import plan_addresses
from blixard.state.cluster import ClusterState
from tests.scheduler.vm.test_nics import vm
from tests.state.vm.test_addresses import BASE, SUBNET, A, B, C, X, Y, at, on_nat, run

FIRST = next(in_turn(SUBNET, A))


def seen(state: DomainState, **leased: str) -> Observation:
    by_mac = {{"a": A, "b": B}[key]: address for key, address in leased.items()}
    return Observation(uuid="u-one", name="one", state=state, reason="", revision=1, leased=by_mac)


def made(state: ClusterState, *nics: NicSpec) -> tuple[ClusterState, VmRecord]:
    state = run(state, c.CreateVm(vm=vm("one", *nics)))
    return state, state.vms["u-one"]


def test_a_guest_keeps_what_it_has_leased_also_where_another_nodes_guest_has_it() -> None:
    state = run(BASE, c.CreateVm(vm=at("n2", vm("two", on_nat(C, X)))))
    state, one = made(state, on_nat(A), on_nat(B), NicSpec(mac="52:54:00:00:00:09"))
    found = plan_addresses(state, one, seen(DomainState.RUNNING, a=X))
    assert found == c.GiveAddresses(uuid="u-one", expect_revision=1, addresses={A: X})
    assert plan_addresses(state, one, seen(DomainState.RUNNING)) is None, (
        "it may be about to get one"
    )
    assert plan_addresses(run(state, found), one, seen(DomainState.RUNNING, a=X)) == found
    given = run(state, found)
    assert plan_addresses(given, given.vms["u-one"], seen(DomainState.RUNNING, a=X)) is None


def test_two_guests_with_one_lease_come_to_have_two_addresses() -> None:
    state = run(BASE, c.CreateVm(vm=vm("twin", on_nat(C, FIRST))))
    state, one = made(state, on_nat(A))
    found = plan_addresses(state, one, seen(DomainState.RUNNING, a=FIRST))
    assert found is not None
    assert found.addresses[A] not in {FIRST, ""}


def test_a_guest_that_is_off_gets_the_one_that_it_used_to_get() -> None:
    state = run(BASE, c.CreateVm(vm=at("n2", vm("two", on_nat(C, FIRST)))))
    state, one = made(state, on_nat(A))
    for off in (None, seen(DomainState.STOPPED)):
        found = plan_addresses(state, one, off)
        assert found is not None
        assert found.addresses == {A: FIRST}, "as another node's guest has"


def test_a_vm_from_another_subnet_gets_an_address_that_is_the_clusters_alone() -> None:
    state = run(BASE, c.CreateVm(vm=at("n2", vm("two", on_nat(C, FIRST)))))
    state, one = made(state, on_nat(A))
    moved = replace(one, spec=replace(one.spec, nics=(on_nat(A, "10.77.0.4"), on_nat(B, Y))))
    marked = replace(
        one, spec=replace(one.spec, nics=(replace(on_nat(A), address=""), on_nat(B, Y)))
    )
    for record in (moved, marked):
        found = plan_addresses(state, record, seen(DomainState.RUNNING))
        assert found is not None
        assert found.addresses.keys() == {A}
        assert found.addresses[A] not in {FIRST, Y}


def test_nothing_is_given_where_it_cannot_be() -> None:
    state, one = made(BASE, on_nat(A))
    assert plan_addresses(replace(state, level=c.ADDRESSES_LEVEL - 1), one, None) is None
    assert plan_addresses(state, replace(one, deleting=True), None) is None
    silent = replace(state.nodes["n1"], nat_subnet=UNSET)
    assert plan_addresses(replace(state, nodes=state.nodes.insert("n1", silent)), one, None) is None
