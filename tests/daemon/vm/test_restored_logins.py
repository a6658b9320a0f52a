"""Older disks do not bring a withdrawn SSH key back, among complete daemons."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.cloud_init.logins import supplied_key
from tests.support.clusters.operated import OperatedCluster
from tests.support.ssh.public_keys import public_key

ANNA, BEN, CLEO = map(public_key, (1, 2, 3))


@pytest.fixture
async def changed(cluster: OperatedCluster, tmp_path: Path) -> OperatedCluster:
    """A cluster with the stopped VM k1, whose key was replaced after its backup."""
    for name, key in (("anna", ANNA), ("ben", BEN), ("cleo", CLEO)):
        (tmp_path / name).write_text(key)
    await cluster.run(
        f"vm create k1 --image tiny --disk 2MiB --memory 64MiB --ssh-key {tmp_path}/anna"
    )
    await cluster.run("vm backup create k1")
    await cluster.run(f"vm update k1 --ssh-key {tmp_path}/ben")
    await cluster.run("vm stop k1")
    return cluster


def withdraws(cluster: OperatedCluster, key: str) -> bool:
    logins = cluster.vm("k1").logins
    return bool(
        logins and "ssh_keys" in logins.pending and supplied_key("", key) in logins.other_keys
    )


async def test_a_restore_in_place_keeps_the_current_keys(changed: OperatedCluster) -> None:
    current = changed.vm("k1").user_data_fingerprint
    await changed.run("vm backup restore k1 --replace")
    assert changed.vm("k1").user_data_fingerprint == current
    assert withdraws(changed, ANNA)

    await changed.run("vm start k1")
    await changed.until(lambda: not changed.vm("k1").pending_logins)


async def test_a_return_to_the_old_disk_keeps_the_current_keys(
    changed: OperatedCluster, tmp_path: Path
) -> None:
    await changed.run("vm backup restore k1 --replace --start")
    await changed.run(f"vm update k1 --ssh-key {tmp_path}/cleo")
    await changed.run("vm stop k1")
    (old_disk,) = await changed.client.old_disks("k1")
    await changed.run(f"vm recover k1 --old-disk {old_disk.id}")
    assert withdraws(changed, BEN)
