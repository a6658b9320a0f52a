"""Addresses on network nat: which one each interface gets, and what is refused."""

from __future__ import annotations

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.errors import BlixardError, Code
from blixard.model.record import VmReport
from blixard.model.subnet import in_turn
from blixard.model.vm import NicSpec
from blixard.scheduler.vm.addresses import assign_addresses
from blixard.state.cluster import ClusterState
from blixard.state.scope import Scope
from tests.scheduler.vm.test_nics import vm
from tests.state.vm.test_addresses import BASE, SUBNET, A, B, C, X, Y, at, on_nat, run

N1, N2, FAR = (BASE.nodes[name] for name in ("n1", "n2", "far"))


def only(state: ClusterState, *nics: NicSpec, node: str = "n1") -> tuple[object, ...]:
    return tuple(nic.address for nic in assign_addresses(state, state.nodes[node], None, nics))


def test_an_address_follows_from_the_mac_and_evades_those_of_all_nodes() -> None:
    first, second = list(in_turn(SUBNET, A))[:2]
    assert only(BASE, on_nat(A), NicSpec(mac=B)) == (first, UNSET)
    there = run(BASE, c.CreateVm(vm=at("n2", vm("other", on_nat(C, first)))))
    assert only(there, on_nat(A)) == (second,)
    assert only(BASE, on_nat(A), on_nat(B, first)) == (second, first), "given in the same list"


def test_an_interface_that_stays_on_nat_keeps_its_address() -> None:
    state = run(BASE, c.CreateVm(vm=vm("one", on_nat(A, X), on_nat(B))))
    one = state.vms["u-one"]
    kept = assign_addresses(state, N1, one, (on_nat(A), on_nat(B)))
    assert kept == one.spec.nics, "also one that its node gives an address"
    (user,) = assign_addresses(state, N1, one, (NicSpec(mac=A),))
    assert user.address is UNSET
    first, second = assign_addresses(state, N1, one, (on_nat(A), on_nat(B, X)))
    assert second.address == X
    assert first.address not in {X, UNSET}


def test_what_a_guest_leased_before_is_not_given_away() -> None:
    first, second = list(in_turn(SUBNET, A))[:2]
    state = run(BASE, c.CreateVm(vm=vm("old", on_nat(B))))
    state = run(state, c.ReportVm(uuid="u-old", report=VmReport(addresses=(first,))))
    assert only(state, on_nat(A)) == (second,)
    assert only(state, on_nat(A), node="n2") == (first,), "it is the other node's"
    with pytest.raises(BlixardError, match="is not free"):
        only(state, on_nat(A, first))


def full() -> ClusterState:
    state = BASE
    for last in range(10, 15):
        mac, where = f"52:54:00:00:01:{last}", "n1" if last < 13 else "n2"
        state = run(state, c.CreateVm(vm=at(where, vm(f"vm{last}", on_nat(mac, f"10.9.0.{last}")))))
    return state


def test_a_full_subnet_gives_what_is_free_on_the_node_and_then_nothing() -> None:
    state = full()
    (spare,) = only(state, on_nat(A))
    assert spare in {"10.9.0.13", "10.9.0.14"}
    state = run(state, c.CreateVm(vm=vm("one", on_nat(A, str(spare)))))
    state = run(state, c.CreateVm(vm=vm("two", *assign_addresses(state, N1, None, (on_nat(B),)))))
    assert only(state, on_nat(C)) == (UNSET,), "DHCP may find one, or none"


def test_a_cluster_with_older_members_leaves_addresses_to_its_nodes() -> None:
    older = replace(BASE, level=c.ADDRESSES_LEVEL - 1)
    assert only(older, on_nat(A)) == (UNSET,)
    with pytest.raises(BlixardError, match="not all members") as caught:
        only(older, on_nat(A, X))
    assert (caught.value.code, caught.value.field) == (
        Code.FAILED_PRECONDITION,
        "spec.nics[0].address",
    )


@pytest.mark.parametrize("address", ["10.9.0.9", "10.9.0.15", "192.168.147.5"])
def test_an_address_that_is_no_guests_is_refused_with_those_that_are(address: str) -> None:
    with pytest.raises(BlixardError) as caught:
        only(BASE, NicSpec(mac=B), on_nat(A, address))
    error = caught.value
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "spec.nics[1].address")
    assert "from 10.9.0.10 to 10.9.0.14" in error.message


def test_an_address_of_another_vm_is_refused_by_its_name_where_that_is_seen() -> None:
    state = run(BASE, c.CreateVm(vm=replace(vm("other", on_nat(A, X)), tenant="t1")))
    for seen, words in ((state, "VM other has it"), (Scope(["t2"]).view(state), "it is taken")):
        with pytest.raises(BlixardError) as caught:
            only(seen, on_nat(B, X), node="n2")
        assert caught.value.code is Code.ALREADY_EXISTS
        assert words in caught.value.message
    assert assign_addresses(state, N1, state.vms["u-other"], (on_nat(A, X),)) == (on_nat(A, X),)
    assert only(state, on_nat(B, Y)) == (Y,)
