"""Hosts that keep failing, and daemons that restart, between three complete daemons."""

from __future__ import annotations

import asyncio

import pytest

from blixard.model.operation import MigrationWay, OperationState
from blixard.model.problem import ProblemKind
from tests.support.simulation.cluster import SimulatedCluster
from tests.support.simulation.ha_site import hosts_running, open_with_guests, seconds_until_running

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]


async def test_flapping_host_is_emptied_and_avoided(new_cluster: SimulatedCluster) -> None:
    cluster = new_cluster
    guests = await open_with_guests(cluster, "node3")
    for _ in range(2):
        assert hosts_running(cluster, guests["pooled"]) == ["node3"]
        for change, seconds in ((cluster.network.cut, 35), (cluster.network.repair, 40)):
            change("node3", "node1")
            change("node3", "node2")
            await asyncio.sleep(seconds)
    assert all(hosts_running(cluster, uuid) in (["node1"], ["node2"]) for uuid in guests.values())
    ends = [(operation.way, operation.state) for operation in cluster.state.operations.values()]
    assert ends == [(MigrationWay.LIVE, OperationState.COMPLETED)] * 2
    crash = cluster.vm("pooled").crash
    assert crash and (crash.streak, crash.restarts) == (0, 0)

    problem = await cluster.problem("node_unstable", "node/node3")
    assert problem.detail.count("lost contact") == 2
    assert "unstable" in await cluster.run("vm migrate pooled --to node3", code=None)
    await cluster.run_advice(problem)
    await cluster.until_cleared(problem)
    await cluster.run("vm migrate pooled --to node3")


async def test_crashes_count_and_planned_reboots_do_not(new_cluster: SimulatedCluster) -> None:
    cluster, guests = new_cluster, await open_with_guests(new_cluster, "node3")
    for host in (cluster["node2"], cluster["node3"]):
        await host.shut_down()
        await host.start()
    await cluster["node2"].power_off()
    await asyncio.sleep(40)
    await cluster.bring_back("node2")
    assert not any(lease.failures for lease in cluster.state.leases.values())
    for _ in range(2):
        await seconds_until_running(cluster, guests.values())
        cluster["node3"].cut_power()
        await cluster["node3"].start()
    problem = await cluster.problem(ProblemKind.NODE_UNSTABLE, "node/node3")
    assert problem.detail.count("crashed") == 2
    await cluster.until(lambda: not cluster.state.vms_on("node3"))


async def test_cold_start_waits_for_the_missing_host(new_cluster: SimulatedCluster) -> None:
    cluster, guests = new_cluster, await open_with_guests(new_cluster, "node3")
    for host in cluster.hosts.values():
        host.cut_power()
    await asyncio.gather(cluster["node1"].start(), cluster["node2"].start())
    await asyncio.sleep(80)
    assert cluster.state.leases["node3"].outage
    assert not any(hosts_running(cluster, uuid) for uuid in guests.values())


async def failover_near_restart(cluster: SimulatedCluster, death_seconds: int) -> float:
    """Return the time until the guests of a dead host run, from its death or the daemon's start.

    The daemon of the replica's node restarts, and takes over the leadership as soon as it can.

    :param death_seconds: when the guests' host loses power, counted from the daemon's stop.
    """
    guests = await open_with_guests(cluster, "node3")
    restarting = cluster[cluster.vm("replicated").kept_standbys[0].node]
    await cluster.client.transfer_leadership("node3")
    await asyncio.sleep(15)

    async def die() -> None:
        await asyncio.sleep(10 + death_seconds)
        assert all(cluster["node3"].context.state.vms[uuid].is_armed for uuid in guests.values())
        cluster["node3"].cut_power()

    async def lead() -> None:
        await start
        while not restarting.context.cluster_ports.membership.status().is_leader:
            await cluster.try_run(f"cluster transfer {restarting.name}")
            await asyncio.sleep(1)

    async with asyncio.TaskGroup() as tasks:
        death = tasks.create_task(die())
        await asyncio.sleep(10)
        await restarting.stop()
        await asyncio.sleep(3)
        start = tasks.create_task(restarting.start())
        await death
        tasks.create_task(lead())
        return await seconds_until_running(cluster, guests.values())


@pytest.mark.parametrize("death_seconds", [-5, 2, 12])
async def test_restart_of_a_daemon_delays_no_failover(
    new_cluster: SimulatedCluster, death_seconds: int
) -> None:
    assert await failover_near_restart(new_cluster, death_seconds) <= 75


@pytest.mark.long
@pytest.mark.parametrize("death_seconds", range(-10, 61))
async def test_host_dies_at_each_second_around_a_restart(
    new_cluster: SimulatedCluster, death_seconds: int
) -> None:
    seconds = await failover_near_restart(new_cluster, death_seconds)
    print(f"the guests ran after {seconds} s")
    assert seconds <= 75
