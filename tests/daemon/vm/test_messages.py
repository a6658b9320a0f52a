"""What the CLI reports about VMs, among complete daemons."""

from __future__ import annotations

import re

from tests.support.clusters.operated import OperatedCluster

SMALL = "--image tiny --disk 2MiB --memory 64MiB --no-start"


async def test_vm_show_names_the_isolation(cluster: OperatedCluster) -> None:
    for isolation in ("none", "standard"):
        await cluster.run(f"vm create {isolation} {SMALL} --isolation {isolation}")
        assert re.search(rf"isolation +{isolation}\n", await cluster.run(f"vm show {isolation}"))


async def test_a_purge_does_not_name_the_old_disks_that_it_deletes(
    cluster: OperatedCluster,
) -> None:
    await cluster.run("cluster retention --keep 1d")
    await cluster.run(f"vm create db {SMALL}")
    await cluster.run("vm backup create db")
    await cluster.run("vm backup restore db --replace")
    await cluster.run("vm delete db")
    assert await cluster.client.old_disks("db")
    assert "old disks remain" not in await cluster.run("vm purge db")


async def test_a_restore_does_not_warn_about_the_name_that_a_volume_already_has(
    cluster: OperatedCluster,
) -> None:
    await cluster.run(f"vm create db {SMALL}")
    await cluster.run("volume create data --size 1MiB")
    await cluster.run("vm update db --add-volume data")
    await cluster.run("vm backup create db")
    await cluster.run("vm update db --remove-volume data")
    assert "already exists" in await cluster.run("vm backup restore db --replace")
    disks = cluster.vm("db").spec.disks
    assert "already exists" not in await cluster.run("vm backup restore db --replace")
    assert cluster.vm("db").spec.disks == disks


async def test_unknown_names_are_errors(cluster: OperatedCluster) -> None:
    for line in ("space nosuch", "space --pool nosuch"):
        code, output = await cluster.try_run(line)
        assert code and "nosuch" in output
    await cluster.run("space --pool default")
    assert "blixard vm backup restore db" in await cluster.run("vm undelete db", code=None)
