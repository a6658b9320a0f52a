"""Lets a test decide when an in-process node samples usage."""

from __future__ import annotations

import pytest

from blixard.usage.recorder import UsageRecorder


@pytest.fixture(autouse=True)
def manual_sampling(monkeypatch: pytest.MonkeyPatch) -> None:
    """Turn the sampling timer off in each test of the module that imports this fixture."""

    async def no_timer(recorder: UsageRecorder) -> None:
        pass

    monkeypatch.setattr(UsageRecorder, "_sample_periodically", no_timer)


async def take_samples(recorder: UsageRecorder) -> None:
    """Sample twice, because the first reading of the host is only a baseline."""
    await recorder.sample()
    await recorder.sample()
