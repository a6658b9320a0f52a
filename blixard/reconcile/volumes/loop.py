"""The control loop for a node's volumes, with one worker per volume.

An idle volume is checked when the daemon starts and whenever its revision changes.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

import structlog
from msgspec import UNSET
from msgspec.structs import replace

from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.replicated.commands import Body, EndVolumeMove, RemoveVolume, ReportVolume
from blixard.model.volume import VolumeRecord, VolumeReport, VolumeState
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.disk_moves import RETRY_SECONDS as MOVE_RETRY_SECONDS
from blixard.reconcile.vm.disk_moves import WAIT_SECONDS, DiskMover, has_work
from blixard.reconcile.vm.pool_files import remove_disk
from blixard.reconcile.vm.snapshots import TRANSIENT_CODES
from blixard.reconcile.volumes.moves import VolumeMoves
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Resource
from blixard.state.pools.disks import problem_on, volume_disk
from blixard.state.vm.volume_moves import pending_move

_log = structlog.get_logger(__name__)

RETRY_SECONDS = (0.5, 1.0, 2.0, 5.0, 10.0, 30.0)
"""How long to wait after the first failure, the second, and so on."""


class VolumeLoop:
    """Runs until closed. `on_failure` is called if the loop itself crashes."""

    def __init__(
        self,
        ports: ReconcilePorts,
        moves: VolumeMoves,
        *,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._ports = ports
        self._moves = moves
        self._on_failure = on_failure
        self._workers: dict[str, _VolumeWorker] = {}
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Start the loop. The hypervisor backend must be open."""
        self._task = spawn(self._watch_state(), name="volumes", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop between steps. File operations in progress run to completion."""
        await cancel_and_wait(self._task)
        await asyncio.gather(*(worker.close() for worker in self._workers.values()))
        self._workers.clear()
        await self._moves.close()

    async def _watch_state(self) -> None:
        revisions: dict[str, tuple[object, ...]] = {}
        state, usable = self._ports.state, set[str]()
        async for _ in self._ports.watch(lambda: (state().volumes, state().pools)):
            volumes, pools, before = state().volumes, state().pools, usable
            usable = {name for name in pools if not problem_on(pools[name], self._ports.node)}
            # The workers of an unavailable pool may be waiting for a distant retry.
            returned = usable - before
            local = {v.uuid: v for v in volumes.values() if v.node == self._ports.node}
            for uuid, volume in local.items():
                if revisions.get(uuid) != _version(volume) or volume.location.pool in returned:
                    self._wake_worker(volume)
            for uuid in revisions.keys() - local.keys():
                await self._workers.pop(uuid).close()
            for volume in volumes.values():
                if volume.left_on:
                    self._moves.clean_up(volume)
            revisions = {uuid: _version(volume) for uuid, volume in local.items()}

    def _wake_worker(self, volume: VolumeRecord) -> None:
        worker = self._workers.get(volume.uuid)
        if worker is None:
            worker = _VolumeWorker(volume, self._ports, self._moves, on_failure=self._on_failure)
            self._workers[volume.uuid] = worker
        worker.wakeup.set()


def _version(volume: VolumeRecord) -> tuple[object, ...]:
    """Return what wakes a worker. The attached VM's worker can report a loss or its end."""
    return volume.revision, volume.report.lost is True, volume.deleting and volume.left_on


class _VolumeWorker:
    """Reconciles one volume until closed."""

    def __init__(
        self,
        volume: VolumeRecord,
        ports: ReconcilePorts,
        moves: VolumeMoves,
        *,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._name, self._uuid = volume.name, volume.uuid
        self._ports = ports
        self._moves = moves
        self._retry_move_at = 0.0
        self.wakeup = asyncio.Event()
        self._mover = DiskMover(ports)
        self._task = spawn_restarting(
            self._run, name=f"worker of volume {self._name}", on_failure=on_failure
        )

    async def close(self) -> None:
        await cancel_and_wait(self._task)

    async def _run(self) -> None:
        failures = 0
        wait: float | None = None
        self.wakeup.set()  # After a restart, no other event may follow.
        while True:
            await self._wait_for_wakeup(failures, wait)
            volume = self._ports.state().volumes.get(self._name)
            if volume is None or volume.uuid != self._uuid:
                continue  # The volume is gone, and the loop will close this worker.
            try:
                wait = await self._run_round(volume)
                failures = 0
            except BlixardError as error:
                failures += 1
                _log.warning("volume step failed", volume=self._name, error=str(error))
                await self._report_error(volume, error)

    async def _run_round(self, volume: VolumeRecord) -> float | None:
        """Reconcile and move the volume. Return the seconds until the next round, if one is due."""
        ports, disk = self._ports, volume_disk(volume)
        is_own_move = (
            has_work(disk) or disk.location.target is not None
        ) and not self._attached_vm()
        if is_own_move and not volume.deleting and await self._mover.settle([disk], None):
            return 0.0
        if not volume.deleting:
            await ports.pools.require_own([disk])
        async with ports.pools.slots([disk]) or ports.slots:
            await self._reconcile(volume)
        if volume.deleting:
            return WAIT_SECONDS if volume.left_on else None
        if volume.move:
            return await self._move_to_node(volume)
        if not has_work(disk):
            return None
        # An attached volume is moved by its VM's worker. Check again later, because the volume may
        # be detached before that move.
        return await self._mover.advance([disk], None) if is_own_move else WAIT_SECONDS

    async def _move_to_node(self, volume: VolumeRecord) -> float:
        """Copy the volume to its target node. Return the seconds until the next round."""
        end = EndVolumeMove(volume.name, volume.uuid, volume.revision)
        if (move := pending_move(self._ports.state(), volume)) is None:
            await self._propose(end)
        elif not move.error or time.monotonic() >= self._retry_move_at:
            try:
                if await self._send_until_woken(volume, move.target):
                    await self._propose(replace(end, moved=True))
            except BlixardError as error:
                _log.warning("failed to move a volume", volume=self._name, error=str(error))
                delay = 0.0 if error.code in TRANSIENT_CODES else MOVE_RETRY_SECONDS
                self._retry_move_at = time.monotonic() + delay
                if error.message != move.error:
                    await self._propose(replace(end, error=error.message))
        return WAIT_SECONDS

    async def _send_until_woken(self, volume: VolumeRecord, target: str) -> bool:
        """Return False if the volume has changed, which makes the copy useless."""

        async def try_send() -> BlixardError | None:
            try:
                await self._moves.send(volume, target)
            except BlixardError as error:
                return error
            return None

        async with asyncio.TaskGroup() as group:
            send, woken = group.create_task(try_send()), group.create_task(self.wakeup.wait())
            await asyncio.wait((send, woken), return_when=asyncio.FIRST_COMPLETED)
            send.cancel()
            woken.cancel()
        if not send.cancelled() and (error := send.result()):
            raise error
        return not send.cancelled()

    async def _wait_for_wakeup(self, failures: int, seconds: float | None) -> None:
        if failures:
            seconds = RETRY_SECONDS[min(failures, len(RETRY_SECONDS)) - 1]
        try:
            async with asyncio.timeout(seconds):
                await self.wakeup.wait()
        except TimeoutError:
            return
        self.wakeup.clear()  # Cleared before the work, so that no wake-up is lost.

    async def _reconcile(self, volume: VolumeRecord) -> None:
        """Create, grow or remove the volume's file as needed, and report the result."""
        files = self._ports.volumes
        if volume.deleting:
            await remove_disk(self._ports, volume_disk(volume))
            # Without the record, the other nodes would not know that they may delete their copies.
            if not any(node in self._ports.state().nodes for node in volume.left_on or ()):
                await self._propose(RemoveVolume(name=volume.name, uuid=volume.uuid))
            return
        vm = self._ports.state().vm_by_volume(volume.name)
        is_reserved = volume.name in vm_activities.reserved([vm], Resource.VOLUME_FILE)
        # During a live copy, the guest can use the volume before its file exists.
        if is_reserved and vm is not None and (vm.recovering or not vm.live_copy):
            return  # The volume's revision changes when the activity has provided the file.
        if volume.report.size_mib < volume.size_mib or volume.left_on:
            await self._ports.descriptions.before_volume_change(volume)
        size_mib = volume.size_mib if is_reserved else await files.ensure_exists(volume)
        if size_mib < volume.size_mib:
            await files.grow(volume, self._attached_vm)
            size_mib = await files.ensure_exists(volume)
        report = VolumeReport(state=VolumeState.READY, size_mib=size_mib)
        if report != volume.report:
            await self._propose(ReportVolume(name=volume.name, uuid=volume.uuid, report=report))

    def _attached_vm(self) -> str:
        vm = self._ports.state().vm_by_volume(self._name)
        return "" if vm is None else vm.uuid

    async def _report_error(self, volume: VolumeRecord, error: BlixardError) -> None:
        """Report an error in the volume's status. The work is retried in any case."""
        transient = error.code in {Code.UNAVAILABLE, Code.CONFLICT}
        state = volume.report.state if transient else VolumeState.FAILED
        report = replace(volume.report, state=state, message=error.message)
        if not transient:
            report = replace(report, lost=error.reason == Reason.DISK_LOST or UNSET)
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
