"""Switching a guest off for its move, as its VM's stop would, but never by force."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress

from blixard.reconcile.plan import ACPI_REPEAT_SECONDS, is_off
from blixard.vm.backend import Backend


async def shut_down(
    backend: Backend,
    uuid: str,
    *,
    patience: float,
    wanted: Callable[[], bool],
    forced: Callable[[], bool],
    changed: asyncio.Event,
) -> bool:
    """Press the power button until the guest is off; False where it does not heed that.

    A button that was pressed cannot be let go: where the guest is to stay on after all, the end of
    this is waited for too, so that whoever asked can start it again.

    :param patience: seconds to wait at most.
    :param wanted: whether the guest still is to be off.
    :param forced: whether a forced stop is pending, which must not wait for the guest.
    :param changed: set when something has happened to it.
    """
    now, pressed = time.monotonic, float("-inf")
    until = now() + patience
    while (seen := await backend.observe(uuid)) is not None and not is_off(seen):
        if now() >= until or forced():
            return False
        if wanted() and now() - pressed >= ACPI_REPEAT_SECONDS:
            await backend.shutdown(uuid)
            pressed = now()
        changed.clear()
        with suppress(TimeoutError):
            async with asyncio.timeout(min(ACPI_REPEAT_SECONDS, max(until - now(), 0))):
                await changed.wait()
    return True
