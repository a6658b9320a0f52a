"""The capacity that stays free for the failover of VMs on shared pools."""

from __future__ import annotations

import random
from contextlib import suppress

import pytest
from msgspec.structs import replace

from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.ha import HaMode
from blixard.model.replicated import commands as c
from blixard.scheduler.migration.plan import MigrationRequest, plan_migration
from blixard.services.views.ha import host_loss
from blixard.state.replay_levels import NODE_HEALTH_LEVEL
from blixard.state.scope import Scope
from tests.scheduler.ha.test_coverage import planned, refusal
from tests.support.clusters.ha_model import HaCluster


@pytest.fixture
def cluster() -> HaCluster:
    """Only n3 has room for the VM web."""
    cluster = HaCluster()
    cluster.add_pool_vm(memory_mib=3000)
    cluster.add_vm("filler", "n2", replicas="", memory_mib=2000, ha=HaMode.NONE)
    return cluster


def test_last_node_with_room_keeps_it(cluster: HaCluster) -> None:
    assert refusal(cluster, "new", "n3", memory_mib=1500).reason == Reason.NODE_FULL
    assert planned(cluster, "new", memory_mib=1500).vm.node == "n2"
    cluster.add_vm("small", "n3", replicas="", memory_mib=500, ha=HaMode.NONE)
    grown = replace(cluster.vm("small").spec, memory_mib=1500)
    change = c.ChangeVm(uuid="small", expect_revision=1, spec=grown)
    assert cluster.propose(change).code is Code.RESOURCE_EXHAUSTED
    cluster.state = replace(cluster.state, level=NODE_HEALTH_LEVEL - 1)
    assert cluster.propose(change).code is None


def test_reserve_holds_against_another_tenant_and_names_no_vm(cluster: HaCluster) -> None:
    images = cluster.state.images
    cluster.state = replace(Scope(["acme"]).view(cluster.state), images=images)
    message = refusal(cluster, "new", "n3", memory_mib=1500).message
    assert "reserve for failovers" in message
    assert "web" not in message


@pytest.mark.parametrize("is_drain", [False, True])
def test_reserve_allows_a_drain_and_a_migration_that_frees_as_much(
    cluster: HaCluster, is_drain: bool
) -> None:
    if is_drain:
        cluster.commit(c.CordonNode(node="n2"))
    begin = plan_migration(cluster.state, MigrationRequest(vm="filler", target="n3", offline=True))
    assert cluster.propose(replace(begin, operation=replace(begin.operation, id="1"))).code is None


@pytest.mark.parametrize("seed", range(10))
def test_no_admitted_guest_takes_a_protected_vms_target(seed: int) -> None:
    rng, cluster = random.Random(seed), HaCluster(4)
    cluster.add_vm("replicated", memory_mib=700)
    for number in range(4):
        cluster.add_pool_vm(f"pool{number}", memory_mib=rng.randrange(200, 700))
    for number in range(40):
        name, size = f"plain{number}", rng.randrange(100, 900)
        with suppress(BlixardError):
            node = planned(cluster, name, memory_mib=size).vm.node
            cluster.add_vm(name, node, replicas="", memory_mib=size, ha=HaMode.NONE)
    assert 10 < len(cluster.state.vms) < 45, "the cluster is full"
    assert host_loss(cluster.state, "n1", cluster.now_ms).survives
