"""The addresses that a node assigns to VMs that have none."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import DomainState, Observation
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmRecord
from blixard.model.syntax.subnet import in_turn
from blixard.model.vm import NicSpec
from blixard.reconcile.vm.addresses import plan_addresses
from blixard.state.cluster import ClusterState
from tests.scheduler.vm.test_nics import vm
from tests.state.vm.test_addresses import BASE, SUBNET, A, B, C, X, Y, at, on_nat, run

FIRST = next(in_turn(SUBNET, A))


def observation(state: DomainState, **leased: str) -> Observation:
    by_mac = {{"a": A, "b": B}[key]: address for key, address in leased.items()}
    return Observation(uuid="u-one", name="one", state=state, reason="", revision=1, leased=by_mac)


def create_vm(state: ClusterState, *nics: NicSpec) -> tuple[ClusterState, VmRecord]:
    state = run(state, c.CreateVm(vm=vm("one", *nics)))
    return state, state.vms["u-one"]


def test_guest_keeps_its_lease_even_if_a_guest_on_another_node_has_the_address() -> None:
    state = run(BASE, c.CreateVm(vm=at("n2", vm("two", on_nat(C, X)))))
    state, record = create_vm(state, on_nat(A), on_nat(B), NicSpec(mac="52:54:00:00:00:09"))
    found = plan_addresses(state, record, observation(DomainState.RUNNING, a=X))
    assert found == c.GiveAddresses(uuid="u-one", expect_revision=1, addresses={A: X})
    assert plan_addresses(state, record, observation(DomainState.RUNNING)) is None, (
        "the guest may be about to get a lease"
    )
    assert plan_addresses(run(state, found), record, observation(DomainState.RUNNING, a=X)) == found
    given = run(state, found)
    assert plan_addresses(given, given.vms["u-one"], observation(DomainState.RUNNING, a=X)) is None


def test_guests_with_the_same_lease_get_different_addresses() -> None:
    state = run(BASE, c.CreateVm(vm=vm("twin", on_nat(C, FIRST))))
    state, record = create_vm(state, on_nat(A))
    found = plan_addresses(state, record, observation(DomainState.RUNNING, a=FIRST))
    assert found is not None
    assert found.addresses[A] not in {FIRST, ""}


def test_stopped_guest_gets_the_address_derived_from_its_mac() -> None:
    state = run(BASE, c.CreateVm(vm=at("n2", vm("two", on_nat(C, FIRST)))))
    state, record = create_vm(state, on_nat(A))
    for off in (None, observation(DomainState.STOPPED)):
        found = plan_addresses(state, record, off)
        assert found is not None
        assert found.addresses == {A: FIRST}, "although a guest on another node has the address"


def test_vm_from_another_subnet_gets_a_cluster_unique_address() -> None:
    state = run(BASE, c.CreateVm(vm=at("n2", vm("two", on_nat(C, FIRST)))))
    state, original = create_vm(state, on_nat(A))
    migrated = replace(
        original, spec=replace(original.spec, nics=(on_nat(A, "10.77.0.4"), on_nat(B, Y)))
    )
    marked = replace(
        original, spec=replace(original.spec, nics=(replace(on_nat(A), address=""), on_nat(B, Y)))
    )
    for record in (migrated, marked):
        found = plan_addresses(state, record, observation(DomainState.RUNNING))
        assert found is not None
        assert found.addresses.keys() == {A}
        assert found.addresses[A] not in {FIRST, Y}


def test_no_address_is_assigned_without_a_subnet_or_during_deletion() -> None:
    state, record = create_vm(BASE, on_nat(A))
    assert plan_addresses(state, replace(record, deleting=True), None) is None
    without_subnet = replace(state.nodes["n1"], nat_subnet=UNSET)
    assert (
        plan_addresses(replace(state, nodes=state.nodes.insert("n1", without_subnet)), record, None)
        is None
    )
