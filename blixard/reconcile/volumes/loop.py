"""The control loop for a node's volumes, with one worker per volume.

An idle volume is checked when the daemon starts and whenever its revision changes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import structlog
from msgspec.structs import replace

from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.model.command import Body, RemoveVolume, ReportVolume
from blixard.model.errors import BlixardError, Code
from blixard.model.volume import VolumeRecord, VolumeReport, VolumeState
from blixard.reconcile.ports import Ports
from blixard.state import failover
from blixard.state.vm.clones import awaits_copy

_log = structlog.get_logger(__name__)

RETRY_SECONDS = (0.5, 1.0, 2.0, 5.0, 10.0, 30.0)
"""How long to wait after the first failure, the second, and so on."""


class VolumeLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(self, ports: Ports, *, on_failure: Callable[[BaseException], None]) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._workers: dict[str, _Worker] = {}
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Start the loop. The backend must be open."""
        self._task = spawn(self._follow(), name="volumes", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop between steps. File operations in progress run to completion."""
        await cancel_and_wait(self._task)
        await asyncio.gather(*(worker.close() for worker in self._workers.values()))
        self._workers.clear()

    async def _follow(self) -> None:
        known: dict[str, int] = {}
        async for _ in self._ports.watch(lambda: (self._ports.state().volumes,)):
            volumes = self._ports.state().volumes
            local = {v.uuid: v for v in volumes.values() if v.node == self._ports.node}
            for uuid, volume in local.items():
                if known.get(uuid) != volume.revision:
                    self._ring(volume)
            for uuid in known.keys() - local.keys():
                await self._workers.pop(uuid).close()
            known = {uuid: volume.revision for uuid, volume in local.items()}

    def _ring(self, volume: VolumeRecord) -> None:
        worker = self._workers.get(volume.uuid)
        if worker is None:
            worker = _Worker(volume, self._ports, on_failure=self._on_failure)
            self._workers[volume.uuid] = worker
        worker.bell.set()


class _Worker:
    """Reconciles one volume until closed."""

    def __init__(
        self, volume: VolumeRecord, ports: Ports, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._name, self._uuid = volume.name, volume.uuid
        self._ports = ports
        self.bell = asyncio.Event()
        self._task = spawn(self._run(), name=f"volume {self._name}", on_failure=on_failure)

    async def close(self) -> None:
        await cancel_and_wait(self._task)

    async def _run(self) -> None:
        failures = 0
        while True:
            await self._rung(failures)
            volume = self._ports.state().volumes.get(self._name)
            if volume is None or volume.uuid != self._uuid:
                continue  # The volume is gone, and the loop will close this worker.
            try:
                async with self._ports.places:
                    await self._work(volume)
                failures = 0
            except BlixardError as error:
                failures += 1
                _log.warning("volume step failed", volume=self._name, error=str(error))
                await self._say(volume, error)

    async def _rung(self, failures: int) -> None:
        seconds = RETRY_SECONDS[min(failures, len(RETRY_SECONDS)) - 1] if failures else None
        try:
            async with asyncio.timeout(seconds):
                await self.bell.wait()
        except TimeoutError:
            return
        self.bell.clear()  # Cleared before the work, so that no wake-up is lost.

    async def _work(self, volume: VolumeRecord) -> None:
        """Create, grow or remove the volume's file as needed, and report the result."""
        files = self._ports.volumes
        if volume.deleting:
            await files.remove(volume)
            await self._propose(RemoveVolume(name=volume.name, uuid=volume.uuid))
            return
        if awaits_copy(self._ports.state(), volume.name):
            return  # The volume's revision changes when the clone is complete.
        if failover.awaits_copy(self._ports.state(), volume.node, volume.name):
            return  # The volume's revision changes when the failover is complete.
        size_mib = await files.make(volume)
        if size_mib < volume.size_mib:
            await files.grow(volume, self._holder)
            size_mib = await files.make(volume)
        report = VolumeReport(state=VolumeState.READY, size_mib=size_mib)
        if report != volume.report:
            await self._propose(ReportVolume(name=volume.name, uuid=volume.uuid, report=report))

    def _holder(self) -> str:
        holder = self._ports.state().volume_holder(self._name)
        return "" if holder is None else holder.uuid

    async def _say(self, volume: VolumeRecord, error: BlixardError) -> None:
        """Report an error in the volume's status. The work is retried in any case."""
        transient = error.code in {Code.UNAVAILABLE, Code.CONFLICT}
        state = volume.report.state if transient else VolumeState.FAILED
        report = replace(volume.report, state=state, message=error.message)
        if report == volume.report or volume.deleting:
            return
        try:
            await self._propose(ReportVolume(name=volume.name, uuid=volume.uuid, report=report))
        except BlixardError as report_error:
            _log.warning(
                "failed to report volume status", volume=self._name, error=str(report_error)
            )

    async def _propose(self, body: Body) -> None:
        outcome = await self._ports.propose(body)
        if outcome.code is not None:
            _log.info("report superseded", volume=self._name, reason=outcome.message)
