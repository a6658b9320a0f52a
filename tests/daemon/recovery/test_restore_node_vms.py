"""``restore-vms --node`` and ``--lost-node`` never cost a copy that is newer than their choice."""

from __future__ import annotations

from tests.support.clusters.operated import OperatedCluster

RESTORE_VMS = "cluster recovery restore-vms --timeout 5s"


async def test_a_node_counts_as_lost_only_if_it_is_named_and_unreachable(
    cluster: OperatedCluster,
) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_shared_pool()
    data = await cluster.add_vm("app", "--pool shared", node="node2")
    await cluster.add_vm("web", node="node2")
    await cluster.run("volume move web-data --pool shared")
    await cluster.run("vm backup create web")
    assert "is reachable" in await cluster.run(f"{RESTORE_VMS} --lost-node node2", code=1)
    assert "no VM needs" in await cluster.run(f"{RESTORE_VMS} --node node1 --dry-run")
    assert "no node node9" in await cluster.run(f"{RESTORE_VMS} --node node9", code=None)
    await cluster.lose("node2")
    assert "is unreachable" in await cluster.run(f"{RESTORE_VMS} --node node2", code=1)
    assert "app: fails over" in await cluster.run(f"{RESTORE_VMS} --lost-node node2 --dry-run")
    assert cluster.vm("app").node == "node2"

    output = await cluster.run("cluster recovery restore-vms --lost-node node2", code=1)
    assert "volume web-data has survived" in output and cluster.vm("web").node == "node2"
    await cluster.assert_runs_with("app", data)


async def test_an_unreachable_replica_outranks_an_older_backup(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_vm("db")
    await cluster.run("vm backup create db")
    cluster.write("db", "replicated")
    await cluster.replicate("db")
    await cluster.lose("node2")
    await cluster.run("vm stop db --force")
    for path in cluster.files("db"):
        path.unlink()
    output = await cluster.run("cluster recovery restore-vms --node node1", code=1)
    assert "the replica on node node2" in output and cluster.vm("db").has_copy
