"""Reports the PCI and USB devices of this node's host to the cluster."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

import structlog

from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_all
from blixard.model.errors import BlixardError
from blixard.model.replicated.devices import ReportDevices
from blixard.reconcile.ports import ReconcilePorts

_log = structlog.get_logger(__name__)

INTERVAL_SECONDS = 10.0


async def report_devices(ports: ReconcilePorts) -> bool:
    """Report the host's devices if they have changed. Log a failure, and return False for it."""
    state = ports.state()
    if ports.node not in state.nodes:
        return True
    try:
        devices = await ports.backend.host_devices()
        if devices != ports.state().devices.get(ports.node, ()):
            await ports.propose(ReportDevices(devices=devices))
    except BlixardError as error:
        _log.info("failed to report the host's devices", error=str(error))
        return False
    return True


class DeviceLoop:
    """Repeats the report, because devices are plugged in and out while the host runs."""

    def __init__(
        self, ports: ReconcilePorts, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._tasks: list[asyncio.Task[None]] = []
        self.reported_at = 0.0
        """The monotonic time at which the last check began whose result the cluster has, or 0."""

    def start(self) -> None:
        """Start the loop."""
        self._tasks.append(spawn_restarting(self._run, name="devices", on_failure=self._on_failure))

    async def close(self) -> None:
        """Stop the loop."""
        await cancel_all(*self._tasks)

    async def _run(self) -> None:
        while True:
            started_at = time.monotonic()
            if await report_devices(self._ports):
                self.reported_at = started_at
            await asyncio.sleep(INTERVAL_SECONDS)
