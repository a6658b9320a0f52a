"""Clones of a real guest boot on the nodes that their rules allow."""

from __future__ import annotations

import pytest

from blixard.model.placement import PlacementSpec
from blixard.model.vm import DiskSpec, Power, VmSpec, WaitCondition
from tests.system.lab.ha.cluster import TIMEOUT_SECONDS, Guest, ha_cluster, wait_for
from tests.system.lab.test_pools import POOLS

pytestmark = [pytest.mark.long, pytest.mark.slow, pytest.mark.timeout(1800)]


def test_clones_boot_apart_on_local_and_shared_storage() -> None:
    with ha_cluster("pytest-clones") as cluster:
        client, first = cluster.client, next(iter(cluster.hosts))
        client.set_pool(POOLS[0])
        wait_for(lambda: not any(n.problem for n in client.pools()[0].nodes), "the pool is ready")
        apart = PlacementSpec(apart=("db",))
        (source,) = cluster.start_guests(
            [first], ha=False, placement=apart, disks=(DiskSpec("data", 8),)
        )
        specs = (
            VmSpec(name="on-local", placement=apart),
            VmSpec(name="on-shared", placement=apart, pool=POOLS[0].name),
        )
        for spec in specs:
            client.clone_vm(source.name, spec, power=Power.RUNNING)
        for spec in specs:
            client.wait_vm(spec.name, [WaitCondition.RUNNING], timeout_seconds=TIMEOUT_SECONDS)
        vms = client.list_vms()
        assert sorted(vm.node for vm in vms) == sorted(cluster.hosts)
        cluster.wait_counting([Guest(vm.spec.name, vm.uuid, vm.node, has_ha=False) for vm in vms])
