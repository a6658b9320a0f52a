"""The file that a restore of etcd leaves on each node resets the state once for each restore."""

from __future__ import annotations

from blixard.daemon.data_directory import REQUEST_FILE
from tests.support.clusters.operated import OperatedCluster


async def test_only_the_first_node_resets_the_state(cluster: OperatedCluster) -> None:
    async def start_after_restore(name: str) -> None:
        (cluster[name].data_dir / REQUEST_FILE).touch()
        await cluster[name].restart()

    def valid_tokens() -> list[str]:
        return [token.name for token in cluster.state.tokens.values() if not token.revoked]

    await cluster.add_shared_pool()
    data = await cluster.add_vm("web", "--pool shared")
    await cluster.add_hosts("node2")
    await cluster.run("token create --name before --role viewer")
    await start_after_restore("node1")
    assert cluster.state.restore_pause and not valid_tokens()
    await cluster.run("token create --name after --role viewer")
    await start_after_restore("node2")
    assert valid_tokens() == ["after"]
    await cluster.until(lambda: not cluster.vm("web").unexamined)
    await cluster.assert_runs_with("web", data)

    await start_after_restore("node1")
    assert not valid_tokens()
    await cluster.until(lambda: cluster["node2"].context.state.restore_unacknowledged_by)
    await cluster["node2"].restart()  # This node has no request file.
    await cluster.until(lambda: not cluster.state.restore_unacknowledged_by)
