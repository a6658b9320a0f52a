"""The stages that `api` times run on the state that it makes."""

from __future__ import annotations

from bench.services.api import STAGES
from bench.services.pipeline_stages import measure


def test_each_stage_runs() -> None:
    timed = measure(batches=1, calls=1)
    assert all(timed[f"{stage}_microseconds"] > 0 for stage in STAGES)
