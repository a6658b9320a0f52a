"""Storage pools on an in-process node: the API, tenants, quotas, backups and a hung mount."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from blixard.hypervisor.contract.pools import DiskMove
from blixard.model import requests as r
from blixard.model.cluster import Role
from blixard.model.errors import BlixardError, Code
from blixard.model.placement import RoomRecord
from blixard.model.pool import DiskLocation, PoolSpec
from blixard.model.replicated.commands import ReportRoom
from blixard.model.standby import Protect
from blixard.model.vm import DesiredState, DiskSpec, WaitCondition
from blixard.state import codec
from blixard.state.pools.disks import disks_of
from tests.services.network.test_networks import refused
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.storage.fuse_mount import fuse_mount, needs_fuse
from tests.support.vm import backups
from tests.support.waiting import until

SET = "PoolService/SetPool"
VOLUME = (DiskSpec(volume="data", size_mib=4),)


@pytest.fixture(autouse=True)
def quick_pools(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("blixard.reconcile.host.pool_loop.INTERVAL_SECONDS", 0.05)
    monkeypatch.setattr("blixard.reconcile.vm.disk_moves.WAIT_SECONDS", 0.05)
    monkeypatch.setattr("blixard.reconcile.volumes.loop.WAIT_SECONDS", 0.05)
    monkeypatch.setattr("blixard.hypervisor.host.pools.supports_direct_io", lambda path: True)


async def put(node: InProcessNode, name: str = "fast", **fields: Any) -> r.PoolReply:
    (path := node.root / name).mkdir(exist_ok=True)
    spec = PoolSpec(**{"name": name, "path": str(path), "plain_directory": True} | fields)
    reply: r.PoolReply = await node.call(SET, r.SetPoolRequest(spec=spec))
    return reply


def files(node: InProcessNode, name: str = "web1") -> list[Path]:
    return list(node.runtime.node_ctx.disk_paths.disks(node.vm(name)).values())


async def wait_in_pool(node: InProcessNode, pool: str, name: str = "web1") -> None:
    def has_arrived() -> bool:
        locations = (disk.location for disk in disks_of(node.state, node.vm(name)))
        return all((place.pool, place.obsolete) == (pool, None) for place in locations)

    await node.until(has_arrived)
    await node.wait(name, WaitCondition.DEFINED)


async def test_a_dry_run_checks_the_path_and_writes_nothing(node: InProcessNode) -> None:
    path = node.root / "fast"

    async def problem(*, plain: bool) -> str:
        spec = PoolSpec(name="fast", path=str(path), plain_directory=plain)
        reply = await node.call(SET, r.SetPoolRequest(spec=spec, dry_run=True))
        return str(reply.pool.nodes[0].problem)

    assert "is not a directory" in await problem(plain=True)
    path.mkdir()
    assert "nothing is mounted" in await problem(plain=False)
    assert await problem(plain=True) == ""
    await put(node, plain_directory=False)
    assert await problem(plain=True) == ""
    assert not list(path.iterdir())


async def test_a_pool_is_planned_created_and_deleted(node: InProcessNode) -> None:
    spec = PoolSpec(name="fast", path=str(node.root / "fast"), plain_directory=True)
    assert (await node.call(SET, r.SetPoolRequest(spec=spec, dry_run=True))).changed
    assert not node.state.pools
    created = await put(node)
    assert [(found.node, found.problem) for found in created.pool.nodes] == [("n1", "")]
    assert not (await put(node)).changed
    assert codec.decode(codec.encode(node.state)).pools == node.state.pools
    await refused(put(node, shared=True), Code.FAILED_PRECONDITION, "spec.shared")

    await node.apply(image="tiny", pool="fast", disks=VOLUME)
    await node.wait("web1", WaitCondition.DEFINED)
    assert all(path.is_relative_to(spec.path) and path.exists() for path in files(node))
    deletion = "PoolService/DeletePool", r.DeletePoolRequest(name="fast")
    await refused(node.call(*deletion), Code.FAILED_PRECONDITION, "name", "volume data")
    await node.apply(state=DesiredState.ABSENT, force=True)
    await node.wait("web1", WaitCondition.ABSENT)
    await node.call("VolumeService/ApplyVolume", r.ApplyVolumeRequest(name="data", absent=True))
    await node.until(lambda: not node.state.volumes)
    assert list(Path(spec.path).rglob("*.qcow2")) == []
    await node.call(*deletion)


async def test_invalid_definitions(node: InProcessNode) -> None:
    for path in ("", "/", "mnt/nas", "/mnt/../etc", "/mnt/a\nb"):
        await refused(put(node, path=path), Code.INVALID_ARGUMENT, "spec.path")
    await refused(put(node, "default"), Code.INVALID_ARGUMENT, "spec.name")
    await refused(put(node, nodes=("typo",)), Code.NOT_FOUND, "spec.nodes")
    await refused(node.apply(image="tiny", pool="typo"), Code.NOT_FOUND, "spec.pool")


async def test_a_directory_without_a_mount_is_not_used(node: InProcessNode) -> None:
    reply = await put(node, plain_directory=False)
    assert "nothing is mounted" in reply.pool.nodes[0].problem
    with pytest.raises(BlixardError, match="nothing is mounted"):
        await node.apply(image="tiny", pool="fast")
    assert list((node.root / "fast").iterdir()) == []


async def test_tenants_and_quotas(node: InProcessNode) -> None:
    await put(node, "theirs", tenant="other")
    await put(node, quotas_mib={"acme": 6, "other": 100})
    acme = {"role": Role.OPERATOR, "tenants": ("acme",)}

    async def volume(name: str, pool: str, size_mib: int = 4) -> None:
        request = r.ApplyVolumeRequest(name=name, size_mib=size_mib, pool=pool)
        await node.call("VolumeService/ApplyVolume", request, **acme)

    await refused(volume("a", "theirs"), Code.NOT_FOUND, "pool")
    await volume("a", "fast")
    await volume("b", "default")
    for name, size_mib in (("a", 8), ("b", 4), ("c", 4)):  # growth, a move, and a new volume
        await refused(volume(name, "fast", size_mib), Code.RESOURCE_EXHAUSTED, "pool", "is 6 MiB")
    (pool,) = (await node.call("PoolService/ListPools", r.ListPoolsRequest(), **acme)).pools
    assert (pool.spec.quotas_mib, pool.used_mib) == ({"acme": 6}, {"acme": 4})
    await refused(put(node, tenant="other"), Code.FAILED_PRECONDITION, "spec.tenant", "volume a")


async def test_a_shared_pool_excludes_replicas(node: InProcessNode) -> None:
    await put(node, "nas", shared=True)
    creation = node.apply(image="tiny", pool="nas", protect=Protect(copies=1))
    await refused(creation, Code.FAILED_PRECONDITION, "spec.pool", "without a replica")


async def test_a_detached_volume_moves(node: InProcessNode) -> None:
    await put(node)
    request = r.ApplyVolumeRequest(name="data", size_mib=4)
    await node.call("VolumeService/ApplyVolume", request)
    await node.call("VolumeService/ApplyVolume", replace(request, pool="fast"))
    await node.until(lambda: node.state.volumes["data"].location.turn == 3)
    (file,) = node.root.rglob(f"{node.state.volumes['data'].uuid}.qcow2")
    assert file.is_relative_to(node.root / "fast")


@pytest.mark.parametrize("shared", [False, True])
@pytest.mark.parametrize("new_name", ["", "copy"])
async def test_a_backup_is_restored_into_its_pool(
    node: InProcessNode, new_name: str, shared: bool
) -> None:
    await put(node, shared=shared)
    await backups.init(node)
    await node.apply(image="tiny", pool="fast", disks=VOLUME)
    await node.wait("web1", WaitCondition.DEFINED)
    backup = await backups.back_up(node)
    await backups.restore(node, backup=backup.id, new_name=new_name, replace=not new_name)
    await wait_in_pool(node, "fast", new_name or "web1")
    expected = {*files(node), *files(node, new_name or "web1")}
    old_disks = node.state.old_disks.values()
    assert len(old_disks) == (0 if new_name else 1)
    kept = {Path(path) for old_disk in old_disks for path in old_disk.paths}
    assert {*(node.root / "fast").rglob("*.qcow2")} == expected | kept
    assert list((node.root / "vms").rglob("*.qcow2")) == []


@needs_fuse
async def test_a_hung_pool_stalls_only_its_own_vms(
    node: InProcessNode, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The pool has more VMs than the node has concurrency slots or threads."""
    names = [f"stalled{number}" for number in range(40)]
    with fuse_mount(tmp_path_factory.mktemp("fuse")) as mount:
        await put(node, path=str(mount.path))
        for name in names:
            await node.apply(name, image="tiny", pool="fast", memory_mib=32)
        for name in names:
            await node.wait(name, WaitCondition.DEFINED)
        await asyncio.to_thread(mount.hang)
        with monkeypatch.context() as patch:
            patch.setattr("blixard.reconcile.pools.access.PROBE_SECONDS", 0.2)
            for name in names:
                await node.apply(name, state=DesiredState.STARTED)
            await node.until(
                lambda: "not respond" in node.state.pools["fast"].reports["n1"].problem
            )
            assert node.state.pools["fast"].reports["n1"].is_hung is True
            await node.apply(image="tiny", disks=VOLUME, state=DesiredState.STARTED)
            await node.wait("web1", WaitCondition.RUNNING)
        mount.resume()
        for name in names:
            await node.wait(name, WaitCondition.RUNNING)


async def test_a_failed_move_waits_until_it_is_requested_again(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    await put(node)
    await node.apply(image="tiny", disks=VOLUME)
    await node.wait("web1", WaitCondition.DEFINED)
    attempts: list[str] = []

    async def copy_to_full_pool(move: DiskMove, on_progress: object) -> bool:
        if not move.may_start:
            return False
        attempts.append(move.target)
        raise BlixardError(Code.FAILED_PRECONDITION, "the copy failed")

    async def request(pool: str) -> None:
        await node.apply(pool=pool)
        await node.call("VolumeService/ApplyVolume", r.ApplyVolumeRequest(name="data", pool=pool))

    def locations() -> list[DiskLocation]:
        return [disk.location for disk in disks_of(node.state, node.vm("web1"))]

    with monkeypatch.context() as patch:
        patch.setattr("blixard.hypervisor.fake.pools.copy_idle_disk", copy_to_full_pool)
        await request("fast")
        await node.until(
            lambda: all(place.error and place.obsolete is None for place in locations())
        )
        assert all("next attempt at" in place.error for place in locations())
        await request("default")
    assert len(attempts) == 2, "one disk's failure does not end the other disk's delay"
    assert not any(place.error for place in locations())
    await request("fast")
    await wait_in_pool(node, "fast")


@needs_fuse
@pytest.mark.parametrize("shared", [False, True])
async def test_a_pool_is_available_again_when_its_hung_mount_is_replaced(
    node: InProcessNode,
    shared: bool,
    tmp_path_factory: pytest.TempPathFactory,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The FUSE server lacks chown, so the node hangs while it attaches to the shared pool."""

    def problem() -> str:
        return node.state.pools["fast"].reports["n1"].problem

    with fuse_mount(tmp_path_factory.mktemp("fuse")) as mount:
        await put(node, path=str(mount.path), shared=shared)
        await asyncio.to_thread(mount.hang)
        with monkeypatch.context() as patch:
            patch.setattr("blixard.reconcile.pools.access.PROBE_SECONDS", 0.2)
            await until(problem, "the hang is reported", holds=lambda text: "not respond" in text)
        await asyncio.to_thread(mount.detach)
        # A rename would fail if the node has already written to the uncovered directory.
        shutil.copytree(mount.backing, mount.path, dirs_exist_ok=True)
        await until(problem, "the pool is available", holds=lambda text: not text)


async def test_a_clone_in_a_pool_ignores_the_reserve_of_the_data_disk(node: InProcessNode) -> None:
    await put(node)
    await node.apply(image="tiny", pool="fast", state=DesiredState.STARTED)
    await node.wait("web1", WaitCondition.RUNNING)
    await node.propose(ReportRoom(room=RoomRecord(node="n1", disk_mib=1 << 40, free_mib=1 << 40)))
    await node.apply("web2", clone_of="web1", pool="fast")
    await node.wait("web2", WaitCondition.DEFINED)
    assert all(path.is_relative_to(node.root / "fast") for path in files(node, "web2"))
