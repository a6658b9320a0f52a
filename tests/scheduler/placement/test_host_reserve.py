"""A new cluster reserves more memory on large hosts. The reserve never rises under VMs."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from blixard.model.placement import PlacementRules
from blixard.scheduler.placement.host_reserve import rules_for_new_node
from blixard.state.cluster import ClusterState
from tests.services.problems.world import World


def reserve_after(state: ClusterState, *hosts_gib: int) -> int:
    record = World().state.nodes["n1"]
    for gib in hosts_gib:
        node = replace(record, name=f"new{len(state.nodes)}", memory_mib=gib * 1000)
        state = replace(state, nodes=state.nodes.insert(node.name, node))
        rules = rules_for_new_node(state, node.name)
        state = replace(state, placement_rules=rules or state.placement_rules)
    return state.placement_rules.host_memory_mib


@pytest.mark.parametrize(
    ("hosts_gib", "mib"),
    [((2,), 512), ((32,), 2048), ((512, 64), 2048), ((64, 16), 1024), ((8, 64), 512)],
)
def test_reserve_follows_the_smallest_host(hosts_gib: tuple[int, ...], mib: int) -> None:
    assert reserve_after(ClusterState(), *hosts_gib) == mib


def test_chosen_reserve_stays() -> None:
    state = ClusterState(placement_rules=PlacementRules(host_memory_mib=4096))
    assert reserve_after(state, 64, 16) == 4096


def test_reserve_stays_once_there_are_vms() -> None:
    assert reserve_after(ClusterState(vms=World().state.vms), 64) == 512
