"""A dry run forecasts a VM's failover in the state that the plan would create."""

from __future__ import annotations

from blixard.model.replicated.members import MemberRole
from tests.support.clusters.operated import OperatedCluster


async def test_a_restore_that_adds_a_volume_is_planned(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2", "node3", role=MemberRole.VOTER)
    await cluster.add_shared_pool()
    await cluster.add_vm("db", "--pool shared --ha restart")
    await cluster.run("vm backup create db")
    await cluster.run("vm stop db")
    await cluster.run("vm update db --remove-volume db-data")
    assert "would be restored" in await cluster.run("vm backup restore db --replace --dry-run")
