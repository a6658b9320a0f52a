"""Deletion protection and undelete among complete daemons, through the CLI and the modules."""

from __future__ import annotations

from functools import partial

import pytest

from blixard.hypervisor.fake import content
from blixard.model.pool import PoolSpec
from blixard.model.vm import DiskSpec, Firmware
from tests.daemon.replication.test_failover_and_restore import REPLICATED, Pair, pair

__all__ = ["pair"]
pytestmark = pytest.mark.slow


async def test_every_path_respects_deletion_protection(pair: Pair) -> None:
    await pair.vm("db", "node2", disks=(DiskSpec("data", 4),), labels={"app": "shop"})
    await pair.run("vm backup create db")
    await pair.run("vm update db --deletion-protection")
    protect = partial(pair.task, "volume", name="data", deletion_protection=True)
    assert [(await protect(check=check))["changed"] for check in (True, False, False)] == [
        True,
        True,
        False,
    ]
    assert "has deletion protection" in await pair.run("vm delete db --yes", 1)
    for check in (True, False):
        for module, options in (
            ("vm", {"name": "db", "state": "absent", "force": True, "deletion_protection": False}),
            ("vms", {"vms": [], "selector": {"app": "shop"}, "purge": True, "delete_disks": True}),
            ("volume", {"name": "data", "state": "absent"}),
        ):
            result = await pair.task(module, check=check, fails=True, **options)
            assert result["error"]["reason"] == "deletion_protected"
    await pair.run("vm stop db")
    await pair.run("vm clone db copy")
    await pair.run("vm delete copy --yes")
    restore = "vm backup restore db --replace --yes"
    for remedy in (
        "vm update db --no-deletion-protection",
        "volume update data --no-deletion-protection",
    ):
        for command in (restore, "cluster remove node2 --data-lost --yes"):
            assert remedy in " ".join((await pair.run(command, 1)).split())
        await pair.run(remedy)
    await pair.run(restore)


async def test_replicated_vm_is_undeleted_and_purged(pair: Pair) -> None:
    async def changes(module: str, **options: str) -> None:
        results = [
            await pair.task(module, check=check, **options) for check in (True, False, False)
        ]
        assert [result["changed"] for result in results] == [True, True, False]
        assert results[0]["diff"] == results[1]["diff"]

    await changes("vm_retention", keep="7d")
    assert "7 days" in await pair.run("cluster retention")
    vm = await pair.vm("db", "node2", protect=REPLICATED)
    disk = pair.layout("node2").vm(vm.uuid).disk
    await pair.run("vm backup create db")
    content.write(disk, 0, b"after the backup")
    saved = content.DiskContent(disk).blocks()
    await pair.run("vm delete db --force --yes")
    (deleted,) = (await pair.task("deleted_vm_info"))["deleted_vms"]
    assert deleted["size_bytes"] > 0
    assert deleted["expires_at_ms"] - deleted["deleted_at_ms"] == 7 * 86_400_000
    assert vm.uuid in await pair.run("vm deleted")
    assert "deleted VMs" in await pair.run("cluster remove node2 --yes", 1)
    assert "undelete or purge" in await pair.run("vm backup restore db --keep-identity", 1)

    await changes("deleted_vm", name="db", state="undeleted")

    assert content.DiskContent(disk).blocks() == saved
    await pair.until(lambda state: state.vm("db").has_copy)
    await pair.run("vm delete db --yes")
    assert not (await pair.task("deleted_vm", name="db", state="purged", tenant="acme"))["changed"]
    await changes("deleted_vm", name="db", state="purged")
    assert not disk.parent.exists()
    await pair.task("deleted_vm", name="db", state="undeleted", fails=True)
    await pair.run("vm backup restore db --keep-identity")


async def test_deleted_vm_on_a_shared_pool_outlives_its_node(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.hypervisor.host.pools.supports_direct_io", lambda path: True)
    (path := pair.root / "pool").mkdir()
    await pair.client.set_pool(
        PoolSpec(name="nas", path=str(path), shared=True, plain_directory=True)
    )
    await pair.until(lambda state: len(state.pools["nas"].verified) == 2)
    await pair.run("cluster retention --keep 1d")
    vm = await pair.vm("db", "node2", pool="nas", firmware=Firmware.UEFI)
    await pair.vm("local", "node2")
    await pair.run("vm snapshot create db s1")
    pair.layout("node2").vm(vm.uuid).nvram.write_bytes(b"boot entries")
    await pair.run("vm delete db local --force --yes")
    assert "deleted VM db" in await pair.run("pool delete nas --yes", 1)
    await pair.stop_second()
    await pair.run("cluster remove node2 --data-lost --yes")
    assert [(vm.name, vm.node) for vm in await pair.client.deleted_vms()] == [("db", "node1")]

    await pair.run("vm undelete db")

    assert pair.layout("node1").vm(vm.uuid).nvram.read_bytes() == b"boot entries"
    await pair.run("vm snapshot revert db s1 --yes")
    await pair.run("vm delete db --force --yes")
    assert "db is purged" in await pair.run("vm purge db --yes")
    assert not list(path.rglob("root.qcow2"))
    await pair.run("pool delete nas --yes")
