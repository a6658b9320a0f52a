"""Creating backups: what is read and written, and how interruptions are handled."""

from __future__ import annotations

import asyncio
import errno
import os
import shutil
import threading
from typing import Any

import pytest

from blixard.backups import contents, directory, store_handle
from blixard.backups.store_io.path import Connection
from blixard.backups.store_io.protocol import Operation, Request
from blixard.hypervisor.contract.freeze_backoff import FREEZE_FAILED
from blixard.hypervisor.fake import content
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.quiesce import Quiesce
from blixard.model.vm import DesiredState, DiskSpec, VmSpec, WaitCondition
from tests.backups.conftest import FAR, IMAGE
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.tasks import start_task
from tests.support.vm.backups import (
    BLOCK,
    back_up,
    delete,
    disk,
    disks,
    expect_error,
    list_backups,
    restore,
    seeded_bytes,
    store_files,
    store_path,
    verify_backups,
    volume,
)

PREEMPTED = BlixardError(Code.CONFLICT, "the checkpoint export was preempted")


async def test_a_failed_freeze_is_a_warning_and_quiescing_can_be_turned_off(
    node: InProcessNode,
) -> None:
    failures = {"checkpoint:freeze": PREEMPTED}
    node.fail = lambda call, uuid: failures.pop(call, None)
    items = node.stream("VmService/BackupVm", r.BackupVmRequest(name="web1"))
    last = [item async for item in items][-1]
    assert (last.backup.quiesced, last.warnings) == (False, (FREEZE_FAILED,))
    spec = VmSpec(name="web1", quiesce_backups=Quiesce.NEVER)
    await node.call("VmService/UpdateVm", r.UpdateVmRequest(spec=spec))
    assert not (await back_up(node)).quiesced


async def test_only_changes_are_read_and_each_backup_is_complete(node: InProcessNode) -> None:
    first, earlier = await back_up(node), disks(node)
    assert (first.incremental, first.quiesced, first.volumes) == (False, True, ("data",))
    content.write(disk(node), FAR + BLOCK, seeded_bytes("new"))
    content.zero(volume(node, "data"), 5 * BLOCK, BLOCK)
    second, now = await back_up(node), disks(node)
    assert (second.incremental, second.read_bytes) == (True, BLOCK)
    assert BLOCK < second.written_bytes < BLOCK + 4096
    full = await back_up(node, full=True)
    assert (full.incremental, full.read_bytes) == (False, first.read_bytes)
    assert full.written_bytes < 4096, "the store already has all chunks"
    assert (await list_backups(node, "web1")).backups == (first, second, full)
    await restore(node, backup=first.id, new_name="then")
    await delete(node, first, full)
    await restore(node, new_name="now")
    assert (disks(node, "then"), disks(node, "now")) == (earlier, now)
    everything = b"".join(path.read_bytes() for path in store_files(store_path(node), ""))
    assert b"correct-horse" not in everything
    assert not list((store_path(node) / "work").iterdir())


async def test_image_is_stored_once_and_text_is_compressed(node: InProcessNode) -> None:
    assert (await back_up(node)).written_bytes > len(IMAGE)
    await node.apply("web2", image="tiny", disk_mib=8)
    await node.wait("web2", WaitCondition.DEFINED)
    text = b"".join(b"line %d of a log\n" % number for number in range(50_000))
    content.write(disk(node, "web2"), 1 << 20, text)
    assert (await back_up(node, "web2")).written_bytes < len(text) // 10


async def test_backup_follows_grown_attached_and_detached_disks(node: InProcessNode) -> None:
    await back_up(node)
    await node.apply(disk_mib=80, disks=(DiskSpec(volume="logs", size_mib=2),))
    await node.until(lambda: not node.vm("web1").detaching)
    content.write(disk(node), 79 << 20, b"beyond the old end")
    content.write(volume(node, "logs"), 0, seeded_bytes("logs"))
    assert (await back_up(node)).volumes == ("logs",)
    await restore(node, new_name="copy")
    assert disks(node, "copy") == disks(node)


async def test_lost_chain_causes_a_full_backup(node: InProcessNode) -> None:
    await back_up(node)
    content.write(disk(node), 0, b"since")
    await node.backend.crash(node.vm("web1").uuid)
    assert not (await back_up(node)).incremental
    await restore(node, new_name="copy")
    assert disks(node, "copy") == disks(node)


@pytest.mark.parametrize("ends_at", [1, 2, 3])
async def test_interrupted_backup_resumes_with_the_dirty_blocks(
    node: InProcessNode, ends_at: int
) -> None:
    def fail(operation: str, uuid: str) -> BlixardError | None:
        if operation != "checkpoint:read" or node.calls[operation] != ends_at:
            return None
        content.write(disk(node), BLOCK, seeded_bytes("meanwhile"))
        content.zero(disk(node), FAR, BLOCK)
        content.write(volume(node, "data"), 0, b"meanwhile")
        return PREEMPTED

    node.fail = fail
    await back_up(node)
    assert node.calls["checkpoint"] == 2
    await restore(node, new_name="copy")
    assert disks(node, "copy") == disks(node)


async def test_backup_that_is_always_interrupted_fails(node: InProcessNode) -> None:
    node.fail = lambda operation, uuid: PREEMPTED if operation == "checkpoint:read" else None
    assert "was interrupted too often" in (await expect_error(back_up(node))).message
    assert not (await list_backups(node)).backups


class Stuck:
    """Simulates a mount that hangs at the next block list update, until `free` is set."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.reached, self.free = asyncio.Event(), threading.Event()
        loop = asyncio.get_running_loop()
        patched = contents.update_block_list

        def hanging(*arguments: Any) -> str:
            loop.call_soon_threadsafe(self.reached.set)
            self.free.wait(60)
            return patched(*arguments)

        monkeypatch.setattr(contents, "update_block_list", hanging)


async def test_hung_store_does_not_block_the_vm_or_other_checkpoints(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    await back_up(node)
    content.write(disk(node), 0, seeded_bytes("new"))
    monkeypatch.setattr("blixard.reconcile.backup.create.PREEMPT_GRACE_SECONDS", 0)
    stuck = Stuck(monkeypatch)
    backup_task = start_task(back_up(node))
    await stuck.reached.wait()
    node.backend.reader_lock.time_slice_seconds, node.backend.reader_lock.grace_seconds = 0, 600
    async with asyncio.timeout(30), node.backend.checkpoint(node.vm("web1").uuid, chain="copy"):
        content.write(disk(node), BLOCK, seeded_bytes("newer"))
    await node.apply(state=DesiredState.STOPPED)
    await node.wait("web1", WaitCondition.STOPPED)
    assert not backup_task.done()
    stuck.free.set()
    await backup_task
    await restore(node, new_name="copy")
    assert disks(node, "copy") == disks(node)


async def test_unresponsive_store_times_out(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(store_handle, "STEP_TIMEOUT_SECONDS", 0.5)
    monkeypatch.setattr(store_handle, "FIRST_RESPONSE_SECONDS", 0.5)
    stuck = Stuck(monkeypatch)
    assert "is not responding" in (await expect_error(back_up(node))).message
    threads = threading.active_count()
    assert "is not responding" in (await expect_error(list_backups(node))).message
    assert threading.active_count() <= threads, "no more threads are started for the store"
    stuck.free.set()
    await asyncio.wait([handle.ended for handle in node.pipeline.node_ctx.backups._handles["nas"]])
    monkeypatch.undo()
    assert not (await list_backups(node)).backups, "the abandoned backup does not complete later"


async def test_unmounted_store_is_not_recreated(node: InProcessNode) -> None:
    store = store_path(node)
    shutil.rmtree(store)
    for exists in (False, True):
        error = await expect_error(back_up(node))
        assert "mount the store or, if it is new, run 'blixard vm backup init nas'" in error.message
        assert store.exists() is exists
        store.mkdir(exist_ok=True)
        assert not list(store.iterdir())
    stores = await node.call("VmService/ListVmBackupStores", r.ListVmBackupStoresRequest())
    assert f"on node n1, {stores.stores[0].problem}" == error.message
    for name in ("other", str(store), "../backups"):
        assert (await expect_error(back_up(node, store=name))).code is Code.NOT_FOUND


async def test_a_full_disk_at_any_write_leaves_no_backup(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.backups.packs.PACK_BYTES", 2 * BLOCK)
    call, writes_left = Connection.call, 0

    def filling(connection: Connection, request: Request, *payload: Any) -> Any:
        nonlocal writes_left
        result = call(connection, request, *payload)
        is_pack = request.operation is Operation.FINISH_TASK and b"draft-pack" in request.path
        if request.operation is Operation.CREATE or (is_pack and not result[0].is_unfinished):
            writes_left -= 1
            if writes_left < 0:
                os.truncate(request.path, 10)
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return result

    monkeypatch.setattr(Connection, "call", filling)
    for allowed in range(20):
        writes_left = allowed
        try:
            await back_up(node)
            break
        except BlixardError as error:
            assert (error.code, "is full" in error.message) == (Code.RESOURCE_EXHAUSTED, True)
        writes_left = 100
        assert await list_backups(node) == r.ListVmBackupsReply(cluster_id=node.state.cluster_id)
        await delete(node)
        assert [path.name for path in store_files(store_path(node), "")] == [directory.MARKER]
    assert allowed > 4
    assert list((await verify_backups(node)).values()) == [""]


async def test_damaged_image_is_not_backed_up(node: InProcessNode) -> None:
    image = node.images.path(node.vm("web1").image_sha256)
    image.chmod(0o644)
    image.write_bytes(seeded_bytes("rot", len(IMAGE)))
    assert "image tiny:1 is damaged" in (await expect_error(back_up(node))).message


async def test_repeated_request_is_idempotent_and_calls_are_audited(node: InProcessNode) -> None:
    request_id = node.new_id()
    first, second = await asyncio.gather(*(back_up(node, request_id=request_id) for _ in range(2)))
    assert first == second == await back_up(node, request_id=request_id)
    assert (await list_backups(node)).backups == (first,)
    await restore(node, new_name="copy")
    await delete(node, first)
    items = node.stream("AuditService/ListAuditEvents", r.ListAuditEventsRequest())
    events = [item.event async for item in items if item.event]
    recorded = {(e.method, e.resource, *e.fields) for e in events if "store=nas" in e.fields}
    location = ("store=nas", f"backup={first.id}")
    assert recorded == {
        ("VmService/InitVmBackupStore", "store/nas", "initialised", "store=nas"),
        ("VmService/BackupVm", "vm/web1", "taken", *location),
        ("VmService/RestoreVm", "vm/copy", "created", *location),
        ("VmService/DeleteVmBackups", "vm/web1", "deleted", *location),
    }
