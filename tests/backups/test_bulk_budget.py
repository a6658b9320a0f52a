"""Backups and restores use the node's budget, and count the space that running jobs need."""

from __future__ import annotations

import asyncio
import os
import shutil
from typing import Any
from unittest.mock import AsyncMock

import pytest

from blixard.hypervisor.bulk.budget import JobKind, current_job
from blixard.hypervisor.fake import content
from blixard.hypervisor.host.layout import Layout
from blixard.model.errors import Code
from blixard.reconcile.live_copy import session
from blixard.reconcile.pools.paths import DiskPaths
from blixard.reconcile.pools.reserve import reserve_bytes
from blixard.services.backup import restore_files
from blixard.services.backup.restore_files import RestoreWriter
from tests.backups.test_live_restore import copy_error, paths
from tests.support.clusters.in_process_node import InProcessNode
from tests.support.tasks import start_task
from tests.support.vm.backups import BLOCK, back_up, disks, expect_error, restore
from tests.support.vm.live_copies import begin, finish, hold, read_export
from tests.support.waiting import until

DATA_BYTES = 7 * BLOCK
"""The data in the disks of the fixture's VM."""


def copied_bytes(node: InProcessNode, kind: str) -> float:
    registry = node.node.metrics.registry
    return registry.get_sample_value("blixard_bulk_bytes_total", {"kind": kind}) or 0


def set_space(monkeypatch: pytest.MonkeyPatch, free_bytes: int, reserve: int) -> None:
    monkeypatch.setattr(restore_files, "free_bytes", lambda path: free_bytes)
    monkeypatch.setattr(restore_files, "reserve_bytes", AsyncMock(return_value=reserve))


async def test_backups_and_restores_count_against_the_rate(node: InProcessNode) -> None:
    await back_up(node)
    await restore(node, new_name="back")
    assert copied_bytes(node, "backup") >= DATA_BYTES
    assert copied_bytes(node, "restore") == DATA_BYTES


async def test_second_of_two_restores_that_do_not_fit_together_is_refused(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    await back_up(node)
    set_space(monkeypatch, 2 * DATA_BYTES - 1, 0)
    reached, resume, write_disks = asyncio.Event(), asyncio.Event(), RestoreWriter.write_disks

    async def wait_and_write(*arguments: Any) -> None:
        if not reached.is_set():
            reached.set()
            await resume.wait()
        await write_disks(*arguments)

    monkeypatch.setattr(RestoreWriter, "write_disks", wait_and_write)
    first = start_task(restore(node, new_name="first"))
    await reached.wait()
    for is_live in (False, True):
        error = await expect_error(restore(node, new_name="second", live=is_live))
        assert error.code is Code.RESOURCE_EXHAUSTED
        assert "wait for the running jobs" in error.message
    assert copied_bytes(node, "restore") == 0
    resume.set()
    await first
    await restore(node, new_name="second")
    assert disks(node, "first") == disks(node, "second") == disks(node)


async def test_restore_leaves_the_reserve_free(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    await back_up(node)
    set_space(monkeypatch, 2 * DATA_BYTES, DATA_BYTES + 1)
    assert "--free-disk" in (await expect_error(restore(node, new_name="back"))).message


async def test_reserve_is_a_share_of_the_mount_that_has_the_vm_directories(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    await node.until(lambda: node.state.rooms)
    statvfs, paths = os.statvfs, DiskPaths(node.state, *node.state.rooms, Layout(node.root))
    one_gib = os.statvfs_result((1 << 20, 1 << 20, *[1024] * 8))
    vms = paths.layout("").vms
    monkeypatch.setattr(os, "statvfs", lambda path: one_gib if path == vms else statvfs(path))
    assert await reserve_bytes(paths, "") == 51 << 20


async def test_live_copy_waits_for_space_and_rate_while_the_guest_reads(
    node: InProcessNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("TICK_SECONDS", "REPORT_SECONDS"):
        monkeypatch.setattr(session, name, 0.05)
    monkeypatch.setattr(session, "RETRY_SECONDS", (0.1,))
    budget, head = node.node.bulk, content.DiskContent(paths(node)[0]).read(0, 8 * BLOCK)
    await back_up(node)
    await begin(node, new_name="back")
    async with budget.job(JobKind.CLONE):
        total_bytes = shutil.disk_usage(node.root).total
        current_job().claim(node.root.stat().st_dev, total_bytes, 2 * total_bytes)
        await node.until(lambda: "Running jobs need" in copy_error(node, "back"))
        hold(node, "")
        assert copied_bytes(node, "restore") == 0
        budget.rate.bytes_per_second = 1
    await until(budget.rate._turn.locked, "the copy waits for the rate limit")
    assert await read_export(node, "back", 0, len(head)) == head
    await node.stop()
    await node.start()
    await finish(node, "back")
    assert disks(node, "back") == disks(node)
