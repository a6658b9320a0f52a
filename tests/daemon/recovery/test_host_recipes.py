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
    lines = (line.removeprefix("blixard ").partition("#")[0] for line in block.splitlines())
    lists = [await cluster.run(line) for line in lines]
    assert {"web", "tiny:1"} <= set("\n".join(lists).split())


async def test_the_only_replica_of_an_image_is_dropped_as_hinted(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    drop = "image drop tiny:1 --node node1"
    hint = (await cluster.run(drop, code=1)).partition("hint: blixard ")[2]
    await cluster.run(hint.partition(" copies ")[0].replace("NODE", "node2"))
    await cluster.run(drop)
    assert cluster.state.images["tiny:1"].holders == ("node2",)
