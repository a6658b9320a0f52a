"""The driver of one node's volumes: woken by changes of the state, one worker a volume.

A volume at rest is looked at when the daemon starts and whenever a caller changes it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import structlog
from msgspec.structs import replace

from blixard.aiokit.tasks import spawn
from blixard.model.command import Body, RemoveVolume, ReportVolume
from blixard.model.errors import BlixardError, Code
from blixard.model.volume import VolumeRecord, VolumeReport, VolumeState
from blixard.reconcile.ports import Ports
from blixard.state import vm_recoveries
from blixard.state.clones import awaits_copy

_log = structlog.get_logger(__name__)

RETRY_SECONDS = (0.5, 1.0, 2.0, 5.0, 10.0, 30.0)
"""How long to wait after the first failure, the second, and so on."""


class VolumeLoop:
    """Runs until closed. `on_failure` hears of a defect in the loop itself."""

    def __init__(self, ports: Ports, *, on_failure: Callable[[BaseException], None]) -> None:
        self._ports = ports
        self._on_failure = on_failure
        self._workers: dict[str, _Worker] = {}
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Begin; the backend must be open."""
        self._task = spawn(self._follow(), name="volumes", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop between steps; what a step has begun reaches its end."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait({self._task})
        await asyncio.gather(*(worker.close() for worker in self._workers.values()))
        self._workers.clear()

    async def _follow(self) -> None:
        known: dict[str, int] = {}
        async for _ in self._ports.watch(lambda: (self._ports.state().volumes,)):
            volumes = self._ports.state().volumes
            ours = {v.uuid: v for v in volumes.values() if v.node == self._ports.node}
            for uuid, volume in ours.items():
                if known.get(uuid) != volume.revision:
                    self._ring(volume)
            for uuid in known.keys() - ours.keys():
                await self._workers.pop(uuid).close()
            known = {uuid: volume.revision for uuid, volume in ours.items()}

    def _ring(self, volume: VolumeRecord) -> None:
        worker = self._workers.get(volume.uuid)
        if worker is None:
            worker = _Worker(volume, self._ports, on_failure=self._on_failure)
            self._workers[volume.uuid] = worker
        worker.bell.set()


class _Worker:
    """Works for one volume until closed."""

    def __init__(
        self, volume: VolumeRecord, ports: Ports, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._name, self._uuid = volume.name, volume.uuid
        self._ports = ports
        self.bell = asyncio.Event()
        self._task = spawn(self._run(), name=f"volume {self._name}", on_failure=on_failure)

    async def close(self) -> None:
        self._task.cancel()
        await asyncio.wait({self._task})

    async def _run(self) -> None:
        failures = 0
        while True:
            await self._rung(failures)
            volume = self._ports.state().volumes.get(self._name)
            if volume is None or volume.uuid != self._uuid:
                continue  # gone; the loop closes this worker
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
        self.bell.clear()  # before the look, so that no ring is lost

    async def _work(self, volume: VolumeRecord) -> None:
        """Look, do what is left to do, and report."""
        files = self._ports.volumes
        if volume.deleting:
            await files.remove(volume)
            await self._propose(RemoveVolume(name=volume.name, uuid=volume.uuid))
            return
        if awaits_copy(self._ports.state(), volume.name):
            return  # its revision changes when the clone is made
        if vm_recoveries.awaits_copy(self._ports.state(), volume.node, volume.name):
            return  # and when the VM has its disks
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
        """Report why it was not done; it is tried again in any case."""
        passing = error.code in {Code.UNAVAILABLE, Code.CONFLICT}
        state = volume.report.state if passing else VolumeState.FAILED
        report = replace(volume.report, state=state, message=error.message)
        if report == volume.report or volume.deleting:
            return
        try:
            await self._propose(ReportVolume(name=volume.name, uuid=volume.uuid, report=report))
        except BlixardError as unsaid:
            _log.warning("cannot report", volume=self._name, error=str(unsaid))

    async def _propose(self, body: Body) -> None:
        outcome = await self._ports.propose(body)
        if outcome.code is not None:
            _log.info("report superseded", volume=self._name, reason=outcome.message)
