"""Corrects the clock of a guest that was paused, saved or reverted to a snapshot."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

from blixard.hypervisor.qga import shell
from blixard.hypervisor.qga.scripts import SET_CLOCK
from blixard.hypervisor.qga.session import AgentRefusedError, AgentSession

SECOND_NS = 1_000_000_000
LAG_SECONDS_MIN = 1.0
"""A smaller lag is left to the guest's own time service."""


async def sync_clock(session: AgentSession, now_ns: Callable[[], int] = time.time_ns) -> float:
    """Advance a guest clock that is behind the host's. Return the lag in seconds.

    Raises the session's errors, and AgentRefusedError if the guest does not allow its clock to be
    set.
    """
    guest_ns = await session.execute("guest-get-time", {}, int)
    lag_seconds = (now_ns() - guest_ns) / SECOND_NS
    if lag_seconds < LAG_SECONDS_MIN:
        return 0.0
    try:
        await session.execute("guest-set-time", {"time": now_ns()}, dict[str, Any])
    except AgentRefusedError:
        # guest-set-time needs the hwclock program, which many Linux guests lack.
        result = await shell.run(session, SET_CLOCK, str(now_ns() // SECOND_NS))
        if result.status:
            raise AgentRefusedError(
                session.name, "guest-set-time", shell.describe_failure(result)
            ) from None
    return lag_seconds
