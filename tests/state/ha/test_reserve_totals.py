"""The reserve for failovers, computed from totals, equals the result of a scan of all VMs.

The reserve is a rule of released feature levels. The functions `scanned_*` state that rule as
version 0.17.0 computes it, and must not change.
"""

from __future__ import annotations

import random
from collections import Counter

import pytest
from msgspec import UNSET
from msgspec.structs import replace
from rpds import HashTrieMap

from blixard.model.ha import HaMode
from blixard.model.operation import MigrationWay, OperationKind, OperationRecord
from blixard.model.placement import CordonRecord, PlacementSpec
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.resource_usage import Taken, taken_of_host
from blixard.model.vm import VmState
from blixard.state.cluster import ClusterState
from blixard.state.ha import pool_reservation, reservation
from blixard.state.ha.pool_reservation import FreeCapacity, subtract
from blixard.state.indexes import failover_demand
from blixard.state.indexes.node_load import is_on, loads_of_vm
from blixard.state.pools.disks import problem_on
from blixard.state.scope import Scope
from blixard.state.tables import vms as vm_table
from tests.support.clusters.ha_model import HaCluster
from tests.support.clusters.large_site import POOL, site_state

NODES = ("n1", "n2", "n3", "n4")


def scanned_vms(state: ClusterState, source: str) -> list[VmRecord]:
    vms = (vm for vm in state.vms.values() if vm.node == source and vm.spec.ha is HaMode.RESTART)
    running = (vm for vm in vms if is_on(vm, state.operations))
    return sorted(running, key=lambda vm: (vm.spec.autostart_order, vm.name))


def scanned_replicas(state: ClusterState, source: str, node: str, except_vm: str = "") -> Taken:
    return reservation.total_size(
        vm
        for vm in scanned_vms(state, source)
        if vm.standby_on(node) and node not in loads_of_vm(vm, state.operations)
        if vm.uuid != except_vm
    )


def scanned_unplaced(
    state: ClusterState, source: str, free: FreeCapacity, except_vm: str
) -> set[str]:
    left = {node: subtract(free[node], scanned_replicas(state, source, node)) for node in free}
    targets = set(pool_reservation.usable_targets(state)) - {source}
    unplaced = set()
    for vm in scanned_vms(state, source):
        if not vm.location.is_shared or vm.uuid == except_vm:
            continue
        for node in sorted(targets, key=lambda node: (-left[node].memory_mib, node)):
            is_counted = node in loads_of_vm(vm, state.operations)
            rest = left[node] if is_counted else subtract(left[node], taken_of_host(vm))
            if (
                rest.memory_mib >= 0
                and (rest.vcpus >= 0 or not state.nodes[node].cpus)
                and vm.spec.placement.node_labels.items() <= state.nodes[node].labels.items()
                and not problem_on(state.pools[vm.location.pool], node)
            ):
                left[node] = rest
                break
        else:
            unplaced.add(vm.uuid)
    return unplaced


def with_random_vm(state: ClusterState, vm: VmRecord, rng: random.Random) -> ClusterState:
    spec = replace(
        vm.spec,
        vcpus=rng.choice((1, 2, 4)),
        memory_mib=rng.choice((1024, 1024, 2048, 4096)),
        autostart_order=rng.randrange(3),
        ha=HaMode.NONE if rng.random() < 0.1 else HaMode.RESTART,
        placement=PlacementSpec(node_labels={"rack": "a"} if rng.random() < 0.05 else {}),
    )
    report = replace(vm.report, state=VmState.STOPPED) if rng.random() < 0.2 else vm.report
    vm = replace(vm, spec=spec, report=report, home=rng.choice((*NODES, *[UNSET] * 16)))
    if rng.random() < 0.15:
        migration = OperationRecord(
            id=vm.uuid,
            kind=OperationKind.MIGRATE_VM,
            vm=vm.uuid,
            name=vm.name,
            source=vm.node,
            target=rng.choice(NODES),
            way=rng.choice(list(MigrationWay)),
        )
        state = replace(state, operations=state.operations.insert(vm.uuid, migration))
        vm = replace(vm, moving=vm.uuid)
    state = vm_table.put(state, vm)
    return vm_table.remove(state, vm) if rng.random() < 0.1 else state


def random_site(rng: random.Random) -> ClusterState:
    state = site_state(len(NODES), rng.choice((8, 20, 40)))
    for vm in state.vms_sorted():
        state = with_random_vm(state, vm, rng)
    nodes = {
        name: replace(state.nodes[name], cpus=rng.randrange(4), labels={"rack": rng.choice("ab")})
        for name in NODES
    }
    pool = replace(state.pools[POOL], verified=tuple(n for n in NODES if rng.random() < 0.9))
    cordons = HashTrieMap({name: CordonRecord(node=name) for name in NODES if rng.random() < 0.1})
    state = replace(state, pools=HashTrieMap({POOL: pool}), cordons=cordons)
    state = vm_table.with_nodes(state, HashTrieMap(nodes))
    return Scope(["other"]).view(state) if rng.random() < 0.2 else state


@pytest.mark.parametrize("sites", [40, pytest.param(600, marks=pytest.mark.long)])
def test_totals_give_the_results_of_a_scan(sites: int) -> None:
    rng, is_covered = random.Random(sites), Counter[bool]()
    for _ in range(sites):
        state = random_site(rng)
        assert state.failover_demand == failover_demand.build_index(state.vms.values())
        sources = [name for name in NODES if name not in state.cordons]
        for node in NODES * 2:
            uuid = rng.choice(sorted(state.vms))
            sums = [Taken(0, 0), *(scanned_replicas(state, name, node, uuid) for name in sources)]
            largest = tuple(map(max, zip(*sums, strict=True)))
            assert reservation.reserved(state, node, except_vm=uuid) == largest
            vcpus, mib = rng.choice((16, 200)), rng.choice((8000, 16_000, 60_000))
            after = {n: Taken(rng.randrange(-1, vcpus), rng.randrange(-500, mib)) for n in NODES}
            before = after | {node: subtract(after[node], Taken(-8, -8192))}
            uncovered = (
                source
                for source in sources
                if scanned_unplaced(state, source, after, uuid)
                - scanned_unplaced(state, source, before, uuid)
            )
            expected = next(uncovered, "")
            assert pool_reservation.uncovered_node(state, before, after, except_vm=uuid) == expected
            is_covered[not expected] += 1
    assert min(is_covered[True], is_covered[False]) > sites


def test_totals_leave_out_the_capacity_that_replicas_need() -> None:
    cluster = HaCluster()
    cluster.add_pool_vm(memory_mib=500)
    cluster.add_vm("replicated", memory_mib=3000)
    before = {"n1": Taken(0, 0), "n2": Taken(100, 4000), "n3": Taken(0, 0)}
    after = before | {"n2": Taken(100, 3500)}
    assert pool_reservation.uncovered_node(cluster.state, before, after, except_vm="") == "n1"
