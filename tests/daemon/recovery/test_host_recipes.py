"""The manual's commands for rebooting a host and for finding what fills its disk."""

from __future__ import annotations

import pytest

from blixard.model.replicated.members import MemberRole
from tests.support.clusters.operated import OperatedCluster
from tests.support.runbook import command_blocks, run_blocks

pytestmark = pytest.mark.slow


async def test_host_is_drained_under_the_maintenance_lock(cluster: OperatedCluster) -> None:
    before, after = command_blocks("../guides/drain.md#reboot-a-host")
    await cluster.add_hosts("node2", "node3", role=MemberRole.VOTER)
    data = await cluster.add_vm("web", node="node2")
    await run_blocks(cluster, before)
    lock = await cluster.problem("maintenance_lock", "cluster")
    assert cluster.vm("web").node != "node2"
    await run_blocks(cluster, after)
    await cluster.until_cleared(lock)
    assert cluster.vm("web").node == "node2"
    await cluster.assert_runs_with("web", data)


async def test_lists_for_a_full_disk_show_a_deleted_vm(cluster: OperatedCluster) -> None:
    (block,) = command_blocks("full-disk.md#free-space")
    await cluster.add_vm("web")
    await cluster.run("cluster retention --keep 7d")
    await cluster.run("vm delete web --force --yes")
    lists = [await cluster.run(line.removeprefix("blixard ")) for line in block.splitlines()]
    assert "web" in "\n".join(lists).split()
