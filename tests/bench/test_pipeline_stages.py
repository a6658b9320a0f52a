"""Tests that each pipeline stage of the `api` benchmark runs on the benchmark's state."""

from __future__ import annotations

from bench.services.api import STAGES
from bench.services.pipeline_stages import measure


def test_each_stage_runs() -> None:
    timed = measure(batches=1, calls=1)
    assert all(timed[f"{stage}_microseconds"] > 0 for stage in STAGES)
