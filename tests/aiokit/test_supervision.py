"""A supervised task runs again after an error, but not after its cancellation."""

from __future__ import annotations

import asyncio

import pytest

from blixard.aiokit import supervision
from blixard.aiokit.tasks import cancel_and_wait


async def test_task_runs_again_until_it_returns(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(supervision, "RESTART_SECONDS", 0.0)
    failures: list[BaseException] = []

    async def work() -> None:
        if len(failures) < 2:
            raise KeyError("bug")

    await supervision.spawn_restarting(work, name="loop", on_failure=failures.append)
    assert [str(failure) for failure in failures] == ["loop: KeyError('bug')"] * 2


async def test_error_during_the_cancellation_does_not_restart_the_task() -> None:
    started = asyncio.Event()

    async def work() -> None:
        started.set()
        try:
            await asyncio.Event().wait()
        finally:
            raise KeyError("bug")

    task = supervision.spawn_restarting(work, name="loop", on_failure=print)
    await started.wait()
    await cancel_and_wait(task)
    assert task.cancelled()
