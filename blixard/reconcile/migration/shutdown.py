"""Shuts a guest down for a migration, like a normal stop but never by force."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress

from blixard.hypervisor.contract.backend import Backend
from blixard.reconcile.vm.plan import ACPI_REPEAT_SECONDS, is_off


async def shut_down(
    backend: Backend,
    uuid: str,
    *,
    patience: float,
    wanted: Callable[[], bool],
    forced: Callable[[], bool],
    changed: asyncio.Event,
) -> bool:
    """Press the power button until the guest is off. Return False if it does not shut down.

    A button press cannot be undone. Even if the guest should stay on after all, this function waits
    for the shutdown, so that the caller can start the guest again.

    :param patience: the maximum number of seconds to wait.
    :param wanted: returns whether the guest should still be shut down.
    :param forced: returns whether a forced stop is pending, which must not wait for the guest.
    :param changed: set when the hypervisor reports an event for the guest.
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
