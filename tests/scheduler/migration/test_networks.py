"""What a move does to a VM's networks: refused by field, or told."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model import command as c
from blixard.model.record import NodeRecord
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


def test_bridges_of_one_name_and_size_are_the_same_network() -> None:
    record = vm("one", NicSpec(network="lan"), NicSpec(network="san"))
    assert check_networks(record, SOURCE, TARGET) == NetworkVerdict()
    larger = replace(TARGET, mtus={"lan": 9000, "san": 9000})
    assert check_networks(record, SOURCE, larger) == NetworkVerdict()
    unknown = replace(TARGET, mtus=UNSET)
    assert check_networks(record, SOURCE, unknown) == NetworkVerdict()


def test_what_the_target_lacks_is_refused() -> None:
    record = vm("one", NicSpec(network="lan"), NicSpec(network="san"))
    (missing,) = check_networks(record, SOURCE, replace(TARGET, networks=("lan",))).refusals
    assert not missing.forcible
    assert "no network san on node n2 (networks: user, nat, lan)" in missing.message
    (small,) = check_networks(
        record, SOURCE, replace(TARGET, mtus={"lan": 1500, "san": 1500})
    ).refusals
    assert small.forcible
    assert "1500 bytes on node n2 and of 9000 on n1" in small.message
    (unbuilt,) = check_networks(record, SOURCE, replace(TARGET, mtus={"lan": 1500})).refusals
    assert unbuilt.forcible
    assert (
        check_networks(record, SOURCE, replace(TARGET, mtus={}), is_running=False)
        == NetworkVerdict()
    )


def test_connections_end_on_what_is_each_nodes_own() -> None:
    record = vm("one", NicSpec(), NicSpec(network="lan"), on_nat(A, "10.9.0.5"), on_nat(B))
    verdict = check_networks(record, SOURCE, TARGET)
    assert verdict.refusals == ()
    assert verdict.notes == (
        "open connections on network user end",
        "open connections on network nat end",
        f"the address of interface {B} may change: it is its node's own",
    )
    assert check_networks(record, SOURCE, TARGET, is_running=False).notes == verdict.notes[2:]


def test_an_address_that_cannot_be_there_is_told() -> None:
    record = vm("one", on_nat(A, "10.9.0.5"))
    other = replace(TARGET, nat_subnet="10.77.0.0/24")
    assert check_networks(record, SOURCE, other).notes[1:] == (
        "the address 10.9.0.5 changes: on node n2, network nat is 10.77.0.0/24",
    )
    assert check_networks(record, SOURCE, TARGET, used_addresses={"10.9.0.5"}).notes[1:] == (
        "the address 10.9.0.5 changes: another VM has it on node n2",
    )


def test_an_address_is_taken_where_another_guest_of_that_node_has_it() -> None:
    state = run(BASE, c.CreateVm(vm=vm("one", on_nat(A, X))))
    state = run(state, c.CreateVm(vm=at("n2", vm("two", on_nat(B)))))
    one = state.vms["u-one"]
    assert conflicting_addresses(state, one, "n2") == frozenset()
    state = run(
        state,
        c.GiveAddresses(uuid="u-two", expect_revision=1, addresses={B: X}),
        proposer="n2",
    )
    assert conflicting_addresses(state, one, "n2") == {X}
    assert conflicting_addresses(state, one, "far") == frozenset()
