"""Which nodes keep a VM's copies, when one is replaced, and what is said of it."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.placement import CordonRecord, PlacementSpec, RoomRecord
from blixard.model.record import VmRecord
from blixard.model.standby import Protect, StandbyRecord
from blixard.model.volume import MIB
from blixard.reconcile.images.plan import wanted_images
from blixard.scheduler.replication.targets import (
    REPLACE_UNREACHABLE_MS,
    choose_replica_nodes,
    replica_placement_warning,
)
from blixard.state.cluster import ClusterState
from blixard.state.images.replicas import drop_blocker
from blixard.state.placement import capacity
from blixard.state.replication import replicas as replica_rules
from blixard.state.tables import vms as vm_table
from tests.scheduler.placement.test_placement import cluster, having

NOW = 10 * REPLACE_UNREACHABLE_MS


def with_node(state: ClusterState, name: str, **fields: Any) -> ClusterState:
    return replace(state, nodes=state.nodes.insert(name, replace(state.nodes[name], **fields)))


def zoned(copies: int = 1, **zones: str) -> ClusterState:
    """Nodes by their zones; web1 is on the first."""
    state = cluster(*zones)
    for name, zone in zones.items():
        state = with_node(state, name, labels={"zone": zone} if zone else {})
    return having(state, {"web1": next(iter(zones))}, protect=Protect(copies=copies))


def web1(state: ClusterState) -> VmRecord:
    vm = state.vm("web1")
    assert vm is not None
    return vm


def held(state: ClusterState, **checkpoints: str) -> ClusterState:
    copies = tuple(
        StandbyRecord(node=node, checkpoint=name, size_bytes=600 * MIB)
        for node, name in checkpoints.items()
    )
    return vm_table.put(state, replace(web1(state), standbys=copies))


def chosen(state: ClusterState) -> tuple[str, ...]:
    return choose_replica_nodes(state, web1(state), size_bytes=600 * MIB, now_ms=NOW)


def with_room(state: ClusterState, node: str, free_mib: int) -> ClusterState:
    room = RoomRecord(node=node, disk_mib=1000, free_mib=free_mib)
    return replace(state, rooms=state.rooms.insert(node, room))


def test_copies_go_to_other_zones_and_to_different_ones() -> None:
    assert chosen(zoned(a="x", b="x", c="y", d="x")) == ("c",)
    assert set(chosen(zoned(2, a="x", b="x", c="y", d="y", e="z"))) in ({"c", "e"}, {"d", "e"})
    assert set(chosen(zoned(3, a="x", b="x", c="y"))) == {"b", "c"}
    assert chosen(zoned(0, a="x", b="y")) == ()


@pytest.mark.parametrize("holder", "bcd")
@pytest.mark.parametrize("zone", ["", "y"])
def test_a_holder_stays_while_it_is_drained_or_reboots(holder: str, zone: str) -> None:
    state = held(zoned(a="", b=zone, c=zone, d=zone), **{holder: "one"})
    state = with_node(state, holder, silent_since_ms=NOW - REPLACE_UNREACHABLE_MS + 1)
    cordon = CordonRecord(node=holder)
    state = with_room(replace(state, cordons=HashTrieMap({holder: cordon})), holder, 1)
    assert chosen(state) == (holder,)


@pytest.mark.parametrize("why", ["silent", "zone", "full"])
def test_a_holder_goes_when_its_successor_is_whole(why: str) -> None:
    def spoilt(state: ClusterState) -> ClusterState:
        if why == "silent":
            return with_node(state, "b", silent_since_ms=NOW - REPLACE_UNREACHABLE_MS)
        if why == "zone":
            return with_node(state, "b", labels={"zone": "x"})
        first, *others = web1(state).kept_standbys
        vm = replace(web1(state), standbys=(replace(first, error="its disk is full"), *others))
        return with_room(vm_table.put(state, vm), "b", 1)

    state = zoned(a="x", b="y", c="y")
    assert chosen(spoilt(held(state, b="one"))) == ("c", "b")
    assert chosen(spoilt(held(state, b="one", c=""))) == ("c", "b")
    assert chosen(spoilt(held(state, b="one", c="two"))) == ("c",)
    assert chosen(spoilt(held(zoned(a="x", b="y"), b="one"))) == ("b",), "nobody is better"


def test_a_full_replica_disk_makes_another_node_take_over() -> None:
    state = held(zoned(a="", b="", c=""), b="one")
    full = replace(web1(state).kept_standbys[0], error="its disk is full")
    state = vm_table.put(state, replace(web1(state), standbys=(full,)))
    room = RoomRecord(node="b", disk_mib=1000, free_mib=1000, replica_disk=(1000, 1000))
    assert chosen(replace(state, rooms=state.rooms.insert("b", room))) == ("b",)
    state = replace(state, rooms=state.rooms.insert("b", replace(room, replica_disk=(1000, 0))))
    assert chosen(state) == ("c", "b")
    assert not capacity.disk_space_blocker(state, "b", web1(state)), "VMs still fit there"


def test_nodes_that_could_not_run_it_or_have_no_room_are_named() -> None:
    state = with_room(with_node(zoned(a="", b="", c="", d=""), "b", memory_mib=16), "c", 500)
    assert chosen(state) == ("d",)
    state = with_room(with_node(state, "d", silent_since_ms=NOW), "c", 0)
    assert chosen(state) == ()
    spec = replace(web1(state).spec, placement=PlacementSpec(node_labels={"disk": "ssd"}))
    said = replica_placement_warning(state, replace(web1(state), spec=spec))
    assert said.startswith("no other node can keep a copy: node b has 16 MiB, the VM needs ")
    assert "node c has no label disk=ssd; node d has not answered since" in said


def test_it_is_said_where_a_copy_may_fail_with_its_vm() -> None:
    def said(state: ClusterState) -> str:
        return replica_placement_warning(state, web1(state))

    assert said(held(zoned(a="x", b="y"), b="one")) == ""
    assert said(held(zoned(a="x", b="x"), b="one")).startswith("b is in the same zone as a")
    assert said(held(zoned(a="", b=""), b="one")).startswith("the nodes have no zones")
    assert said(zoned(a="")) == "no other node can keep a copy"


def test_a_holder_needs_the_image_and_the_room() -> None:
    state = with_room(having(zoned(a="", b=""), {"other": "a"}), "b", 1000)
    image = replace(state.images[web1(state).image], holders=("a",))
    state = replace(state, images=state.images.insert(image.key, image))
    other = state.vm("other")
    assert other is not None
    assert not capacity.disk_space_blocker(state, "b", other, extra_bytes=500 * MIB)
    state = held(state, b="")
    assert capacity.disk_space_blocker(state, "b", other, extra_bytes=500 * MIB)
    assert [want.reason for want in wanted_images(state, "b")] == ["the copy of VM web1 needs it"]
    assert drop_blocker(state, image.sha256, "b", ["a"]).startswith(
        "the copy of VM web1 on b needs"
    )
    assert not web1(replica_rules.without_replica_node(state, "b")).kept_standbys
