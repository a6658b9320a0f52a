"""Descriptions follow their data through its life, and tell a restored state what it lacks."""

from __future__ import annotations

import shutil
import stat

import pytest

from blixard.daemon.cluster.force_new_cluster import prepare_from_backup, prepare_from_log
from blixard.daemon.cluster.timekeeping import unix_ms
from blixard.daemon.data_directory import REQUEST_FILE
from blixard.model.replicated.descriptions import Description, decode
from blixard.state.descriptions.history import is_in_history
from tests.support.clusters.operated import OperatedCluster


def stored(cluster: OperatedCluster, name: str) -> dict[str, Description | None]:
    """Return the descriptions with a name, by host or pool."""
    return {
        path.relative_to(cluster.root).parts[0]: decode(path.read_bytes().splitlines()[-1])
        for path in cluster.root.glob(f"*/*/descriptions/{name}.json")
    }


async def test_shared_disks_from_creation_to_purge(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_shared_pool()
    (user_data := cluster.root / "user-data").write_text("#cloud-config\npassword: hunter2\n")
    await cluster.add_vm("web", f"--pool shared --user-data {user_data}")
    vm, volume = f"vm-{cluster.vm('web').uuid}", f"volume-{cluster.state.volumes['web-data'].uuid}"
    assert stored(cluster, vm).keys() == stored(cluster, volume).keys() == {"node1", "shared"}
    for path in cluster.root.glob("*/*/descriptions/*.json"):
        assert b"hunter2" not in path.read_bytes()
        assert stat.S_IMODE(path.stat().st_mode) == 0o600

    await cluster.run("vm snapshot create web before")
    await cluster.run("vm migrate web --to node2")
    await cluster.until(lambda: stored(cluster, vm).keys() == {"node2", "shared"})
    for description in stored(cluster, vm).values():
        assert (description.vm.node, description.volumes[0].name) == ("node2", "web-data")
        assert description.vm.snapshots == cluster.vm("web").snapshots
    own = stored(cluster, f"node-{cluster.state.cluster_id}")["node2"].shared
    assert (own.pools[0].id, own.images[0].name) == (cluster.state.pools["shared"].id, "tiny")

    await cluster.run("cluster retention --keep 1d")
    await cluster.run("vm delete web --force")
    await cluster.until(lambda: all(found.deleted for found in stored(cluster, vm).values()))
    assert len(stored(cluster, vm)) == 2
    await cluster.run("vm purge web")
    await cluster.run("volume delete web-data")
    await cluster.until(lambda: not stored(cluster, vm) and not stored(cluster, volume))


async def test_replicas_old_disks_and_existing_data(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    await cluster.add_vm("db", node="node2")
    await cluster.replicate("db")
    uuid, host = cluster.vm("db").uuid, cluster["node2"]
    assert stored(cluster, f"replica-{uuid}")["node1"].vm.node == "node2"

    await cluster.lose("node2")
    await cluster.run("vm recover db --from node2 --host-is-off")
    shutil.rmtree(host.data_dir / "descriptions")
    await cluster.bring_back("node2")
    (key,) = cluster.state.old_disks
    await cluster.until(
        lambda: any(found.old_disk.paths for found in stored(cluster, f"old-{key}").values())
    )


@pytest.mark.parametrize("method", ["restore", "recover", "etcd"])
async def test_a_recovery_knows_where_its_history_ends(
    cluster: OperatedCluster, method: str
) -> None:
    host, backup, log = cluster["node1"], cluster.root / "cluster.state", cluster.root / "raft"
    await cluster.add_vm("early")
    await cluster.run(f"cluster backup {backup}")
    await host.stop()
    shutil.copytree(host.data_dir / "raft", log)
    await host.start()
    await cluster.add_vm("late")
    names = [f"vm-{cluster.vm(name).uuid}" for name in ("early", "late")]
    await host.stop()
    versions = [stored(cluster, name)["node1"].version for name in names]
    shutil.rmtree(host.data_dir / "raft")
    log.rename(host.data_dir / "raft")

    if method == "restore":
        state = prepare_from_backup(host.load_settings(), backup, unix_ms()).state
    elif method == "recover":
        state = prepare_from_log(host.load_settings(), unix_ms()).state
    else:
        (host.data_dir / REQUEST_FILE).touch()
        await host.start()
        state = cluster.state
        assert is_in_history(state, host.context.backup_ports.log_position())
    assert [is_in_history(state, version) for version in versions] == [True, False]
