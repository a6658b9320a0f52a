"""A cluster without logs and without a state backup, rebuilt with the manual's commands."""

from __future__ import annotations

import json
import shutil
import socket

import pytest

from blixard.client.aio import AsyncClient
from blixard.daemon.cluster.rebuild import examine_host, prepare_rebuild
from blixard.daemon.cluster.recovery_prompts import print_rebuild_plan
from blixard.daemon.cluster.timekeeping import unix_ms
from blixard.daemon.joining.rejoin import rejoin
from blixard.hypervisor.fake.store import FakeStore
from blixard.model.errors import BlixardError
from blixard.state.catch_up_status import awaited_nodes
from blixard.state.cluster import ClusterState
from tests.support.clusters.operated import OperatedCluster
from tests.support.runbook import command_blocks, run_blocks

REBUILD, REJOIN = command_blocks("#rebuild-without-ansible")


async def lose_logs(cluster: OperatedCluster) -> None:
    for host in reversed(cluster.hosts.values()):
        await host.stop()
        shutil.rmtree(host.data_dir / "raft")


def lasting_records(state: ClusterState) -> object:
    return (
        state.cluster_id,
        {uuid: (vm.node, vm.spec, vm.snapshots, vm.state) for uuid, vm in state.vms.items()},
        {name: (each.uuid, each.node, each.location) for name, each in state.volumes.items()},
        set(state.deleted_vms),
        {name: (pool.id, pool.spec) for name, pool in state.pools.items()},
        {key: image.sha256 for key, image in state.images.items()},
    )


def guests(cluster: OperatedCluster) -> object:
    return {
        (host.name, uuid): (record.state, record.boots)
        for host in cluster.hosts.values()
        for uuid, record in FakeStore(host.data_dir / "fake").load().items()
    }


async def test_all_hosts_give_back_their_vms(
    cluster: OperatedCluster, capsys: pytest.CaptureFixture[str]
) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_shared_pool()
    await cluster.client.set_policy(
        "keep", 'forbid(principal, action == Action::"VmService/ExecInVm", resource);'
    )
    await cluster.run("token create --name before --role viewer")
    data = {
        "web": await cluster.add_vm("web"),
        "app": await cluster.add_vm("app", "--pool shared", node="node2"),
        "db": await cluster.add_vm("db", node="node2"),
    }
    await cluster.add_vm("gone")
    await cluster.run("cluster retention --keep 1d")
    await cluster.run("vm delete gone --force")
    await cluster.run("vm snapshot create web before")
    await cluster.replicate("db")
    before, running = cluster.state, guests(cluster)
    await lose_logs(cluster)
    unknown = cluster["node1"].data_dir / "volumes/00000000-0000-4000-8000-000000000000.qcow2"
    unknown.write_bytes(b"undescribed")

    assert print_rebuild_plan(cluster["node1"].load_settings()) == 0
    plan = json.loads(capsys.readouterr().out)
    volumes = ["volume gone-data", "volume web-data"]
    assert plan["recovered"] == ["VM web", "deleted VM gone", "replica of VM db", *volumes]
    assert plan["unknown"] == [str(unknown)]
    assert plan["members"] == {"node1": "voter", "node2": "learner"}
    await run_blocks(cluster, REBUILD)
    assert "API tokens" in capsys.readouterr().err
    assert (cluster.state.policies, len(cluster.state.tokens)) == (before.policies, 0)
    assert before.members["node2"].id in cluster.state.removed_members
    assert "node2" in awaited_nodes(cluster.state)
    await run_blocks(cluster, REJOIN)
    await cluster.until(lambda: not awaited_nodes(cluster.state))
    await cluster.until(lambda: not any(vm.unexamined for vm in cluster.state.vms.values()))
    await cluster.run("cluster recovery resume")

    assert lasting_records(cluster.state) == lasting_records(before)
    assert guests(cluster) == running
    assert cluster.vm("db").has_copy and unknown.exists()
    cluster.write("web", "later")
    await cluster.run("vm snapshot revert web before")
    await cluster.run("vm migrate app --to node1")
    for name, written in data.items():
        await cluster.assert_runs_with(name, written)


async def test_a_pool_and_a_replica_give_back_the_vms_of_a_lost_host(
    cluster: OperatedCluster,
) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_shared_pool()
    app = await cluster.add_vm("app", "--pool shared", node="node2")
    db = await cluster.add_vm("db", node="node2")
    await cluster.replicate("db")
    uuids = set(cluster.state.vms)
    await cluster["node2"].power_off()
    await lose_logs(cluster)
    await run_blocks(cluster, REBUILD)
    await cluster.run("cluster recovery restore-vms --hosts-are-off")
    assert set(cluster.state.vms_by_node["node1"]) == uuids
    await cluster.assert_runs_with("app", app)
    await cluster.assert_runs_with("db", db)


async def test_refusals(cluster: OperatedCluster) -> None:
    def refuse_rebuild(name: str, reason: str) -> None:
        settings = cluster[name].load_settings()
        with pytest.raises(BlixardError, match=reason):
            prepare_rebuild(settings, examine_host(settings), unix_ms())

    await cluster.add_hosts("node2")
    host, (token, _) = cluster["node1"], await cluster.client.create_enrolment()
    refuse_rebuild("node1", "has a Raft log")
    with pytest.raises(BlixardError, match="has a log"):
        await rejoin(cluster["node2"].load_settings(), [host.daemon.addresses["https"]], token)
    await lose_logs(cluster)
    refuse_rebuild("node2", "lacks the cluster's keys")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(host.load_settings().transport.http.unix_socket)
        listener.listen()
        refuse_rebuild("node1", "the daemon is running")
    shutil.rmtree(host.data_dir / "descriptions")
    refuse_rebuild("node1", "no description")

    await host.reinstall()
    async with AsyncClient(host.endpoint) as stranger:
        token, _ = await stranger.create_enrolment()
    with pytest.raises(BlixardError, match="not from this host's former cluster"):
        await rejoin(cluster["node2"].load_settings(), [host.daemon.addresses["https"]], token)
