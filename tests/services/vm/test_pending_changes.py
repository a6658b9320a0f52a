"""Snapshots, backups and clones that are requested before the node has applied a disk change."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, TypeVar

import pytest

from blixard.hypervisor.fake import content
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.pool import PoolSpec
from blixard.model.vm import DesiredState, DiskSpec, Power, VmSnapshot, WaitCondition
from blixard.model.volume import MIB
from blixard.reconcile import pending_changes
from blixard.state.pools.disks import access_blocker
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm import backups

T = TypeVar("T")
DATA, LOG = DiskSpec(volume="data", size_mib=1), DiskSpec(volume="log", size_mib=2)
CHANGES: dict[str, dict[str, Any]] = {
    "attach": {"disks": (DATA, LOG)},
    "detach": {"disks": (), "update_mask": ("disks",)},
    "grow root": {"disk_mib": 16},
    "grow volume": {"disks": (DiskSpec(volume="data", size_mib=4),)},
}


@pytest.fixture(autouse=True)
async def _running_vm(node: InProcessNode) -> None:
    await node.apply(image="tiny", disk_mib=8, disks=(DATA,), state=DesiredState.STARTED)
    await node.wait("web1", WaitCondition.RUNNING)
    await node.until(lambda: node.state.volumes["data"].settled)


def worker_lock(node: InProcessNode) -> asyncio.Lock:
    """Return the lock without which the VM's worker can do nothing."""
    return node.runtime.node_ctx.guest_ports().vm_locks.lock(node.vm("web1").uuid)


async def copy_after(
    node: InProcessNode, change: str, copy: Callable[[], Coroutine[Any, Any, T]]
) -> T:
    """Make a change and a copy. The worker is held until the copy waits for it, or has ended."""
    may_continue = asyncio.Event()
    tracker = node.runtime.node_ctx.guest_ports().pending_changes
    wait = tracker.wait

    def announce_wait(vm: Any) -> Awaitable[None]:
        may_continue.set()
        return wait(vm)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(tracker, "wait", announce_wait)
        async with asyncio.TaskGroup() as tasks, worker_lock(node):
            await node.apply(**CHANGES[change])
            copying = tasks.create_task(copy())
            copying.add_done_callback(lambda _: may_continue.set())
            await may_continue.wait()
        return await copying


async def snapshot_after(node: InProcessNode, change: str, **later: Any) -> VmSnapshot:
    """Request a change, a snapshot and a `later` change, which the worker all sees at once."""
    async with worker_lock(node):
        await node.apply(**CHANGES[change])
        request = r.CreateVmSnapshotRequest(name="web1", snapshot="s")
        await node.call("VmService/CreateVmSnapshot", request)
        await node.apply(**later)
    return await wait_snapshot(node)


async def wait_snapshot(node: InProcessNode) -> VmSnapshot:
    request = r.WaitVmSnapshotRequest(name="web1", snapshot="s", timeout_seconds=60)
    snapshot: VmSnapshot = (await node.call("VmService/WaitVmSnapshot", request)).snapshot
    return snapshot


def fail_hot_plug(node: InProcessNode, code: Code) -> None:
    node.fail = lambda call, _: BlixardError(code, "no free PCI port") if call == "update" else None


@pytest.mark.parametrize("later", [None, DesiredState.PAUSED, DesiredState.STOPPED])
async def test_snapshot_includes_a_volume_that_was_just_attached(
    node: InProcessNode, later: DesiredState | None
) -> None:
    assert (await snapshot_after(node, "attach", state=later)).power is Power.RUNNING
    saved = backups.disks(node)
    content.write(backups.volume(node, "log"), 0, b"later" * 1000)
    await node.call(
        "VmService/RevertVmSnapshot", r.RevertVmSnapshotRequest(name="web1", snapshot="s")
    )
    await wait_snapshot(node)
    assert backups.disks(node) == saved


async def test_snapshot_follows_a_growth(node: InProcessNode) -> None:
    assert (await snapshot_after(node, "grow root")).disk_mib == 16


@pytest.mark.parametrize("code", [Code.FAILED_PRECONDITION, Code.UNAVAILABLE])
async def test_snapshot_fails_if_the_guest_cannot_get_a_volume(
    node: InProcessNode, code: Code
) -> None:
    fail_hot_plug(node, code)
    with pytest.raises(BlixardError, match=r"would omit the volumes log, .*no free PCI port"):
        await snapshot_after(node, "attach")
    assert not node.calls["snapshot_create"]


async def test_snapshot_succeeds_if_only_another_live_change_fails(node: InProcessNode) -> None:
    fail_hot_plug(node, Code.FAILED_PRECONDITION)
    assert (await snapshot_after(node, "grow root", disk_limit_iops=100)).disk_mib == 16
    await node.until(lambda: "no free PCI port" in node.vm("web1").report.message)


@pytest.mark.parametrize("change", CHANGES)
async def test_backup_follows_a_change(
    node: InProcessNode, change: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Hold the volumes' workers too, which would otherwise win the race.
    monkeypatch.setattr(
        "blixard.reconcile.volumes.loop._VolumeWorker._run_round", lambda *_: asyncio.Event().wait()
    )
    await backups.init(node)
    backup = await copy_after(node, change, lambda: backups.back_up(node))
    spec = node.vm("web1").spec
    assert backup.volumes == tuple(disk.volume for disk in spec.disks)
    assert backup.size_bytes == (spec.disk_mib + sum(disk.size_mib for disk in spec.disks)) * MIB


async def test_backup_does_not_wait_for_a_change_that_has_failed(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pending_changes, "WAIT_SECONDS", 1e6)
    await backups.init(node)
    fail_hot_plug(node, Code.UNAVAILABLE)
    await node.apply(**CHANGES["attach"])
    items = [
        item async for item in node.stream("VmService/BackupVm", r.BackupVmRequest(name="web1"))
    ]
    assert items[-1].backup.volumes == ("data",)
    assert "volume log is not in the backup" in items[-1].warnings[0]


async def test_backup_does_not_wait_forever_for_a_busy_worker(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pending_changes, "WAIT_SECONDS", 0.01)
    await backups.init(node)
    async with worker_lock(node):
        await node.apply(**CHANGES["attach"])
        assert (await backups.back_up(node)).volumes == ("data",)


@pytest.mark.parametrize(("change", "call"), [("attach", "update"), ("grow root", "grow_disk")])
async def test_clone_follows_a_change(node: InProcessNode, change: str, call: str) -> None:
    calls: list[str] = []
    node.fail = lambda name, _: calls.append(name)

    async def clone() -> None:
        await node.until(lambda: all(volume.settled for volume in node.state.volumes.values()))
        await node.apply("web2", clone_of="web1", state=DesiredState.STOPPED)
        await node.wait("web2", WaitCondition.DEFINED)

    await copy_after(node, change, clone)
    assert call in calls[: calls.index("clone_disks")]
    assert backups.disks(node, "web2") == backups.disks(node)


async def test_clone_waits_for_a_move_to_another_pool(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory
) -> None:
    spec = PoolSpec(name="fast", path=str(tmp_path_factory.mktemp("pool")), plain_directory=True)
    await node.call("PoolService/SetPool", r.SetPoolRequest(spec=spec))
    is_moving, may_finish, move_disk = asyncio.Event(), asyncio.Event(), node.backend.move_disk

    async def slow_move(*arguments: Any) -> bool:
        is_moving.set()
        await may_finish.wait()
        return await move_disk(*arguments)

    monkeypatch.setattr(node.backend, "move_disk", slow_move)
    await node.until(lambda: not access_blocker(node.state, ["fast"], "n1"))
    await node.apply(pool="fast")
    await is_moving.wait()
    await node.apply("web2", clone_of="web1", state=DesiredState.STOPPED)
    await node.until(lambda: bool(node.vm("web2").report.message or node.calls["clone_disks"]))
    assert "has moved to another pool" in node.vm("web2").report.message
    may_finish.set()
    await node.wait("web2", WaitCondition.DEFINED)
    assert node.calls["clone_disks"] == 1
