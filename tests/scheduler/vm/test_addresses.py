"""Address assignment and validation on the nat network."""

from __future__ import annotations

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import VmReport
from blixard.model.syntax.subnet import in_turn
from blixard.model.vm import NicSpec
from blixard.scheduler.vm.addresses import assign_addresses
from blixard.state.cluster import ClusterState
from blixard.state.scope import Scope
from tests.scheduler.vm.test_nics import vm
from tests.state.vm.test_addresses import BASE, SUBNET, A, B, C, X, Y, at, on_nat, run

N1, N2, FAR = (BASE.nodes[name] for name in ("n1", "n2", "far"))


def addresses(state: ClusterState, *nics: NicSpec, node: str = "n1") -> tuple[object, ...]:
    return tuple(nic.address for nic in assign_addresses(state, state.nodes[node], None, nics))


def test_address_is_derived_from_the_mac_and_avoids_those_on_all_nodes() -> None:
    first, second = list(in_turn(SUBNET, A))[:2]
    assert addresses(BASE, on_nat(A), NicSpec(mac=B)) == (first, UNSET)
    occupied = run(BASE, c.CreateVm(vm=at("n2", vm("other", on_nat(C, first)))))
    assert addresses(occupied, on_nat(A)) == (second,)
    assert addresses(BASE, on_nat(A), on_nat(B, first)) == (second, first), (
        "the address is requested in the same list"
    )


def test_an_interface_that_stays_on_nat_keeps_its_address() -> None:
    state = run(BASE, c.CreateVm(vm=vm("one", on_nat(A, X), on_nat(B))))
    record = state.vms["u-one"]
    kept = assign_addresses(state, N1, record, (on_nat(A), on_nat(B)))
    assert kept == record.spec.nics, "including an interface whose node assigns the address"
    (user,) = assign_addresses(state, N1, record, (NicSpec(mac=A),))
    assert user.address is UNSET
    first, second = assign_addresses(state, N1, record, (on_nat(A), on_nat(B, X)))
    assert second.address == X
    assert first.address not in {X, UNSET}


def test_leased_address_is_not_assigned_to_another_vm() -> None:
    first, second = list(in_turn(SUBNET, A))[:2]
    state = run(BASE, c.CreateVm(vm=vm("old", on_nat(B))))
    state = run(state, c.ReportVm(uuid="u-old", report=VmReport(addresses=(first,))))
    assert addresses(state, on_nat(A)) == (second,)
    assert addresses(state, on_nat(A), node="n2") == (first,), "the lease is on another node"
    with pytest.raises(BlixardError, match="is already in use"):
        addresses(state, on_nat(A, first))


def full_subnet() -> ClusterState:
    state = BASE
    for last in range(10, 15):
        mac, node = f"52:54:00:00:01:{last}", "n1" if last < 13 else "n2"
        state = run(state, c.CreateVm(vm=at(node, vm(f"vm{last}", on_nat(mac, f"10.9.0.{last}")))))
    return state


def test_full_subnet_falls_back_to_addresses_free_on_the_node() -> None:
    state = full_subnet()
    (spare,) = addresses(state, on_nat(A))
    assert spare in {"10.9.0.13", "10.9.0.14"}
    state = run(state, c.CreateVm(vm=vm("one", on_nat(A, str(spare)))))
    state = run(state, c.CreateVm(vm=vm("two", *assign_addresses(state, N1, None, (on_nat(B),)))))
    assert addresses(state, on_nat(C)) == (UNSET,), "left to DHCP"


@pytest.mark.parametrize("address", ["10.9.0.9", "10.9.0.15", "192.168.147.5"])
def test_address_outside_the_guest_range_is_refused_with_the_range(address: str) -> None:
    with pytest.raises(BlixardError) as caught:
        addresses(BASE, NicSpec(mac=B), on_nat(A, address))
    error = caught.value
    assert (error.code, error.field) == (Code.FAILED_PRECONDITION, "spec.nics[1].address")
    assert "from 10.9.0.10 to 10.9.0.14" in error.message


def test_address_in_use_is_refused_and_names_the_vm_only_if_visible() -> None:
    state = run(BASE, c.CreateVm(vm=replace(vm("other", on_nat(A, X)), tenant="t1")))
    for view, expected in (
        (state, "is in use by VM other"),
        (Scope(["t2"]).view(state), "is already in use"),
    ):
        with pytest.raises(BlixardError) as caught:
            addresses(view, on_nat(B, X), node="n2")
        assert caught.value.code is Code.ALREADY_EXISTS
        assert expected in caught.value.message
    assert assign_addresses(state, N1, state.vms["u-other"], (on_nat(A, X),)) == (on_nat(A, X),)
    assert addresses(state, on_nat(B, Y)) == (Y,)
