"""``blixard pool``, and the option --pool of VMs and volumes."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.hypervisor.ceph.connection import CephConnection
from tests.cli.conftest import Run
from tests.support.api_node import ApiNode
from tests.support.storage.pools import NFS3
from tests.support.waiting import until


async def test_a_pool_is_created_used_and_deleted(
    run: Run, cluster: ApiNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.reconcile.host.pool_loop.INTERVAL_SECONDS", 0.05)
    (path := tmp_path / "fast").mkdir()
    created = await run("pool", "create", "fast", "--path", f"{path}/")
    assert "not available on n1: nothing is mounted" in created.out
    assert " n1    -     -     nothing is mounted" in (await run("pool", "show", "fast")).out
    update = ("pool", "update", "fast", "--plain-directory", "--quota", "acme=1GiB")
    assert (await run(*update)).out == "fast is updated\n", "the old problem is not reported"
    assert (await run(*update)).out == "fast is unchanged\n"
    assert "no pool typo" in (await run("pool", "update", "typo", "--tenant", "acme")).err

    await cluster.node.upload(b"boot" * 1024, name="base")
    assert (await run("vm", "create", "db1", "--image", "base", "--pool", "fast")).code == 0
    assert "fast" in (await run("vm", "show", "db1")).out
    assert (await run("volume", "create", "data", "--size", "4MiB", "--pool", "fast")).code == 0
    volumes = (await run("volume", "list")).out.splitlines()
    assert [line.split()[-1] for line in volumes] == ["POOL", "fast"]
    listed = (await run("pool", "list")).out.splitlines()[1].split()
    assert (listed[:3], listed[-2:]) == (["fast", "local", str(path)], ["2", "-"])
    assert "acme 1 GiB" in (await run("pool", "show", "fast")).out
    assert "move or delete the disks first" in (await run("pool", "delete", "fast", "--yes")).err

    assert (await run("vm", "update", "db1", "--pool", "default")).code == 0
    assert (await run("volume", "move", "data", "--pool", "default")).code == 0
    node = cluster.node
    await node.until(
        lambda: not (node.vm("db1").location.pool or node.state.volumes["data"].location.pool)
    )
    assert (await run("pool", "delete", "fast", "--yes")).code == 0


async def test_an_unsafe_mount_is_shown_with_its_remedy(
    run: Run, cluster: ApiNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.hypervisor.host.pools.supports_direct_io", lambda path: True)
    monkeypatch.setattr("blixard.reconcile.pools.access.read_mount", lambda path: NFS3)
    monkeypatch.setattr("blixard.reconcile.host.pool_loop.INTERVAL_SECONDS", 0.05)
    created = await run(
        "pool", "create", "nas", "--path", str(tmp_path), "--shared", "--plain-directory"
    )
    assert "fencing is unsafe on n1: NFS 3" in created.out
    shown, options = (await run("pool", "show", "nas")).out, ",".join(NFS3.options)
    assert ["n1", "nfs", "unsafe", options] in map(str.split, shown.splitlines())
    assert "mount the export with vers=4.2" in shown
    assert (await run("pool", "list")).out.split()[-1] == "unsafe"

    sample = cluster.node.node.metrics.registry.get_sample_value
    labels = {"pool": "nas", "file_system": "nfs", "options": options, "fencing": "unsafe"}
    await until(lambda: sample("blixard_pool_mount_info", labels), "the metric has the verdict")
    assert sample("blixard_pool_mount_info", labels | {"fencing": "unverified"}) is None
    assert sample("blixard_pool_fencing_safe", {"pool": "nas"}) == 0


@pytest.mark.long
@pytest.mark.slow
async def test_an_rbd_pool_is_created_from_a_key_file_and_exported_without_its_key(
    run: Run, cluster: ApiNode, tmp_path: Path, rbd_pool: CephConnection
) -> None:
    (key_file := tmp_path / "ceph.key").write_text(f"\ufeff{rbd_pool.key}\r\n")
    (empty_file := tmp_path / "empty.key").touch()
    create = ("pool", "create", "ceph", "--driver", "rbd", "--ceph-monitor", *rbd_pool.monitors)
    create += ("--ceph-pool", rbd_pool.pool, "--ceph-user", rbd_pool.user)
    assert "--ceph-key-file reads the key" in (await run(*create)).err
    assert (await run(*create, "--ceph-key-file", str(key_file))).code == 0
    await cluster.node.until(lambda: bool(cluster.node.state.pools["ceph"].verified))
    listed = (await run("pool", "list")).out.splitlines()[1].split()
    assert (listed[:3], listed[-1]) == (["ceph", "rbd", rbd_pool.pool], "safe")
    assert rbd_pool.monitors[0] in (await run("pool", "show", "ceph")).out

    update = ("pool", "update", "ceph", "--ceph-key-file")
    assert (await run(*update, str(key_file))).out == "ceph is unchanged\n"
    assert "is empty" in (await run(*update, str(empty_file))).err
    playbook = (await run("export")).out
    assert "driver: rbd" in playbook
    assert "{{ pool_ceph_ceph_key | default(omit) }}" in playbook
    assert rbd_pool.key not in playbook
