"""The cleanup after a backup job is retried, and only a failed retry is logged as a warning."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from structlog.testing import capture_logs

pytest.importorskip("libvirt", reason="the Python binding of libvirt is not installed")

from blixard.hypervisor.host.keyed_queue import KeyedQueue
from blixard.hypervisor.libvirt.checkpoints import jobs
from blixard.model.errors import BlixardError, Code
from tests.support.waiting import until


@pytest.mark.parametrize("failures", [1, 2])
async def test_first_failure_is_no_warning(
    failures: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(jobs, "CLEANUP_RETRY_SECONDS", 0.0)
    connection, guests = AsyncMock(), AsyncMock()
    connection.call.return_value = ["uuid"]
    results = [True, *[BlixardError(Code.INTERNAL, "QEMU is exiting")] * failures, True]
    guests.call.side_effect = results
    backup_jobs = jobs.BackupJobs(connection, guests, KeyedQueue(), "owner", tmp_path)
    with capture_logs() as logs:
        async with backup_jobs.reader_lock.acquire("uuid") as hold:
            await backup_jobs.prepare("uuid", hold)
        await until(lambda: guests.call.await_count == len(results), "the cleanup succeeds")
        await backup_jobs.close()
    assert [entry["log_level"] for entry in logs] == ["warning"] * (failures - 1)
