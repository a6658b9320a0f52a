"""One link between three voters is cut. Only simulated hosts have links that a test can cut."""

from __future__ import annotations

import pytest

from blixard.model.problem import ProblemKind
from blixard.state.liveness import unreachable_since
from tests.daemon.ha.test_lost_network import lan
from tests.support.clusters.operated import OperatedCluster
from tests.support.simulation.cluster import SimulatedCluster

__all__ = ["lan"]

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]


@pytest.fixture
def cluster(lan: OperatedCluster) -> SimulatedCluster:
    assert isinstance(lan, SimulatedCluster)
    return lan


async def test_cut_between_the_followers_is_named_and_keeps_the_leader_up(
    cluster: SimulatedCluster,
) -> None:
    await cluster.client.transfer_leadership("node2")
    cluster.network.cut("node1", "node3")
    problem = await cluster.problem(ProblemKind.LINK_DOWN, "node/node1")
    assert "node1 has no other link to node3" in problem.detail
    risk = await cluster.problem(ProblemKind.QUORUM_AT_RISK, "cluster")
    assert risk.summary == "the cluster loses its quorum if node2 fails"
    cause = "the link between node1 and node3 is down"
    await cluster.until(lambda: not cluster.vm("web").is_armed)
    assert cause in (await cluster.client.ha_status()).vms[0].message
    assert cause in await cluster.run("node lock acquire me --node node2", code=None)
    await cluster.run("node lock acquire me --node node3")

    cluster.network.repair("node1", "node3")
    await cluster.until_cleared(problem)
    await cluster.until(lambda: cluster.vm("web").is_armed)


async def test_voter_that_reaches_both_ends_of_a_cut_link_leads(cluster: SimulatedCluster) -> None:
    await cluster.client.transfer_leadership("node3")
    cluster.network.cut("node2", "node3")
    await cluster.problem(ProblemKind.LINK_DOWN, "node/node2")
    await cluster.until(
        lambda: cluster["node1"].context.cluster_ports.membership.status().is_leader
    )
    await cluster.until(lambda: not unreachable_since(cluster.state, "node2"))
    await cluster.until(lambda: cluster.vm("web").is_armed)
    kinds = {problem.kind for problem in (await cluster.client.problems()).problems}
    assert not kinds & {ProblemKind.NODE_UNREACHABLE, ProblemKind.HA_VM_DOWN}
    assert cluster.vm("web").node == "node2" and not cluster.vm("web").failover_ages_ms


async def test_replica_behind_a_cut_link_moves_to_the_third_host(cluster: SimulatedCluster) -> None:
    await cluster.add_vm("db", "--ha restart --copies 1", node="node2")
    await cluster.until(lambda: cluster.vm("db").is_armed)
    first = cluster.vm("db").kept_standbys[0].node
    (third,) = {"node1", "node3"} - {first}
    await cluster.client.transfer_leadership(third)
    cluster.network.cut("node2", first)

    def replica_nodes() -> list[str]:
        nodes = [replica.node for replica in cluster.vm("db").kept_standbys if replica.is_whole]
        assert nodes, "the old replica stays until the new one is complete"
        return nodes

    await cluster.until(lambda: replica_nodes() == [third])
