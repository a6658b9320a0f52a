"""Sequences in which two features meet, reduced from failures of the cluster simulation."""

from __future__ import annotations

import asyncio

import pytest

from tests.support.clusters.operated import OperatedCluster


async def test_a_shared_disk_is_copied_to_the_data_directory_of_a_later_node(
    cluster: OperatedCluster,
) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_shared_pool()
    await cluster.run("vm create web --node node1 --image tiny --disk 2MiB --pool shared")
    data = cluster.write("web", "first")
    await cluster.run("vm migrate web --to node2")
    await cluster.run("vm clone web copy --pool default")
    await cluster.run("vm start copy")
    await cluster.run("vm snapshot create web first")
    await cluster.run("vm update web --pool default")
    await cluster.run("vm snapshot revert web first")
    await cluster.run("vm restart web --force")
    await cluster.assert_runs_with("web", data)


async def test_a_resize_does_not_recreate_a_lost_disk(cluster: OperatedCluster) -> None:
    await cluster.add_vm("web")
    await cluster.run("vm stop web --force")
    (disk := cluster.files("web")[0]).unlink()
    await cluster.run("vm start web", code=None)
    await cluster.run("vm update web --disk 3MiB", code=None)
    assert cluster.vm("web").spec.disk_mib == 3
    assert not disk.exists()


async def test_a_drain_cancels_a_drill_whose_guest_is_running(
    cluster: OperatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_vm("web")
    await cluster.run("vm backup create web")
    monkeypatch.setattr("blixard.services.backup.drill.wait_vm", lambda *_: asyncio.Future())
    await cluster.client.drill_vm_backup("web", node="node1")
    await cluster.until(lambda: any(vm.drill and vm.settled for vm in cluster.state.vms.values()))
    await cluster.run("node drain node1")
    assert (len(cluster.state.vms), len(cluster.state.drills)) == (1, 0)
