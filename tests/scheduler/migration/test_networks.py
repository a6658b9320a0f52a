"""Network checks before a migration: refusals and notes."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.replicated import commands as c
from blixard.model.replicated.records import NodeRecord
from blixard.model.vm import NicSpec
from blixard.scheduler.migration.networks import (
    NetworkVerdict,
    check_networks,
    conflicting_addresses,
)
from tests.scheduler.vm.test_nics import vm
from tests.state.vm.test_addresses import BASE, A, B, X, at, on_nat, run

SOURCE = NodeRecord(
    name="n1", networks=("lan", "san"), nat_subnet="10.9.0.0/24", mtus={"lan": 1500, "san": 9000}
)
TARGET = replace(SOURCE, name="n2")


def test_bridges_with_the_same_name_and_a_sufficient_mtu_are_compatible() -> None:
    record = vm("one", NicSpec(network="lan"), NicSpec(network="san"))
    assert check_networks(BASE, record, SOURCE, TARGET) == NetworkVerdict()
    larger = replace(TARGET, mtus={"lan": 9000, "san": 9000})
    assert check_networks(BASE, record, SOURCE, larger) == NetworkVerdict()
    unknown = replace(TARGET, mtus=UNSET)
    assert check_networks(BASE, record, SOURCE, unknown) == NetworkVerdict()


def test_missing_network_or_smaller_mtu_is_refused() -> None:
    record = vm("one", NicSpec(network="lan"), NicSpec(network="san"))
    (missing,) = check_networks(BASE, record, SOURCE, replace(TARGET, networks=("lan",))).refusals
    assert not missing.forcible
    assert "no network san on node n2 (networks: user, nat, lan)" in missing.message
    (small,) = check_networks(
        BASE, record, SOURCE, replace(TARGET, mtus={"lan": 1500, "san": 1500})
    ).refusals
    assert small.forcible
    assert "MTU of 1500 on node n2 and 9000 on node n1" in small.message
    (no_bridge,) = check_networks(
        BASE, record, SOURCE, replace(TARGET, mtus={"lan": 1500})
    ).refusals
    assert no_bridge.forcible
    assert (
        check_networks(BASE, record, SOURCE, replace(TARGET, mtus={}), is_running=False)
        == NetworkVerdict()
    )


def test_connections_on_node_local_networks_are_dropped() -> None:
    record = vm("one", NicSpec(), NicSpec(network="lan"), on_nat(A, "10.9.0.5"), on_nat(B))
    verdict = check_networks(BASE, record, SOURCE, TARGET)
    assert verdict.refusals == ()
    assert verdict.notes == (
        "open connections on network user will be dropped",
        "open connections on network nat will be dropped",
        f"the address of interface {B} may change, because each node assigns it locally",
    )
    assert check_networks(BASE, record, SOURCE, TARGET, is_running=False).notes == verdict.notes[2:]


def test_address_change_is_noted() -> None:
    record = vm("one", on_nat(A, "10.9.0.5"))
    other = replace(TARGET, nat_subnet="10.77.0.0/24")
    assert check_networks(BASE, record, SOURCE, other).notes[1:] == (
        "the address 10.9.0.5 will change: network nat uses subnet 10.77.0.0/24 on node n2",
    )
    assert check_networks(BASE, record, SOURCE, TARGET, used_addresses={"10.9.0.5"}).notes[1:] == (
        "the address 10.9.0.5 will change: another VM uses it on node n2",
    )


def test_address_conflicts_with_a_guest_on_the_target() -> None:
    state = run(BASE, c.CreateVm(vm=vm("one", on_nat(A, X))))
    state = run(state, c.CreateVm(vm=at("n2", vm("two", on_nat(B)))))
    record = state.vms["u-one"]
    assert conflicting_addresses(state, record, "n2") == frozenset()
    state = run(
        state,
        c.GiveAddresses(uuid="u-two", expect_revision=1, addresses={B: X}),
        proposer="n2",
    )
    assert conflicting_addresses(state, record, "n2") == {X}
    assert conflicting_addresses(state, record, "far") == frozenset()
