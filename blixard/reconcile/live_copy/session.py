"""Serves the source of each live copy to its guest, and copies the disks in the background.

Neither needs a quorum. The merge runs in the worker of the VM, which holds the lock of the VM.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path

import structlog
from msgspec import UNSET
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.supervision import spawn_restarting
from blixard.aiokit.tasks import cancel_and_wait, cancel_and_wait_all
from blixard.aiokit.wakeup import wait_for_event
from blixard.hypervisor.bulk.budget import JobKind
from blixard.hypervisor.host.files import file_errors, write_private
from blixard.images.streaming.nbd_server import NbdServer
from blixard.model.errors import BlixardError
from blixard.model.live_copy import LiveCopyStatus
from blixard.model.replicated.live_copy import FinishLiveCopy, ReportLiveCopy
from blixard.model.replicated.records import VmRecord
from blixard.model.schedule import MESSAGE_MAX
from blixard.model.vm import Power
from blixard.reconcile.live_copy.guest_reads import DiskExport, GuestReads
from blixard.reconcile.live_copy.job import DraftWriter
from blixard.reconcile.live_copy.source import LiveSource, SourceFactory
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm import live_copy_files as copy_files
from blixard.state.activities import vm_activities
from blixard.state.activities.kinds import Effect
from blixard.state.pools.disks import disks_of

_log = structlog.get_logger(__name__)

TICK_SECONDS = 0.5
REPORT_SECONDS = 5.0
RETRY_SECONDS = (1.0, 2.0, 5.0, 10.0, 30.0)
MERGE_RETRY_SECONDS = 5.0
STALL_SECONDS = 60.0
RELEASE_SECONDS = 15.0


class LiveCopySessions:
    """Implements `LiveCopies`. `wake_vm` is called when a VM's worker has work to do."""

    def __init__(
        self,
        ports: Callable[[], ReconcilePorts],
        open_source: SourceFactory,
        wake_vm: Callable[[str], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._ports, self._open_source = ports, open_source
        self._wake_vm, self._on_failure = wake_vm, on_failure
        self._sessions: dict[str, _Session] = {}

    def start(self) -> None:
        """Continue the copies that were running when the daemon stopped."""
        for vm in self._ports().state().vms_on(self._ports().node):
            if vm.live_copy and not vm.restoring:
                with suppress(BlixardError):  # The VM's worker reports a missing pool.
                    self._ensure(vm)

    async def close(self) -> None:
        """Stop all copies. A guest then pauses at its next read from the source."""
        await cancel_and_wait_all([session.task for session in self._sessions.values()])

    async def wait_if_ended(self, uuid: str) -> None:
        session = self._sessions.get(uuid)
        if session is not None and session.current_vm() is None:
            await asyncio.wait({session.task})
            del self._sessions[uuid]

    async def advance(self, vm: VmRecord) -> None:
        await self.wait_if_ended(vm.uuid)
        if vm.live_copy and not vm_activities.has_effect(vm, Effect.DISCARDS_DISKS):
            await self._ensure(vm).merge(vm)

    async def prepare_boot(self, vm: VmRecord) -> None:
        await self._ensure(vm).prepare_boot()

    def _ensure(self, vm: VmRecord) -> _Session:
        if vm.uuid not in self._sessions:
            source, wake = self._open_source(vm), partial(self._wake_vm, vm.uuid)
            self._sessions[vm.uuid] = _Session(self._ports(), vm, source, wake, self._on_failure)
        return self._sessions[vm.uuid]


class _Session:
    """One live copy. Its task ends when the copy has finished or was cancelled."""

    def __init__(
        self,
        ports: ReconcilePorts,
        vm: VmRecord,
        source: LiveSource,
        wake: Callable[[], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        assert vm.live_copy is not UNSET
        self._ports, self._vm, self._copy = ports, vm, vm.live_copy
        self._source, self._wake = source, wake
        self._files, self._disks = ports.files(vm.uuid), copy_files.copied_disks(ports, vm)
        self._reads = GuestReads(source)
        self._job = DraftWriter(ports.backend, self._files, self._disks, self._reads)
        self._servers: list[NbdServer] = []
        self._serving = asyncio.Lock()
        self._is_copied, self._merged = False, asyncio.Event()
        self._error, self._failed_at, self._merge_at = "", 0.0, 0.0
        self._spawn = partial(
            spawn_restarting, name=f"live copy of VM {vm.name}", on_failure=on_failure
        )
        self.task = self._spawn(self._run)

    def current_vm(self) -> VmRecord | None:
        """Return the VM's newest record, or None if this copy has ended."""
        vm = self._ports.state().vms.get(self._vm.uuid)
        is_current = vm and vm.live_copy and vm.live_copy.id == self._copy.id and not vm.deleting
        return vm if is_current else None

    async def prepare_boot(self) -> None:
        if not self._merged.is_set():
            await self._serve()
            await self._reads.check_before_boot()

    async def merge(self, vm: VmRecord) -> None:
        """Advance the merge if all data has arrived. The guest can keep running after a failure."""
        ports = self._ports
        # The note is read here too, because a crash may have left a pivot to conclude at once.
        self._is_copied = await in_thread(self._files.copied_note.exists) or self._is_copied
        if not self._is_copied or self._merged.is_set() or time.monotonic() < self._merge_at:
            return
        try:
            await ports.pools.require(disks_of(ports.state(), vm))
            directory = str(self._files.directory)
            if await ports.backend.merge_live_disks(vm.uuid, directory, self._disks):
                await copy_files.check_complete(ports, vm, [Path(d.path) for d in self._disks])
                await self._resume_after_error(vm)
                self._merged.set()
            self._error = ""
        except BlixardError as error:
            self._note_failure(error)
            self._merge_at = time.monotonic() + MERGE_RETRY_SECONDS

    async def _run(self) -> None:
        try:
            async with AsyncExitStack() as stack:
                stack.callback(self._close_servers)
                for work in (self._copy_disks, self._keep_guest_running, self._report):
                    stack.push_async_callback(cancel_and_wait, self._spawn(work))
                while self.current_vm() and not self._merged.is_set():
                    if self._is_copied and time.monotonic() >= self._merge_at:
                        self._wake()
                    await wait_for_event(self._merged, TICK_SECONDS)
            try:
                async with asyncio.timeout(RELEASE_SECONDS):
                    await self._source.release()
            except (BlixardError, TimeoutError) as error:
                _log.warning("failed to release a source", vm=self._vm.name, error=str(error))
        finally:
            await self._source.close()
        await self._finish()

    async def _finish(self) -> None:
        while self.current_vm():
            try:
                outcome = await self._ports.propose(FinishLiveCopy(self._vm.uuid, self._copy.id))
                if outcome.code is None:
                    await copy_files.clean_up(self._ports, self._files, self._copy)
                    return
            except BlixardError as error:
                self._note_failure(error)
            await asyncio.sleep(RETRY_SECONDS[0])

    async def _copy_disks(self) -> None:
        failures = 0
        while not self._is_copied and self.current_vm():
            try:
                if await copy_files.needs_data(self._ports, self._vm, self._disks):
                    async with self._ports.bulk.job(JobKind.RESTORE):
                        await self._source.copy(self._job)
                    with file_errors(f"writing {self._files.copied_note}"):
                        await in_thread(partial(write_private, self._files.copied_note, b""))
                self._is_copied, self._error = True, ""
                self._wake()
            except BlixardError as error:
                failures = 0 if self._job.advanced_at > self._failed_at else failures + 1
                self._note_failure(error)
                await asyncio.sleep(RETRY_SECONDS[min(failures, len(RETRY_SECONDS) - 1)])

    async def _keep_guest_running(self) -> None:
        while vm := self.current_vm():
            with suppress(BlixardError):  # The domain or the source is not there yet.
                await self._serve()
                if self._reads.error:
                    await self._reads.repeat_failed()
                    self._wake()
                await self._resume_after_error(vm)
            await asyncio.sleep(TICK_SECONDS)

    async def _resume_after_error(self, vm: VmRecord) -> None:
        """Resume a guest that a failed read has paused.

        QEMU reconnects only when a read fails, so the guest can pause once more after a restart.
        """
        observed = await self._ports.backend.observe(vm.uuid)
        if observed is None or not observed.has_disk_error or observed.is_out_of_space:
            return
        if vm.power is not Power.PAUSED and not await in_thread(self._files.pivot_note.exists):
            _log.info("resuming a guest after a failed read", vm=vm.name)
            await self._ports.backend.resume(vm.uuid)

    async def _serve(self) -> None:
        async with self._serving:
            while (position := len(self._servers)) < len(self._disks):
                await copy_files.check_origin(self._ports, self._vm)
                listener = await self._ports.backend.listen_for_disk(self._vm.uuid, position)
                export = DiskExport(self._reads, position, self._disks[position].size_bytes)
                self._servers.append(NbdServer(listener, export))

    def _close_servers(self) -> None:
        while self._servers:
            self._servers.pop().close()

    async def _report(self) -> None:
        while (vm := self.current_vm()) and vm.live_copy:
            if (status := self._status(vm.live_copy.status)) != vm.live_copy.status:
                with suppress(BlixardError):  # The copy needs no quorum.
                    await self._ports.propose(ReportLiveCopy(vm.uuid, self._copy.id, status))
            await asyncio.sleep(REPORT_SECONDS)

    def _status(self, last: LiveCopyStatus) -> LiveCopyStatus:
        job = self._job
        error = self._reads.error or (self._error if self._failed_at >= job.advanced_at else "")
        is_stalled = time.monotonic() - job.advanced_at > STALL_SECONDS
        if job.total_bytes and is_stalled and not self._is_copied:
            error = error or "no data is arriving from the source"
        if job.total_bytes:
            last = replace(last, done_bytes=job.done_bytes, total_bytes=job.total_bytes)
        return replace(last, merging=self._is_copied, error=error[:MESSAGE_MAX])

    def _note_failure(self, error: BlixardError) -> None:
        if error.message != self._error:
            _log.warning("live copy failed, retrying", vm=self._vm.name, error=str(error))
        self._error, self._failed_at = error.message, time.monotonic()
