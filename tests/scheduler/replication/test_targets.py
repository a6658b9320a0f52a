"""Choosing and replacing a VM's replica nodes, and the related warnings."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.placement import CordonRecord, PlacementSpec, RoomRecord
from blixard.model.replicated.records import VmRecord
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
from tests.scheduler.placement.test_placement import cluster, with_vms

NOW = 10 * REPLACE_UNREACHABLE_MS


def with_node(state: ClusterState, name: str, **fields: Any) -> ClusterState:
    return replace(state, nodes=state.nodes.insert(name, replace(state.nodes[name], **fields)))


def zoned(copies: int = 1, **zones: str) -> ClusterState:
    """Return nodes in the given zones. web1 is on the first node."""
    state = cluster(*zones)
    for name, zone in zones.items():
        state = with_node(state, name, labels={"zone": zone} if zone else {})
    return with_vms(state, {"web1": next(iter(zones))}, protect=Protect(copies=copies))


def web1(state: ClusterState) -> VmRecord:
    vm = state.vm("web1")
    assert vm is not None
    return vm


def with_replicas(state: ClusterState, **checkpoints: str) -> ClusterState:
    copies = tuple(
        StandbyRecord(node=node, checkpoint=name, size_bytes=600 * MIB)
        for node, name in checkpoints.items()
    )
    return vm_table.put(state, replace(web1(state), standbys=copies))


def chosen(state: ClusterState) -> tuple[str, ...]:
    return choose_replica_nodes(state, web1(state), size_bytes=600 * MIB, now_ms=NOW)


def with_free_space(state: ClusterState, node: str, free_mib: int) -> ClusterState:
    space = RoomRecord(node=node, disk_mib=1000, free_mib=free_mib)
    return replace(state, rooms=state.rooms.insert(node, space))


def test_replicas_go_to_distinct_other_zones() -> None:
    assert chosen(zoned(a="x", b="x", c="y", d="x")) == ("c",)
    assert set(chosen(zoned(2, a="x", b="x", c="y", d="y", e="z"))) in ({"c", "e"}, {"d", "e"})
    assert set(chosen(zoned(3, a="x", b="x", c="y"))) == {"b", "c"}
    assert chosen(zoned(0, a="x", b="y")) == ()


@pytest.mark.parametrize("replica_node", "bcd")
@pytest.mark.parametrize("zone", ["", "y"])
def test_replica_node_is_kept_while_it_is_drained_or_reboots(replica_node: str, zone: str) -> None:
    state = with_replicas(zoned(a="", b=zone, c=zone, d=zone), **{replica_node: "one"})
    state = with_node(state, replica_node, silent_since_ms=NOW - REPLACE_UNREACHABLE_MS + 1)
    cordon = CordonRecord(node=replica_node)
    state = with_free_space(
        replace(state, cordons=HashTrieMap({replica_node: cordon})), replica_node, 1
    )
    assert chosen(state) == (replica_node,)


@pytest.mark.parametrize("cause", ["silent", "zone", "full"])
def test_replica_node_is_replaced_only_when_its_successor_is_complete(cause: str) -> None:
    def degraded(state: ClusterState) -> ClusterState:
        if cause == "silent":
            return with_node(state, "b", silent_since_ms=NOW - REPLACE_UNREACHABLE_MS)
        if cause == "zone":
            return with_node(state, "b", labels={"zone": "x"})
        first, *others = web1(state).kept_standbys
        vm = replace(web1(state), standbys=(replace(first, error="its disk is full"), *others))
        return with_free_space(vm_table.put(state, vm), "b", 1)

    state = zoned(a="x", b="y", c="y")
    assert chosen(degraded(with_replicas(state, b="one"))) == ("c", "b")
    assert chosen(degraded(with_replicas(state, b="one", c=""))) == ("c", "b")
    assert chosen(degraded(with_replicas(state, b="one", c="two"))) == ("c",)
    assert chosen(degraded(with_replicas(zoned(a="x", b="y"), b="one"))) == ("b",), (
        "there is no better node"
    )


def test_a_full_replica_disk_makes_another_node_take_over() -> None:
    state = with_replicas(zoned(a="", b="", c=""), b="one")
    full = replace(web1(state).kept_standbys[0], error="its disk is full")
    state = vm_table.put(state, replace(web1(state), standbys=(full,)))
    space = RoomRecord(node="b", disk_mib=1000, free_mib=1000, replica_disk=(1000, 1000))
    assert chosen(replace(state, rooms=state.rooms.insert("b", space))) == ("b",)
    state = replace(state, rooms=state.rooms.insert("b", replace(space, replica_disk=(1000, 0))))
    assert chosen(state) == ("c", "b")
    assert not capacity.disk_space_blocker(state, "b", web1(state)), "VMs still fit there"


def test_nodes_without_capacity_or_disk_space_are_named() -> None:
    state = with_free_space(with_node(zoned(a="", b="", c="", d=""), "b", memory_mib=16), "c", 500)
    assert chosen(state) == ("d",)
    state = with_free_space(with_node(state, "d", silent_since_ms=NOW), "c", 0)
    assert chosen(state) == ()
    spec = replace(web1(state).spec, placement=PlacementSpec(node_labels={"disk": "ssd"}))
    warning = replica_placement_warning(state, replace(web1(state), spec=spec))
    assert warning.startswith(
        "no other node can store a replica: node b has 16 MiB of memory, and the VM needs "
    )
    assert "node c lacks the label disk=ssd; node d has been unreachable since" in warning


def test_warning_when_a_replica_may_fail_together_with_its_vm() -> None:
    def warning(state: ClusterState) -> str:
        return replica_placement_warning(state, web1(state))

    assert warning(with_replicas(zoned(a="x", b="y"), b="one")) == ""
    assert warning(with_replicas(zoned(a="x", b="x"), b="one")).startswith(
        "b is in the same zone as a"
    )
    assert warning(with_replicas(zoned(a="", b=""), b="one")).startswith(
        "the nodes have no zone labels"
    )
    assert warning(zoned(a="")) == "no other node can store a replica"


def test_replica_node_needs_the_image_and_reserves_disk_space() -> None:
    state = with_free_space(with_vms(zoned(a="", b=""), {"other": "a"}), "b", 1000)
    image = replace(state.images[web1(state).image], holders=("a",))
    state = replace(state, images=state.images.insert(image.key, image))
    other = state.vm("other")
    assert other is not None
    assert not capacity.disk_space_blocker(state, "b", other, extra_bytes=500 * MIB)
    state = with_replicas(state, b="")
    assert capacity.disk_space_blocker(state, "b", other, extra_bytes=500 * MIB)
    assert [want.reason for want in wanted_images(state, "b")] == [
        "the replica of VM web1 needs the image"
    ]
    assert drop_blocker(state, image.sha256, "b", ["a"]).startswith(
        "the disk replica of VM web1 on b needs"
    )
    assert not web1(replica_rules.without_replica_node(state, "b")).kept_standbys
