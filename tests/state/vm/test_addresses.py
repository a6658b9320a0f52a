"""State rules for addresses on the network nat: uniqueness, and assignment by nodes."""

from __future__ import annotations

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.errors import Code
from blixard.model.replicated import commands as c
from blixard.model.replicated.records import NodeRecord, Outcome, VmRecord
from blixard.model.vm import NicSpec
from blixard.state import codec
from blixard.state.apply import apply
from blixard.state.cluster import ClusterState
from blixard.state.nodes.removal import without_node
from blixard.state.replay_levels import ADDRESSES_LEVEL
from blixard.state.tables import vms as vm_table
from blixard.state.vm import addresses
from tests.scheduler.vm.test_nics import IMAGE, vm

A, B, C = (f"52:54:00:00:00:0{at}" for at in (1, 2, 3))
X, Y, Z = (f"10.9.0.{last}" for last in (10, 11, 12))
SUBNET = "10.9.0.8/29"  # five usable addresses


def on_nat(mac: str, address: str = "") -> NicSpec:
    return NicSpec(network="nat", mac=mac, address=address or UNSET)


def at(node: str, record: VmRecord) -> VmRecord:
    return replace(record, node=node)


def run(state: ClusterState, *bodies: c.Body, proposer: str = "n1") -> ClusterState:
    for body in bodies:
        state, outcome = apply(state, _command(body, proposer))
        assert outcome.code is None, outcome
    return state


def refused(state: ClusterState, body: c.Body, proposer: str = "n1") -> Outcome:
    _, outcome = apply(state, _command(body, proposer))
    assert outcome.code is not None
    return outcome


def _command(body: c.Body, proposer: str) -> c.Command:
    return c.Command(level=ADDRESSES_LEVEL, at_ms=1, proposer=proposer, body=body)


def node(name: str, subnet: str = SUBNET) -> c.PutNode:
    return c.PutNode(node=NodeRecord(name=name, memory_mib=1024, nat_subnet=subnet))


BASE = run(
    run(
        run(
            ClusterState(),
            c.Initialise(cluster_id="c", result_window_ms=1000),
            c.PutImage(image=IMAGE),
            node("n1"),
        ),
        node("n2"),
        proposer="n2",
    ),
    node("far", "10.77.0.0/24"),
    proposer="far",
)


def test_index_follows_every_change_and_survives_a_snapshot() -> None:
    state = run(BASE, c.CreateVm(vm=vm("one", on_nat(A, X), on_nat(B))))
    state = run(state, c.CreateVm(vm=at("n2", vm("two", on_nat(C, Y)))))
    assert dict(state.addresses) == {X: ("u-one",), Y: ("u-two",)}
    assert codec.decode(codec.encode(state)).addresses == state.addresses
    spec = replace(state.vms["u-one"].spec, nics=(on_nat(A, Z),))
    changed = run(state, c.ChangeVm(uuid="u-one", expect_revision=1, spec=spec))
    assert dict(changed.addresses) == {Z: ("u-one",), Y: ("u-two",)}
    assert dict(without_node(changed, "n2").addresses) == {Z: ("u-one",)}
    gone = run(changed, c.DeleteVm(uuid="u-one", stop_force=True, stop_timeout_seconds=0))
    assert dict(run(gone, c.RemoveVm(uuid="u-one")).addresses) == {Y: ("u-two",)}


@pytest.mark.parametrize("where", ["n1", "n2"])
def test_concurrently_assigned_address_is_a_conflict_on_every_node(where: str) -> None:
    state = run(BASE, c.CreateVm(vm=vm("one", on_nat(A, X))))
    outcome = refused(state, c.CreateVm(vm=at(where, vm("two", on_nat(B, X)))))
    assert (outcome.code, outcome.field) == (Code.CONFLICT, "spec.nics")
    assert X in outcome.message


def test_address_of_another_subnet_is_a_conflict() -> None:
    outcome = refused(BASE, c.CreateVm(vm=at("far", vm("one", on_nat(A, X)))))
    assert outcome.code is Code.CONFLICT


def test_address_used_on_another_node_is_accepted_if_the_subnet_is_full() -> None:
    state = BASE
    for last in range(10, 15):
        mac = f"52:54:00:00:01:{last}"
        state = run(state, c.CreateVm(vm=vm(f"vm{last}", on_nat(mac, f"10.9.0.{last}"))))
    again = c.CreateVm(vm=at("n2", vm("more", on_nat(A, X))))
    assert run(state, again).addresses[X] == ("u-more", "u-vm10")
    here = c.CreateVm(vm=vm("more", on_nat(A, X)))
    assert refused(state, here).code is Code.CONFLICT, "a duplicate on the same node"


def assign(state: ClusterState, name: str, **by_mac: str) -> c.GiveAddresses:
    record = state.vms[f"u-{name}"]
    macs = {"a": A, "b": B}
    return c.GiveAddresses(
        uuid=record.uuid,
        expect_revision=record.revision,
        addresses={macs[key]: address for key, address in by_mac.items()},
    )


def test_node_assigns_addresses_to_its_own_vms_without_a_restart() -> None:
    state = run(BASE, c.CreateVm(vm=vm("one", on_nat(A), NicSpec(mac=B))))
    before = state.vms["u-one"]
    state = run(state, assign(state, "one", a=X, b=Y))
    after = state.vms["u-one"]
    assert after.spec.nics == (on_nat(A, X), NicSpec(mac=B)), "only on the network nat"
    assert (after.config_revision, after.needs_boot_of) == (2, before.needs_boot_of)
    assert dict(state.addresses) == {X: ("u-one",)}
    stale = replace(assign(state, "one", a=Y), expect_revision=1)
    assert refused(state, stale).code is Code.CONFLICT
    assert refused(state, assign(state, "one", a=Y), "n2").code is Code.PERMISSION_DENIED


def test_guests_on_different_nodes_keep_an_address_that_both_had_leased() -> None:
    state = run(BASE, c.CreateVm(vm=vm("one", on_nat(A))))
    state = run(state, c.CreateVm(vm=at("n2", vm("two", on_nat(B)))))
    state = run(state, c.CreateVm(vm=vm("three", on_nat(C))))
    state = run(state, assign(state, "one", a=X))
    state = run(state, assign(state, "two", b=X), proposer="n2")
    assert state.addresses[X] == ("u-one", "u-two")
    three = replace(assign(state, "three"), addresses={C: X})
    assert refused(state, three).code is Code.CONFLICT, "another VM on this node has the address"


def test_migrated_vm_drops_addresses_that_are_unusable_on_the_target() -> None:
    state = run(BASE, c.CreateVm(vm=vm("one", on_nat(A, X), on_nat(B, Y), NicSpec(mac=C))))
    record = state.vms["u-one"]
    assert addresses.drop_unusable_addresses(state, at("n2", record)).spec == record.spec
    there = addresses.drop_unusable_addresses(state, at("far", record))
    assert [nic.address for nic in there.spec.nics] == ["", "", UNSET]
    assert dict(vm_table.put(state, there).addresses) == {}
    state = run(state, c.CreateVm(vm=at("n2", vm("two", on_nat("52:54:00:00:00:09")))))
    two = c.GiveAddresses(uuid="u-two", expect_revision=1, addresses={"52:54:00:00:00:09": X})
    state = run(state, two, proposer="n2")
    there = addresses.drop_unusable_addresses(state, at("n2", record))
    assert [nic.address for nic in there.spec.nics] == ["", Y, UNSET]
    assert dict(vm_table.put(state, there).addresses) == {X: ("u-two",), Y: ("u-one",)}
