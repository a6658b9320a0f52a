"""The return to an old disk and the protection of the best copy, through complete daemons."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from blixard.hypervisor.fake import content
from blixard.model.errors import BlixardError, Code
from blixard.model.problem import ProblemKind
from blixard.model.replicated.records import VmRecord
from blixard.model.vm import DiskSpec, VmState, WaitCondition
from blixard.model.vm_recovery import OldDiskRecord
from blixard.reconcile.vm import promote_replica
from blixard.replication import promotion
from blixard.services.base.node_context import GuestPorts
from blixard.state.liveness import unreachable_since
from blixard.state.vm.verification import corrupt_disks
from tests.daemon.replication.test_failover_and_restore import Pair, detect_failure_quickly, pair
from tests.daemon.replication.test_failover_verification import lose_disk_and_damage_replica
from tests.replication.test_verify import flip_in
from tests.support.remedies import advised_commands

__all__ = ["pair"]
pytestmark = pytest.mark.slow


def record(pair: Pair) -> VmRecord:
    return pair.first.state.vm("web1")


def files(pair: Pair) -> list[Path]:
    vm, volumes = record(pair), pair.first.state.volumes
    layout = pair.layout(vm.node)
    attached = (layout.volume(volumes[disk.volume].uuid) for disk in vm.spec.disks)
    return [layout.vm(vm.uuid).disk, *attached]


def data(pair: Pair) -> list[dict[int, bytes]]:
    return [content.DiskContent(path).blocks() for path in files(pair)]


def write(pair: Pair, text: bytes) -> list[dict[int, bytes]]:
    for path in files(pair):
        content.write(path, 0, text)
    return data(pair)


async def old_disk(pair: Pair) -> OldDiskRecord:
    await pair.until(lambda state: [old.awaited for old in state.old_disks.values()] == [False])
    (old,) = pair.first.state.old_disks.values()
    await pair.until(lambda state: not unreachable_since(state, old.node))
    return old


async def remedy(pair: Pair, kind: ProblemKind) -> str:
    problems = (await pair.client.problems()).problems
    return next(problem.remedy for problem in problems if problem.kind == kind)


def first_command(text: str) -> str:
    return " ".join(advised_commands(text)[0])


async def lose_second(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    await pair.stop_second()
    with monkeypatch.context() as patch:
        detect_failure_quickly(patch)
        await pair.until(lambda state: unreachable_since(state, "node2"))


async def fail_over(
    pair: Pair, monkeypatch: pytest.MonkeyPatch, *, corrupts: bool = False
) -> tuple[OldDiskRecord, list[dict[int, bytes]]]:
    """Fail over from node2 to node1, and return the old disk with its unreplicated data."""
    await pair.vm("web1", "node2", disks=(DiskSpec(volume="data", size_mib=4),))
    write(pair, b"replicated")
    await pair.run("vm update web1 --copies 1 --copy-every 1h")
    await pair.until(lambda state: state.vm("web1").has_copy)
    await lose_second(pair, monkeypatch)
    newest = write(pair, b"not replicated")
    if corrupts:
        monkeypatch.setattr(promotion, "SMALL_BYTES", 0)
        flip_in(next(pair.layout("node1").replicas.glob("*/disk-*")), b"replicated")
    await pair.run("vm recover web1 --host-is-off")
    await pair.start_second()
    return await old_disk(pair), newest


async def test_return_swaps_the_disks_and_can_be_undone(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    old, first = await fail_over(pair, monkeypatch)
    before, second = record(pair), write(pair, b"after the failover")
    task = partial(pair.task, "vm_recover", name="web1", old_disk=old.id)
    assert "would return" in (await task(check=True))["msg"]
    assert record(pair).revision == before.revision
    assert [(await task())["changed"] for _ in range(2)] == [True, False]
    vm = record(pair)
    assert (vm.uuid, vm.spec, vm.node, vm.state) == (before.uuid, before.spec, "node2", "running")
    assert data(pair) == first
    await pair.until(lambda _: not list(pair.root.glob("node2/data/*/old-*")))

    left = await old_disk(pair)
    assert not left.split_brain_at_ms
    await pair.run("vm migrate web1 --to node1")  # The old disk is now on the VM's own node.
    assert "is running on node1" in await pair.run(f"vm recover web1 --old-disk {left.id}")
    assert data(pair) == second
    kept = (await old_disk(pair)).paths
    assert [content.DiskContent(path).blocks() for path in kept] == first


async def test_advice_for_a_corrupt_replica_returns_to_the_intact_disk(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    old, newest = await fail_over(pair, monkeypatch, corrupts=True)
    await pair.until(lambda state: corrupt_disks(state.vm("web1")))
    assert "--data-lost" in await pair.run(f"vm old-disk delete {old.id} --yes", 1)
    command = first_command(await remedy(pair, ProblemKind.VM_DISK_DAMAGED))
    assert command in await pair.run("vm show web1")
    await pair.run(command)
    assert (data(pair), corrupt_disks(record(pair))) == (newest, ())
    await pair.until(lambda state: state.vm("web1").has_copy)
    damaged = await old_disk(pair)
    assert "was damaged" in await pair.run(f"vm recover web1 --old-disk {damaged.id}", 1)


async def test_advice_for_a_lost_root_disk_keeps_the_intact_volume(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    await fail_over(pair, monkeypatch)
    await pair.run("vm update web1 --copies 0")
    await pair.until(lambda state: not state.vm("web1").standbys)
    saved = write(pair, b"in the backup")
    await pair.run("vm backup create web1")
    newest = write(pair, b"after the backup")
    await pair.run("vm stop web1")
    files(pair)[0].unlink()
    await pair.run("vm start web1", 1)
    await pair.until(lambda state: state.vm("web1").disk_damage)

    advice = await remedy(pair, ProblemKind.VM_DISK_LOST)
    restore, recover, _ = map(" ".join, advised_commands(advice))
    assert "rolls back the intact volume data" in advice
    assert "rolls back the intact volume data" in await pair.run(f"{recover} --dry-run")
    await pair.run(f"{restore} --yes")
    assert data(pair) == [saved[0], newest[1]]


@pytest.mark.parametrize("decision", ["advice", "removal", "deletion"])
async def test_old_disk_is_the_only_copy_after_the_new_node_dies(
    pair: Pair, monkeypatch: pytest.MonkeyPatch, decision: str
) -> None:
    old, _ = await fail_over(pair, monkeypatch)
    await pair.run("vm update web1 --copies 0")
    await pair.until(lambda state: not state.vm("web1").standbys)
    newest = write(pair, b"only on node1")
    with monkeypatch.context() as patch:
        patch.setattr(promote_replica, "put_old_disk_back", lambda *_: asyncio.Event().wait())
        await pair.run(f"vm recover web1 --old-disk {old.id} --no-wait")
        await lose_second(pair, monkeypatch)
    await pair.until(lambda state: not any(disk.awaited for disk in state.old_disks.values()))
    (only,) = await pair.client.old_disks(node="node1")
    assert "keep the old disk" in await remedy(pair, ProblemKind.OLD_DISK)
    assert "best reachable copy" in await pair.run(f"vm old-disk delete {only.id} --yes", 1)
    if decision == "deletion":
        task = partial(pair.task, "old_disk", id=only.id, state="absent")
        assert "data_lost" in str((await task(check=True))["warnings"])
        assert (await task(data_lost=True))["changed"]
        await pair.until(lambda state: only.id not in state.old_disks)
        return
    if decision == "advice":
        command = first_command(await remedy(pair, ProblemKind.VM_UNREACHABLE))
        assert command == first_command(
            await pair.run("vm recover web1 --host-is-off --node node1", 1)
        )
        assert "may still be running" in await pair.run(command.replace("--host-is-off", ""), 1)
        await pair.run(command)
    else:
        refusal = await pair.run("cluster remove node2 --yes", 1)
        assert f"old disk {only.id} on node1" in refusal
        assert "fail over or restore" in refusal
        assert "delete them" not in refusal
        await pair.run("cluster remove node2 --data-lost --yes")
        await pair.client.wait_vm("web1", [WaitCondition.STOPPED])
    assert (record(pair).node, data(pair)) == ("node1", newest)


async def test_guest_runs_after_a_return_that_fails(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(*_: Any) -> None:
        raise BlixardError(Code.FAILED_PRECONDITION, "the guest did not exit")

    old, _ = await fail_over(pair, monkeypatch)
    monkeypatch.setattr(GuestPorts, "power_off", fail)
    assert "did not exit" in await pair.run(f"vm recover web1 --old-disk {old.id}", 1)
    await pair.until(lambda state: state.vm("web1").state is VmState.RUNNING)

    revision = record(pair).revision
    await asyncio.to_thread(Path(old.paths[0]).unlink)
    assert "is missing" in await pair.run(f"vm recover web1 --old-disk {old.id}", 1)
    assert (record(pair).node, record(pair).revision) == ("node1", revision)


async def test_last_replica_is_deleted_only_with_the_override(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    await lose_disk_and_damage_replica(pair, monkeypatch)
    assert "the replica on node node2" in await pair.run("vm update web1 --copies 0", 1)
    task = partial(pair.task, "vm", name="web1", protect={"copies": 0}, check=True)
    with pytest.raises(Exception, match="best reachable copy"):
        await task()
    assert (await task(data_lost=True))["changed"]
    await pair.run("vm update web1 --copies 0 --data-lost --no-wait")
    await pair.until(lambda state: not state.vm("web1").standbys)


async def test_undeleted_vm_keeps_its_known_corruption(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    await lose_disk_and_damage_replica(pair, monkeypatch)
    await pair.run("vm recover web1")
    await pair.until(lambda state: corrupt_disks(state.vm("web1")))
    await pair.client.set_vm_retention(3600)
    await pair.run("vm delete web1 --force --yes")
    await pair.run("vm undelete web1")
    assert "backup restore" in await remedy(pair, ProblemKind.VM_DISK_DAMAGED)
