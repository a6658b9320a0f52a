"""A retry continues an interrupted restore, and only where that is safe."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from unittest.mock import AsyncMock

import pytest

from blixard.backups.manifest import StoredContent
from blixard.backups.transfer import Checkpoint
from blixard.hypervisor.fake import content
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import OperationState
from blixard.services.backup import restore_files
from blixard.services.staging import restore_journal
from blixard.services.staging.restore_staging import remove_leftovers
from tests.backups.test_operations import PausedRestore
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.vm.backup_operations import client_of
from tests.support.vm.backups import (
    BLOCK,
    back_up,
    disk,
    disks,
    expect_error,
    restore,
    seeded_bytes,
    volume,
)


@pytest.fixture(autouse=True)
def small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("blixard.backups.transfer.CHECKPOINT_BYTES", BLOCK)
    monkeypatch.setattr("blixard.backups.transfer.CONCURRENCY", 1)
    monkeypatch.setattr("blixard.backups.reading.BATCH_BLOCKS", 1)
    monkeypatch.setattr("blixard.backups.reading.WINDOW_LISTS", 1)


def checkpoints(node: InProcessNode) -> list[Checkpoint]:
    journals = restore_journal.find_journals(node.root / "vms")
    return [each for _, journal in journals for each in journal.checkpoints.values()]


def has_staged_files(node: InProcessNode) -> bool:
    return any(node.root.glob("vms/restoring-*")) or any(node.root.rglob("*.qcow2.partial"))


async def interrupt(
    node: InProcessNode,
    blocks: int,
    start: Callable[[], Awaitable[object]] | None = None,
    code: Code = Code.UNAVAILABLE,
) -> BlixardError:
    """Fail a restore once its journal has this many blocks."""

    def fail(operation: str, _: str) -> BlixardError | None:
        if not operation.startswith("write_disk"):
            return None
        is_due = sum(each.data_bytes for each in checkpoints(node)) >= blocks * BLOCK
        return BlixardError(code, "interrupted") if is_due else None

    node.fail = fail
    error = await expect_error(start() if start else restore(node, new_name="back"))
    node.fail = lambda operation, path: None
    return error


@pytest.mark.parametrize("blocks", [2, 5, 6])
async def test_a_retry_writes_only_the_remaining_blocks(node: InProcessNode, blocks: int) -> None:
    await back_up(node)
    assert "repeat the restore on node" in (await interrupt(node, blocks)).message
    await remove_leftovers(node.pipeline.node_ctx)
    offsets, write = [], content.write

    def record(path: str, offset: int, data: bytes) -> None:
        offsets.append(offset)
        write(path, offset, data)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(content, "write", record)
        await restore(node, new_name="back")
    assert len(offsets) == 7 - blocks
    assert disks(node, "back") == disks(node)
    assert not has_staged_files(node)


async def test_a_root_disk_that_becomes_a_volume_is_continued(node: InProcessNode) -> None:
    await back_up(node)
    request = r.RestoreVmDiskRequest(name="web1", volume="rescue")

    async def start() -> object:
        return [item async for item in node.stream("VmService/RestoreVmDisk", request)]

    await interrupt(node, 2, start)
    await start()
    restored, original = map(content.DiskContent, (volume(node, "rescue"), disk(node)))
    assert restored.read(0, 8 * BLOCK) == original.read(0, 8 * BLOCK)
    assert not has_staged_files(node)


async def test_a_staged_disk_that_has_vanished_is_written_again(node: InProcessNode) -> None:
    await back_up(node)
    await interrupt(node, 6)
    next(node.root.rglob("*.qcow2.partial")).unlink()
    await restore(node, new_name="back")
    assert disks(node, "back") == disks(node)


async def test_another_backup_starts_anew_and_the_old_files_expire(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    await back_up(node)
    await interrupt(node, 6)
    content.write(disk(node), BLOCK, seeded_bytes("newer"))
    await restore(node, new_name="back", backup=(await back_up(node)).id)
    assert disks(node, "back") == disks(node)
    assert has_staged_files(node)
    monkeypatch.setattr(restore_journal, "KEEP_SECONDS", 0)
    await remove_leftovers(node.pipeline.node_ctx)
    assert not has_staged_files(node)


@pytest.mark.parametrize("is_same_backup", [True, False])
async def test_kept_files_do_not_block_a_restore_that_needs_their_space(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch, is_same_backup: bool
) -> None:
    backup = await back_up(node)
    await interrupt(node, 6)
    if not is_same_backup:
        content.write(disk(node), BLOCK, seeded_bytes("newer"))
        backup = await back_up(node)
    monkeypatch.setattr(restore_files, "free_bytes", lambda path: BLOCK)
    monkeypatch.setattr(restore_files, "reserve_bytes", AsyncMock(return_value=0))
    await restore(node, new_name="back", backup=backup.id, dry_run=True)
    assert has_staged_files(node)
    await restore(node, new_name="back", backup=backup.id)
    assert disks(node, "back") == disks(node)
    assert not has_staged_files(node)


async def test_a_full_disk_keeps_nothing(node: InProcessNode) -> None:
    await back_up(node)
    await interrupt(node, 6, code=Code.RESOURCE_EXHAUSTED)
    assert not has_staged_files(node)


async def test_a_cancelled_restore_keeps_nothing(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    await back_up(node)
    client, paused = client_of(node), PausedRestore(monkeypatch)
    operation = await client.start_backup_operation(r.RestoreVmRequest("web1", new_name="back"))
    await paused.reached.wait()
    assert checkpoints(node)
    await client.cancel_operation(operation.id)
    assert (await client.wait_operation(operation.id)).state is OperationState.CANCELLED
    assert not has_staged_files(node)


@pytest.mark.parametrize("target", ["vm", "volume"])
async def test_a_backup_that_is_deleted_meanwhile_is_not_called_damaged(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch, target: str
) -> None:
    backup, check = await back_up(node), restore_files.RestoreWriter.check

    async def delete_backup(
        writer: restore_files.RestoreWriter, *only: list[StoredContent]
    ) -> None:
        await check(writer, *only)
        await client_of(node).delete_vm_backups([backup.id])

    async def restore_volume() -> object:
        request = r.RestoreVmDiskRequest(name="web1", volume="rescue")
        return [item async for item in node.stream("VmService/RestoreVmDisk", request)]

    monkeypatch.setattr(restore_files.RestoreWriter, "check", delete_backup)
    error = await expect_error(
        restore(node, new_name="back") if target == "vm" else restore_volume()
    )
    assert error.code is Code.NOT_FOUND
    assert "was deleted while it was being read" in error.message
    assert not has_staged_files(node)
