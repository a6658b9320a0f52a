"""The storage pools of restored and imported VMs, on an in-process node."""

from __future__ import annotations

from pathlib import Path

import pytest

from blixard.hypervisor.disks.staging import Staging
from blixard.model import requests as r
from blixard.model.errors import Code
from blixard.model.ha import HaMode
from blixard.model.standby import Protect
from blixard.model.vm import DesiredState, VmSpec, WaitCondition
from blixard.scheduler.backup.pools import choose_pools
from blixard.services.staging.restore_staging import remove_leftovers
from blixard.state.pools.disks import disks_of
from tests.services.importing.test_archive import exported, imported
from tests.services.network.test_networks import refused
from tests.services.pools.test_pools import VOLUME, files, put, quick_pools, wait_in_pool
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm import backups

__all__ = ["quick_pools"]


async def back_up_in_pool(node: InProcessNode, tenant: str = "") -> None:
    await put(node, tenant=tenant)
    await backups.init(node)
    await node.upload(b"shared image" * 100, name="common", tenant="shared")
    await node.apply(image="common", pool="fast", disks=VOLUME)
    await node.wait("web1", WaitCondition.DEFINED)
    await backups.back_up(node)


async def lose_pool(node: InProcessNode) -> None:
    (node.root / "fast").rename(node.root / "lost")
    await node.until(lambda: bool(node.state.pools["fast"].reports["n1"].problem))


@pytest.mark.parametrize("new_name", ["", "copy"])
async def test_a_restore_avoids_a_pool_that_is_down(node: InProcessNode, new_name: str) -> None:
    await back_up_in_pool(node)
    await lose_pool(node)
    last = await backups.restore(node, new_name=new_name, replace=not new_name)
    assert any("pool fast is not available on node n1" in text for text in last.warnings)
    assert all(path.exists() for path in files(node, new_name or "web1"))


async def test_a_restore_avoids_the_pool_of_another_tenant(node: InProcessNode) -> None:
    await back_up_in_pool(node, tenant="default")
    backup = (await backups.list_backups(node, "web1")).best_backup
    last = await backups.restore(node, backup=backup, new_name="copy", tenant="acme")
    assert any("there is no pool fast" in text for text in last.warnings)
    await wait_in_pool(node, "", "copy")


async def test_an_import_avoids_a_pool_that_is_down(node: InProcessNode) -> None:
    await put(node)
    await node.apply(image="tiny", pool="fast")
    await node.wait("web1", WaitCondition.DEFINED)
    archive = await exported(node)
    assert (await imported(node, archive, "copy", dry_run=True)).vm.spec.pool == "fast"
    await lose_pool(node)
    (warning,) = (await imported(node, archive, "copy")).warnings
    assert "data directory" in warning
    await wait_in_pool(node, "", "copy")


@pytest.mark.parametrize("pools", [("slow", ""), ("", "slow")])
async def test_a_restore_in_place_keeps_the_current_pools(
    node: InProcessNode, pools: tuple[str, str]
) -> None:
    def has_arrived() -> bool:
        locations = [disk.location for disk in disks_of(node.state, node.vm("web1"))]
        return [(place.pool, place.obsolete) for place in locations] == [(p, None) for p in pools]

    await back_up_in_pool(node)
    await put(node, "slow")
    await node.apply(pool=pools[0] or "default")
    request = r.ApplyVolumeRequest(name="data", pool=pools[1] or "default")
    await node.call("VolumeService/ApplyVolume", request)
    await node.until(has_arrived)
    assert (await backups.restore(node, replace=True)).warnings == ()
    assert tuple(disk.requested_pool for disk in disks_of(node.state, node.vm("web1"))) == pools
    await node.until(has_arrived)


async def test_replication_and_high_availability_follow_the_pools(node: InProcessNode) -> None:
    await put(node, "nas", shared=True, nodes=("n1",))
    await node.apply(image="tiny", pool="nas")
    on_nas = VmSpec(pool="nas", ha=HaMode.RESTART)
    for nodes, expected in ((["n2", "n1"], on_nas), (["n2"], VmSpec(ha=HaMode.NONE))):
        assert choose_pools(node.state, on_nas, tenant="default", nodes=nodes).spec == expected
    replicated = VmSpec(protect=Protect(copies=1), ha=HaMode.RESTART)
    choice = choose_pools(
        node.state, replicated, tenant="default", nodes=["n1"], replaced_vm=node.vm("web1")
    )
    assert (choice.spec, len(choice.warnings)) == (on_nas, 1)


@pytest.mark.parametrize("new_name", ["", "copy"])
@pytest.mark.parametrize("pool", ["fast", "nas", "default"])
async def test_a_restore_writes_directly_into_the_chosen_pool(
    node: InProcessNode, pool: str, new_name: str
) -> None:
    await back_up_in_pool(node)
    await put(node, "nas", shared=True)
    await backups.restore(node, new_name=new_name, replace=not new_name, pool=pool)
    await wait_in_pool(node, pool.removeprefix("default"), new_name or "web1")
    assert not node.calls["move_disk"]
    kept = {Path(path) for old_disk in node.state.old_disks.values() for path in old_disk.paths}
    assert len(kept) == (0 if new_name else 2)
    assert set(node.root.rglob("*.qcow2")) - kept == {
        *files(node),
        *files(node, new_name or "web1"),
    }


async def test_a_clone_and_a_single_disk_go_directly_into_a_pool(node: InProcessNode) -> None:
    await back_up_in_pool(node)
    await put(node, "slow")
    await node.until(lambda: node.state.volumes["data"].settled)
    await node.apply("copy", clone_of="web1", pool="slow")
    await wait_in_pool(node, "slow", "copy")
    request = r.RestoreVmDiskRequest(name="web1", disk="data", volume="rescue", pool="slow")
    assert [item async for item in node.stream("VmService/RestoreVmDisk", request)]
    assert len(list((node.root / "slow").rglob("*.qcow2"))) == 3
    assert not node.calls["move_disk"]


async def test_a_chosen_pool_must_be_usable(node: InProcessNode) -> None:
    await back_up_in_pool(node)
    await put(node, "theirs", tenant="other")
    await lose_pool(node)
    for pool in ("fast", "theirs", "typo"):
        await refused(
            backups.restore(node, new_name="copy", pool=pool), Code.FAILED_PRECONDITION, "pool"
        )


async def test_a_restore_does_not_overwrite_an_unknown_disk(node: InProcessNode) -> None:
    await back_up_in_pool(node)
    unknown = files(node)[0]
    await node.apply(state=DesiredState.ABSENT, force=True)
    await node.wait("web1", WaitCondition.ABSENT)
    unknown.parent.mkdir()
    unknown.touch()
    await refused(backups.restore(node, keep_identity=True), Code.FAILED_PRECONDITION, "pool")


async def test_an_interrupted_restore_is_removed_once_its_pool_is_back(node: InProcessNode) -> None:
    await put(node)
    node_ctx = node.runtime.node_ctx
    staging, pool = Staging(node_ctx.files.vms, "lost"), node_ctx.disk_paths.layout("fast")
    staging.create()
    for path in (staging.add_root_disk(pool), staging.add_volume("volume", pool)):
        path.touch()
    await lose_pool(node)
    await remove_leftovers(node_ctx)
    (node.root / "lost").rename(node.root / "fast")
    await node.until(lambda: not node.state.pools["fast"].reports["n1"].problem)
    await remove_leftovers(node_ctx)
    assert [*pool.vms.iterdir(), *pool.volumes.iterdir(), *node_ctx.files.vms.iterdir()] == []
