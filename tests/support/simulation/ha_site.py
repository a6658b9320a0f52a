"""Three simulated voters with highly available VMs, for scenarios in which hosts fail."""

from __future__ import annotations

import asyncio
from collections.abc import Collection

from blixard.model.replicated.members import MemberRole
from tests.support.simulation.cluster import SimulatedCluster

GUESTS = {"pooled": "--pool shared", "replicated": "--copies 1"}


async def open_with_guests(cluster: SimulatedCluster, node: str) -> dict[str, str]:
    """Start the cluster with the armed `GUESTS` on `node`, and return their UUIDs by name."""
    await cluster.open()
    await cluster.add_hosts("node2", "node3", role=MemberRole.VOTER)
    await cluster.until(lambda: sum(lease.guard for lease in cluster.state.leases.values()) == 3)
    await cluster.add_shared_pool()
    for name, options in GUESTS.items():
        await cluster.add_vm(name, f"{options} --ha restart", node=node)
    await cluster.until(lambda: all(vm.is_armed for vm in cluster.state.vms.values()))
    return {name: cluster.vm(name).uuid for name in GUESTS}


def hosts_running(cluster: SimulatedCluster, uuid: str) -> list[str]:
    """Return the host on which a guest executes, if any."""
    hosts = [host.name for host in cluster.hosts.values() if host.domains.is_executing(uuid)]
    assert len(hosts) <= 1, hosts
    return hosts


async def seconds_until_running(cluster: SimulatedCluster, uuids: Collection[str]) -> float:
    """Return the virtual time until all guests execute, or infinity after five minutes."""
    for half_seconds in range(600):
        if all(hosts_running(cluster, uuid) for uuid in uuids):
            return half_seconds / 2
        await asyncio.sleep(0.5)
    return float("inf")
