"""Validates policies without a subprocess, for virtual time and for tests of many texts."""

from __future__ import annotations

import msgspec

from blixard.security.cedar_validator import Job, judge
from blixard.security.sandbox import Limits, RunResult


async def validate_in_process(job: Job, limits: Limits) -> RunResult:
    """Replaces `blixard.security.cedar_check._run`."""
    return RunResult(0, msgspec.json.encode(judge(job)), b"")
