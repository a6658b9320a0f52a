"""The stall detector names what keeps the loop from running."""

from __future__ import annotations

import asyncio
import time
from contextlib import closing

import pytest

from blixard.aiokit.pacing import paced
from blixard.aiokit.stalls import NOT_SCHEDULED, PROBE_SECONDS, Stall, StallDetector, explain
from blixard.aiokit.turn_queue import Work


async def block(detector: StallDetector) -> None:
    started = time.monotonic()
    while len(detector._samples) * PROBE_SECONDS <= (time.monotonic() - started) / 2:
        time.sleep(PROBE_SECONDS)  # the stall under test


@pytest.mark.parametrize(
    ("work", "activity"),
    [(Work("token:ci", "ListVms"), "the call ListVms"), (Work(), "background work")],
)
async def test_stall_names_its_call_and_function(work: Work, activity: str) -> None:
    probes: asyncio.Queue[Stall] = asyncio.Queue()
    with closing(StallDetector(probes.put_nowait, __name__)) as detector:
        await paced(block(detector), work)
        stall = await probes.get()
    assert (stall.cause, stall.caller) == (f"{activity} in {__name__}.block", work.caller)


@pytest.mark.parametrize(
    ("cpu_seconds", "collected", "cause"),
    [(0.1, True, NOT_SCHEDULED), (3, True, "garbage collection"), (3, False, "native code")],
)
def test_stall_that_also_stopped_the_detector(
    cpu_seconds: float, collected: bool, cause: str
) -> None:
    late_sample = [("an innocent call", "")]
    assert cause in explain(Stall(3, cpu_seconds), late_sample, collected=collected).cause
