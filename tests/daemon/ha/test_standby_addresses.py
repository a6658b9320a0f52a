"""Nodes with standby addresses keep their leases while a switch is off, in virtual time."""

from __future__ import annotations

import asyncio

import pytest

from blixard.model.replicated.members import MemberRole
from blixard.state.nodes.links import link_faults
from tests.support.clusters.operated import OperatedCluster
from tests.support.simulation.cluster import SimulatedCluster

# test_failed_switch.py covers real daemons.
pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]


async def test_guests_outlast_the_failure_of_each_switch(new_cluster: OperatedCluster) -> None:
    cluster = new_cluster
    assert isinstance(cluster, SimulatedCluster)
    cluster.has_standby_addresses = True
    cluster.hosts["node1"].add_standby_address()
    await cluster.open()
    await cluster.add_hosts("node2", "node3", role=MemberRole.VOTER)
    await cluster.add_hosts("agent", role=MemberRole.AGENT)
    await cluster.add_shared_pool()
    await cluster.until(lambda: sum(lease.guard for lease in cluster.state.leases.values()) == 4)
    for node in cluster.hosts:
        options = "--image tiny --memory 64MiB --pool shared --ha restart"
        await cluster.run(f"vm create on-{node} --node {node} {options}")
    await cluster.until(lambda: all(vm.is_armed for vm in cluster.state.vms.values()))
    await cluster.until(lambda: all(host.domains.active() for host in cluster.hosts.values()))
    assert "node2:7001, node2-standby:7001" in await cluster.run("cluster status")

    for switch in (0, 1):
        cluster.network.fail_switch(switch)
        for _ in range(70):
            await asyncio.sleep(1)
            assert all(host.domains.active() for host in cluster.hosts.values())
        status = await cluster.run("status", code=None)
        assert "link" in status
        assert ("-standby" in status) is (switch == 1), status
    assert all(vm.is_armed and vm.name == f"on-{vm.node}" for vm in cluster.state.vms.values())


async def test_nodes_leave_a_lossy_switch_and_name_it(new_cluster: OperatedCluster) -> None:
    cluster = new_cluster
    assert isinstance(cluster, SimulatedCluster)
    cluster.has_standby_addresses = True
    cluster.hosts["node1"].add_standby_address()
    await cluster.open()
    await cluster.add_hosts("node2", role=MemberRole.VOTER)

    def uses_standby() -> list[bool]:
        return [bool(p.addresses.standby_addresses_in_use()) for p in cluster.listening.values()]

    def reports() -> list[bool]:
        return [bool(link_faults(cluster.state, node)) for node in cluster.hosts]

    cluster.network.first_switch_loss = 50
    await cluster.until(lambda: all(uses_standby() + reports()))
    assert "loses packets at node1, node2" in await cluster.run("status", code=None)
    cluster.network.first_switch_loss = 0
    await cluster.until(lambda: not any(uses_standby() + reports()))
