"""Reconnects this node's guests after another program has deleted and recreated their bridge."""

from __future__ import annotations

import asyncio

import structlog

from blixard.aiokit.wakeup import wait_for_event
from blixard.hypervisor.contract.backend import Backend
from blixard.hypervisor.networks.events import watch_links
from blixard.model.errors import BlixardError

_log = structlog.get_logger(__name__)

CHECK_SECONDS = 30.0
SETTLE_SECONDS = 1.0
"""The pause after a change of a device, in which the other program can complete the bridge."""


class TapLoop:
    """Needs no quorum. `disconnected` has the cause for each guest that stays cut off, by UUID."""

    def __init__(self) -> None:
        self.disconnected: dict[str, str] = {}

    async def run(self, backend: Backend) -> None:
        """Run until cancelled."""
        changed = asyncio.Event()
        with watch_links(changed.set):
            while True:
                changed.clear()
                try:
                    self.disconnected = await backend.reattach_taps()
                except BlixardError as error:
                    _log.info("failed to check the tap devices", error=str(error))
                await wait_for_event(changed, CHECK_SECONDS)
                await asyncio.sleep(SETTLE_SECONDS)
