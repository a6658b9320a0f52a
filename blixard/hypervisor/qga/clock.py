"""Corrects the clock of a guest that was paused, saved or reverted to a snapshot."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

from blixard.hypervisor.qga import shell
from blixard.hypervisor.qga.link import Link, Refused
from blixard.hypervisor.qga.scripts import SET_CLOCK

SECOND_NS = 1_000_000_000
BEHIND_SECONDS = 1.0
"""A smaller lag is left to the guest's own time service."""


async def catch_up(link: Link, now_ns: Callable[[], int] = time.time_ns) -> float:
    """Advance a guest clock that is behind the host's. Return the lag in seconds.

    The clock is never set back, because the guest's time may be more accurate than the host's.
    Raises the link's errors, and Refused if the guest does not allow its clock to be set.
    """
    guest_ns = await link.ask("guest-get-time", {}, int)
    behind = (now_ns() - guest_ns) / SECOND_NS
    if behind < BEHIND_SECONDS:
        return 0.0
    try:
        await link.ask("guest-set-time", {"time": now_ns()}, dict[str, Any])
    except Refused:
        # guest-set-time needs the hwclock program, which many Linux guests lack.
        result = await shell.run(link, SET_CLOCK, str(now_ns() // SECOND_NS))
        if result.status:
            raise Refused(link.name, "guest-set-time", shell.why(result)) from None
    return behind
