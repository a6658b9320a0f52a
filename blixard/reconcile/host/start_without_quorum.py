"""Starts VMs without quorum at an operator's request, and audits those starts later.

Each start is first recorded in a local file, and is proposed to the log once quorum returns.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

import msgspec
import structlog

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import cancel_and_wait, spawn
from blixard.hypervisor.host.files import file_errors, write_private
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.commands import NoteGuestAccess
from blixard.model.replicated.records import VmRecord
from blixard.reconcile.ports import ReconcilePorts
from blixard.reconcile.vm.firmware_files import FirmwareFiles
from blixard.reconcile.vm.permits import require_permit

_log = structlog.get_logger(__name__)

RETRY_SECONDS = 5.0

_records_decoder = msgspec.json.Decoder(tuple[NoteGuestAccess, ...])


class NoQuorumStarter:
    """Runs until closed. `on_failure` is called if the background task crashes."""

    def __init__(
        self,
        ports: ReconcilePorts,
        record_path: Path,
        *,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._ports = ports
        self._record_path = record_path
        self._on_failure = on_failure
        self._file_lock = asyncio.Lock()
        self._wakeup = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Start proposing the recorded starts. The consensus engine must have started."""
        self._wakeup.set()
        self._task = spawn(self._run(), name="starts without quorum", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop. The daemon's next start continues from the file."""
        await cancel_and_wait(self._task)

    async def start_vm(self, vm: VmRecord, subject: str) -> None:
        """Start the guest on this node, even if it may be running elsewhere.

        :param subject: who requested the start and when, for the audit log.
        :raises BlixardError: if the hypervisor cannot start the guest, if the start cannot be
            recorded, or if quorum briefly returned and the VM now belongs to another node or is
            being migrated.
        """
        had_permit = vm.uuid in self._ports.permits.epochs
        async with self._ports.vm_locks.lock(vm.uuid):
            await FirmwareFiles.of(self._ports, vm).require("started")
            require_permit(self._ports, vm.uuid)
            try:
                async with self._file_lock:
                    records = await in_thread(self._load_records)
                    await self._save_records(
                        (*records, NoteGuestAccess(uuid=vm.uuid, subject=subject))
                    )
                await self._ports.backend.start(vm.uuid)
            except BlixardError:
                if not had_permit:
                    self._ports.permits.revoke(vm.uuid)
                raise
        _log.warning("started VM without quorum", vm=vm.name, subject=subject)
        self._wakeup.set()

    async def _run(self) -> None:
        while True:
            await self._wakeup.wait()
            self._wakeup.clear()
            if not await self._propose_recorded_starts():
                await asyncio.sleep(RETRY_SECONDS)
                self._wakeup.set()

    async def _propose_recorded_starts(self) -> bool:
        """Propose all recorded starts, and return whether that worked.

        After a crash between a proposal and the update of the file, that start is proposed twice.
        """
        async with self._file_lock:
            records = await in_thread(self._load_records)
            try:
                while records:
                    await self._propose_start(records[0])
                    records = records[1:]
                    await self._save_records(records)
            except BlixardError:
                return False
        return True

    async def _propose_start(self, record: NoteGuestAccess) -> None:
        outcome = await self._ports.propose(record)
        if outcome.code is Code.PERMISSION_DENIED:
            _log.error(
                "possible split brain: a VM that was started here without quorum belongs to "
                "another node",
                uuid=record.uuid,
                reason=outcome.message,
            )

    def _load_records(self) -> tuple[NoteGuestAccess, ...]:
        try:
            return _records_decoder.decode(self._record_path.read_bytes())
        except FileNotFoundError:
            return ()
        except (OSError, msgspec.MsgspecError) as error:
            _log.error("failed to read the record of starts without quorum", error=str(error))
            return ()

    async def _save_records(self, records: tuple[NoteGuestAccess, ...]) -> None:
        with file_errors("cannot record the start without quorum"):
            await in_thread(lambda: write_private(self._record_path, msgspec.json.encode(records)))
