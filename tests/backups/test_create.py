"""Taking backups: what is read and written, and what happens in the middle."""

from __future__ import annotations

import asyncio
import errno
import os
import shutil
import threading
from typing import Any

import pytest

from blixard.backups import contents, directory, store_handle
from blixard.backups.store_io.path import StorePath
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

GAVE_WAY = BlixardError(Code.CONFLICT, "the reading had to give way")


async def test_a_failed_freeze_is_a_warning_and_quiescing_can_be_turned_off(
    node: InProcessNode,
) -> None:
    failures = {"checkpoint:freeze": GAVE_WAY}
    node.fail = lambda call, uuid: failures.pop(call, None)
    items = node.stream("VmService/BackupVm", r.BackupVmRequest(name="web1"))
    last = [item async for item in items][-1]
    assert (last.backup.quiesced, last.warnings) == (False, (FREEZE_FAILED,))
    spec = VmSpec(name="web1", quiesce_backups=Quiesce.NEVER)
    await node.call("VmService/UpdateVm", r.UpdateVmRequest(spec=spec))
    assert not (await back_up(node)).quiesced


async def test_only_changes_are_read_and_each_backup_is_whole(node: InProcessNode) -> None:
    first, then = await back_up(node), disks(node)
    assert (first.incremental, first.quiesced, first.volumes) == (False, True, ("data",))
    content.write(disk(node), FAR + BLOCK, seeded_bytes("new"))
    content.zero(volume(node, "data"), 5 * BLOCK, BLOCK)
    second, now = await back_up(node), disks(node)
    assert (second.incremental, second.read_bytes) == (True, BLOCK)
    assert BLOCK < second.written_bytes < BLOCK + 4096
    full = await back_up(node, full=True)
    assert (full.incremental, full.read_bytes) == (False, first.read_bytes)
    assert full.written_bytes < 4096, "it has all of the pieces"
    assert (await list_backups(node, "web1")).backups == (first, second, full)
    await restore(node, backup=first.id, new_name="then")
    await delete(node, first, full)
    await restore(node, new_name="now")
    assert (disks(node, "then"), disks(node, "now")) == (then, now)
    everything = b"".join(path.read_bytes() for path in store_files(store_path(node), ""))
    assert b"correct-horse" not in everything
    assert not list((store_path(node) / "work").iterdir())


async def test_an_image_is_kept_once_and_text_is_compressed(node: InProcessNode) -> None:
    assert (await back_up(node)).written_bytes > len(IMAGE)
    await node.apply("web2", image="tiny", disk_mib=8)
    await node.wait("web2", WaitCondition.DEFINED)
    text = b"".join(b"line %d of a log\n" % number for number in range(50_000))
    content.write(disk(node, "web2"), 1 << 20, text)
    assert (await back_up(node, "web2")).written_bytes < len(text) // 10


async def test_disks_that_grow_come_and_go(node: InProcessNode) -> None:
    await back_up(node)
    await node.apply(disk_mib=80, disks=(DiskSpec(volume="logs", size_mib=2),))
    await node.until(lambda: not node.vm("web1").detaching)
    content.write(disk(node), 79 << 20, b"beyond the old end")
    content.write(volume(node, "logs"), 0, seeded_bytes("logs"))
    assert (await back_up(node)).volumes == ("logs",)
    await restore(node, new_name="copy")
    assert disks(node, "copy") == disks(node)


async def test_a_lost_chain_begins_anew(node: InProcessNode) -> None:
    await back_up(node)
    content.write(disk(node), 0, b"since")
    await node.backend.crash(node.vm("web1").uuid)
    assert not (await back_up(node)).incremental
    await restore(node, new_name="copy")
    assert disks(node, "copy") == disks(node)


@pytest.mark.parametrize("ends_at", [1, 2, 3])
async def test_it_goes_on_with_what_is_owed(node: InProcessNode, ends_at: int) -> None:
    def fail(operation: str, uuid: str) -> BlixardError | None:
        if operation != "checkpoint:read" or node.calls[operation] != ends_at:
            return None
        content.write(disk(node), BLOCK, seeded_bytes("meanwhile"))
        content.zero(disk(node), FAR, BLOCK)
        content.write(volume(node, "data"), 0, b"meanwhile")
        return GAVE_WAY

    node.fail = fail
    await back_up(node)
    assert node.calls["checkpoint"] == 2
    await restore(node, new_name="copy")
    assert disks(node, "copy") == disks(node)


async def test_one_that_never_gets_on_says_so(node: InProcessNode) -> None:
    node.fail = lambda operation, uuid: GAVE_WAY if operation == "checkpoint:read" else None
    assert "was interrupted too often" in (await expect_error(back_up(node))).message
    assert not (await list_backups(node)).backups


class Stuck:
    """A mount that hangs when the next piece is looked for, until `free` is set."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.reached, self.free = asyncio.Event(), threading.Event()
        loop = asyncio.get_running_loop()
        patched = contents.update_block_list

        def hanging(*arguments: Any) -> str:
            loop.call_soon_threadsafe(self.reached.set)
            self.free.wait(60)
            return patched(*arguments)

        monkeypatch.setattr(contents, "update_block_list", hanging)


async def test_a_store_that_hangs_holds_up_nobody(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    await back_up(node)
    content.write(disk(node), 0, seeded_bytes("new"))
    monkeypatch.setattr("blixard.reconcile.backup.create.PREEMPT_GRACE_SECONDS", 0)
    stuck = Stuck(monkeypatch)
    taking = start_task(back_up(node))
    await stuck.reached.wait()
    node.backend.reader_lock.time_slice_seconds, node.backend.reader_lock.grace_seconds = 0, 600
    async with asyncio.timeout(30), node.backend.checkpoint(node.vm("web1").uuid, chain="copy"):
        content.write(disk(node), BLOCK, seeded_bytes("newer"))
    await node.apply(state=DesiredState.STOPPED)
    await node.wait("web1", WaitCondition.STOPPED)
    assert not taking.done()
    stuck.free.set()
    await taking
    await restore(node, new_name="copy")
    assert disks(node, "copy") == disks(node)


async def test_a_store_that_stays_silent_is_given_up(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(store_handle, "STEP_TIMEOUT_SECONDS", 0.5)
    monkeypatch.setattr(store_handle, "FIRST_RESPONSE_SECONDS", 0.5)
    stuck = Stuck(monkeypatch)
    assert "is not responding" in (await expect_error(back_up(node))).message
    threads = threading.active_count()
    assert "is not responding" in (await expect_error(list_backups(node))).message
    assert threading.active_count() <= threads, "no more threads are sent after it"
    stuck.free.set()
    await asyncio.wait([one.ended for one in node.pipeline.node_ctx.backups._handles["nas"]])
    monkeypatch.undo()
    assert not (await list_backups(node)).backups, "what was given up is not finished later"


async def test_a_store_that_is_not_mounted_is_not_made_anew(node: InProcessNode) -> None:
    store = store_path(node)
    shutil.rmtree(store)
    for there in (False, True):
        error = await expect_error(back_up(node))
        assert "mount the store or, if it is new, run 'blixard vm backup init nas'" in error.message
        assert store.exists() is there
        store.mkdir(exist_ok=True)
        assert not list(store.iterdir())
    stores = await node.call("VmService/ListVmBackupStores", r.ListVmBackupStoresRequest())
    assert stores.stores[0].problem == error.message
    for name in ("other", str(store), "../backups"):
        assert (await expect_error(back_up(node, store=name))).code is Code.NOT_FOUND


async def test_a_full_disk_at_any_write_leaves_no_backup(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("blixard.backups.packs.PACK_BYTES", 2 * BLOCK)
    write, left = StorePath.create, 0

    def filling(path: StorePath, parts: Any) -> None:
        nonlocal left
        left -= 1
        if left < 0:
            write(path, [b"the first half"])
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        write(path, parts)

    monkeypatch.setattr(StorePath, "create", filling)
    for allowed in range(20):
        left = allowed
        try:
            await back_up(node)
            break
        except BlixardError as error:
            assert (error.code, "is full" in error.message) == (Code.RESOURCE_EXHAUSTED, True)
        left = 100
        assert await list_backups(node) == r.ListVmBackupsReply(cluster_id=node.state.cluster_id)
        await delete(node)
        assert [path.name for path in store_files(store_path(node), "")] == [directory.MARKER]
    assert allowed > 4
    assert list((await verify_backups(node)).values()) == [""]


async def test_a_damaged_image_is_not_passed_on(node: InProcessNode) -> None:
    image = node.images.path(node.vm("web1").image_sha256)
    image.chmod(0o644)
    image.write_bytes(seeded_bytes("rot", len(IMAGE)))
    assert "image tiny:1 is damaged" in (await expect_error(back_up(node))).message


async def test_a_repeated_call_and_the_audit_log(node: InProcessNode) -> None:
    request_id = node.new_id()
    one, two = await asyncio.gather(*(back_up(node, request_id=request_id) for _ in range(2)))
    assert one == two == await back_up(node, request_id=request_id)
    assert (await list_backups(node)).backups == (one,)
    await restore(node, new_name="copy")
    await delete(node, one)
    items = node.stream("AuditService/ListAuditEvents", r.ListAuditEventsRequest())
    events = [item.event async for item in items if item.event]
    told = {(e.method, e.resource, *e.fields) for e in events if "store=nas" in e.fields}
    where = ("store=nas", f"backup={one.id}")
    assert told == {
        ("VmService/InitVmBackupStore", "store/nas", "initialised", "store=nas"),
        ("VmService/BackupVm", "vm/web1", "taken", *where),
        ("VmService/RestoreVm", "vm/copy", "created", *where),
        ("VmService/DeleteVmBackups", "vm/web1", "deleted", *where),
    }
