"""Plans avoid the nodes that cannot provide a VM's network."""

from __future__ import annotations

import pytest

from blixard.model.errors import BlixardError
from blixard.model.network import NetworkSpec
from blixard.model.replicated.networks import PutNetwork
from blixard.model.vm import NicSpec, VmState
from blixard.scheduler.drain.batch import BatchOptions
from blixard.scheduler.drain.drain import plan_drain
from blixard.scheduler.migration.plan import MigrationRequest, plan_migration
from blixard.scheduler.replication.failover import plan_failover
from blixard.services.views import records as views
from blixard.state import codec
from tests.scheduler.ha.test_coverage import planned, refusal, replica_nodes
from tests.support.clusters.ha_model import HaCluster

LAN = (NicSpec(network="lan"),)
NO_BRIDGE = {"lan": "the host has no bridge br0: create the bridge"}
REFUSAL = "network lan is unavailable on node n2"


@pytest.fixture
def cluster() -> HaCluster:
    """Only n1 and n4 have the bridge. On n1, web uses a shared pool, and db replicates to n2."""
    cluster = HaCluster(4)
    cluster.commit(PutNetwork(spec=NetworkSpec(name="lan", bridge="br0")))
    cluster.add_pool_vm(nics=(NicSpec(network="lan", mac="52:54:00:00:00:01"),))
    cluster.add_vm("db", nics=(NicSpec(network="lan", mac="52:54:00:00:00:02"),))
    for node in ("n2", "n3"):
        cluster.report_health(node, networks=NO_BRIDGE)
    return cluster


def test_new_vms_and_replicas(cluster: HaCluster) -> None:
    assert codec.decode(codec.encode(cluster.state)).health == cluster.state.health
    assert "lan" not in views.node(cluster.state.nodes["n2"], cluster.state).networks
    assert planned(cluster, "new", nics=LAN).vm.node == "n4"
    assert REFUSAL in refusal(cluster, "new", "n2", nics=LAN).message
    assert planned(cluster, "elsewhere", "n2").vm.node == "n2"
    assert replica_nodes(cluster, "db")[0] == "n4"


def test_only_a_new_interface_of_an_existing_vm_is_refused(cluster: HaCluster) -> None:
    cluster.add_pool_vm("plain")
    cluster.report_health("n1", networks=NO_BRIDGE)
    error = refusal(cluster, "plain", nics=(NicSpec(), *LAN))
    assert "network lan is unavailable on node n1" in error.message
    assert error.field == "spec.nics[1].network"
    assert planned(cluster, "web", description="changed").spec.description == "changed"


def test_migrations_and_drains(cluster: HaCluster) -> None:
    def target(node: str = "", *, force: bool = False) -> str:
        request = MigrationRequest(vm="web", target=node, offline=True, force=force)
        return plan_migration(cluster.state, request).operation.target

    assert (target(), target("n2", force=True)) == ("n4", "n2")
    with pytest.raises(BlixardError, match=REFUSAL):
        target("n2")
    for name in ("web", "db"):
        cluster.report(name, VmState.STOPPED)  # the model has no CPUs for a live migration
    drain = plan_drain(cluster.state, "n1", BatchOptions(), all_vms=True)
    assert [step.target for step in drain.body.operation.plan.steps] == ["n4", "n4"]


def test_failovers(cluster: HaCluster) -> None:
    cluster.fail("n1")
    cluster.run(55)
    assert (cluster.vm().node, cluster.vm("db").node) == ("n4", "n1")
    with pytest.raises(BlixardError, match=f"{REFUSAL}.*force overrides"):
        plan_failover(cluster.state, cluster.vm("db"), node="", host_is_off=True, force=False)
    cluster.report_health("n2")
    assert cluster.seconds_until_failover("db") == 1
