"""The replicas and backups of a VM follow its root disk through a rebuild and a return."""

from __future__ import annotations

import pytest

from tests.support.clusters.operated import OperatedCluster

pytestmark = pytest.mark.slow


async def test_copies_have_the_current_root_disk_and_volume(cluster: OperatedCluster) -> None:
    await cluster.add_hosts("node2")
    former_root, volume = await cluster.add_vm("web", node="node2")
    await cluster.replicate("web")
    await cluster.run("vm backup create web")
    # With the same content, the image does not reveal that the earlier copies are no base.
    await cluster.client.upload_image(cluster.root / "tiny.img", "tiny", "2")
    await cluster.run("vm rebuild web --image tiny:2 --yes")
    await cluster.run("vm backup create web")
    await cluster.assert_backup_has("web", ["", volume])

    await cluster.until(lambda: cluster.vm("web").has_copy)
    _, volume = cluster.write("web", "after the rebuild")
    (key,) = cluster.state.old_disks
    await cluster.run(f"vm recover web --old-disk {key}")
    await cluster.until(lambda: cluster.vm("web").has_copy)
    await cluster.lose("node2")
    await cluster.run("vm recover web --host-is-off")
    await cluster.assert_runs_with("web", [former_root, volume])
