"""A guest that a backup left frozen is thawed even if libvirtd is slow at first."""

from __future__ import annotations

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

pytest.importorskip("libvirt", reason="the Python binding of libvirt is not installed")

from blixard.hypervisor.host.keyed_queue import KeyedQueue
from blixard.hypervisor.libvirt.checkpoints import jobs
from blixard.model.errors import BlixardError, Code


async def test_listing_the_frozen_guests_is_retried_after_a_timeout(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(jobs, "CLEANUP_RETRY_SECONDS", 0.0)
    connection, guest_pool = AsyncMock(), AsyncMock()
    connection.call.side_effect = [BlixardError(Code.UNAVAILABLE, "timed out"), ["frozen"]]
    backup_jobs = jobs.BackupJobs(connection, guest_pool, KeyedQueue(), "owner", tmp_path)
    backup_jobs.open()
    assert backup_jobs._cleanup_task is not None
    await asyncio.wait({backup_jobs._cleanup_task})
    assert [call.args[0] for call in guest_pool.call.await_args_list] == ["thaw domain frozen"]
