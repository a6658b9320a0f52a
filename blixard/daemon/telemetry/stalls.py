"""Reports the stalls of the daemon's event loop in the log, the metrics and the observations."""

from __future__ import annotations

from functools import partial

import structlog

from blixard.aiokit.stalls import NOT_SCHEDULED, Stall, StallDetector
from blixard.model.requests import LoopStall
from blixard.observability.loop_stalls import LoopStalls

_log = structlog.get_logger(__name__)

STALL_SECONDS = 1.0
"""The shortest election timeout with the default settings."""


def detect_stalls(stalls: LoopStalls) -> StallDetector:
    """Start probing the running loop. The caller must close the detector."""
    return StallDetector(partial(_report, stalls), "blixard.")


def _report(stalls: LoopStalls, stall: Stall) -> None:
    stalls.delay.observe(stall.seconds)
    if not stall.cause:
        return
    log = _log.bind(
        seconds=round(stall.seconds, 3),
        cpu_seconds=round(stall.cpu_seconds, 3),
        cause=stall.cause,
        caller=stall.caller,
    )
    if stall.seconds < STALL_SECONDS:
        log.debug("event loop delayed")
        return
    log.warning("event loop stalled")
    stalls.record(
        LoopStall(
            duration_ms=round(stall.seconds * 1000),
            cpu_ms=round(stall.cpu_seconds * 1000),
            cause=stall.cause,
            is_caused_by_host=stall.cause == NOT_SCHEDULED,
        )
    )
