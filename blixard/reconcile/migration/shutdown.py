"""Shuts a guest down for a migration, like a normal stop but never by force."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

from blixard.aiokit.wakeup import wait_for_event
from blixard.hypervisor.contract.backend import Backend
from blixard.reconcile.vm.plan import ACPI_REPEAT_SECONDS, is_off


async def shut_down(
    backend: Backend,
    uuid: str,
    *,
    timeout_seconds: float,
    is_wanted: Callable[[], bool],
    is_forced: Callable[[], bool],
    wakeup: asyncio.Event,
) -> bool:
    """Press the power button until the guest is off. Return False if it does not shut down.

    A button press cannot be undone. This function therefore waits for the shutdown even if
    `is_wanted` becomes False. Once the guest is off, the caller can start it again.

    :param timeout_seconds: the maximum number of seconds to wait.
    :param is_wanted: returns whether the guest should still be shut down.
    :param is_forced: returns whether a forced stop is pending, which must not wait for the guest.
    :param wakeup: set when the hypervisor reports an event for the guest.
    """
    clock, pressed_at = time.monotonic, float("-inf")
    deadline = clock() + timeout_seconds
    while (observed := await backend.observe(uuid)) is not None and not is_off(observed):
        if clock() >= deadline or is_forced():
            return False
        if is_wanted() and clock() - pressed_at >= ACPI_REPEAT_SECONDS:
            await backend.shutdown(uuid)
            pressed_at = clock()
        wakeup.clear()
        await wait_for_event(wakeup, min(ACPI_REPEAT_SECONDS, max(deadline - clock(), 0)))
    return True
