"""When the result of a probe that ran during the target's preparation is used."""

from __future__ import annotations

import asyncio

import pytest

from blixard.model.errors import BlixardError, Code
from blixard.reconcile.migration import early_probe
from blixard.reconcile.migration.early_probe import EarlyProbe


async def succeed() -> str:
    return "early"


async def fail() -> str:
    raise BlixardError(Code.UNAVAILABLE, "no free ports")


async def probe_again() -> str:
    return "late"


async def test_result_is_used_once() -> None:
    probe = EarlyProbe[str]()
    probe.start(succeed)
    await asyncio.sleep(0)
    assert [await probe.result(probe_again) for _ in range(2)] == ["early", "late"]


async def test_stale_result_is_not_used(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(early_probe, "FRESH_SECONDS", 0.0)
    probe = EarlyProbe[str]()
    probe.start(succeed)
    await asyncio.sleep(0)
    assert await probe.result(probe_again) == "late"


async def test_failure_counts_only_if_the_probe_was_still_running() -> None:
    probe = EarlyProbe[str]()
    probe.start(fail)
    with pytest.raises(BlixardError, match="no free ports"):
        await probe.result(probe_again)
    probe.start(fail)
    await asyncio.sleep(0)
    assert await probe.result(probe_again) == "late"
