"""A node's bulk jobs share one rate, write back continuously, and count each other's space."""

from __future__ import annotations

import asyncio
import errno
import os
from collections import Counter
from pathlib import Path

import pytest

from blixard import syscalls
from blixard.aiokit.tasks import cancel_all
from blixard.hypervisor.bulk.budget import WRITEBACK_BYTES, BulkBudget, JobKind, current_job
from blixard.hypervisor.disks.clone import check_free_space
from blixard.hypervisor.disks.copy import copy_file
from blixard.hypervisor.storage.copying import keep_going
from blixard.model.errors import BlixardError, Code
from tests.support.simulation.loop import VirtualLoop
from tests.support.tasks import start_task

MIB = 1 << 20
RATE, SECONDS = 100 * MIB, 10


def copied_by_kind(*jobs: tuple[JobKind, int]) -> dict[str, float]:
    """Run endless jobs with the given step sizes, and return each kind's share of the rate."""
    copied = Counter[str]()
    budget = BulkBudget(RATE, lambda kind, count, _: copied.update({kind: count}))

    async def copy(kind: JobKind, step_bytes: int) -> None:
        async with budget.job(kind):
            while True:
                await current_job().advance(step_bytes)

    async def run() -> None:
        tasks = [start_task(copy(*job)) for job in jobs]
        await asyncio.sleep(SECONDS)
        await cancel_all(*tasks)

    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        runner.run(run())
    return {kind: count / RATE / SECONDS for kind, count in copied.items()}


def test_one_job_gets_the_whole_rate() -> None:
    assert copied_by_kind((JobKind.CLONE, 4 * MIB)) == pytest.approx({"clone": 1}, abs=0.05)


def test_many_large_jobs_leave_half_of_the_rate_to_replication() -> None:
    large = [(JobKind.RESTORE, 4 * MIB), (JobKind.BACKUP, 4 * MIB)] * 5
    assert copied_by_kind(*large, (JobKind.REPLICATION, MIB)) == pytest.approx(
        {"restore": 0.25, "backup": 0.25, "replication": 0.5}, abs=0.05
    )


async def test_work_outside_a_job_is_exempt() -> None:
    async with BulkBudget(1).job(JobKind.CLONE):
        assert current_job().bytes_per_second == 1
    await current_job().advance(MIB)
    assert current_job().bytes_per_second == 0


async def test_copy_writes_back_before_it_ends_and_fails_if_that_fails(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (source := tmp_path / "source").write_bytes(b"\1" * 3 * WRITEBACK_BYTES)
    monkeypatch.setattr("blixard.hypervisor.disks.copy._FICLONE", 0)  # A reflink writes no data.
    sizes, write_back = [], syscalls.write_back

    def record(fd: int) -> None:
        write_back(fd)
        sizes.append(round(os.fstat(fd).st_blocks * 512 / WRITEBACK_BYTES))
        if len(sizes) == 4:
            raise OSError(errno.EIO, os.strerror(errno.EIO))

    monkeypatch.setattr(syscalls, "write_back", record)
    async with BulkBudget().job(JobKind.CLONE):
        assert await copy_file(source, tmp_path / "copy", keep_going)
        assert sizes == [1, 2, 3]
        with pytest.raises(BlixardError, match="Input/output error"):
            await copy_file(source, tmp_path / "failed", keep_going)
    assert not list(tmp_path.glob("failed*"))


async def test_claim_shrinks_as_the_job_writes_and_ends_with_the_job(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    budget, file = BulkBudget(), tmp_path / "disk"

    def statvfs(_: Path) -> os.statvfs_result:
        free_mib = 10 - (file.stat().st_size // MIB if file.exists() else 0)
        return os.statvfs_result((MIB, MIB, 10, free_mib, free_mib, 0, 0, 0, 0, 255))

    async def fits(mebibytes: int) -> bool:
        async with budget.job(JobKind.MOVE):
            try:
                check_free_space(tmp_path, mebibytes * MIB, 0)
            except BlixardError as error:
                return not (error.code is Code.RESOURCE_EXHAUSTED and "Running jobs" in str(error))
            return True

    monkeypatch.setattr(os, "statvfs", statvfs)
    async with budget.job(JobKind.CLONE), current_job().writing(file):
        check_free_space(tmp_path, 6 * MIB, 0)
        assert (await fits(4), await fits(5)) == (True, False)
        file.write_bytes(os.urandom(4 * MIB))
        await current_job().advance(4 * MIB)
        assert (await fits(4), await fits(5)) == (True, False)
    assert await fits(6)
