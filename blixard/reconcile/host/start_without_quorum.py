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
from blixard.model.command import NoteGuestAccess
from blixard.model.errors import BlixardError, Code
from blixard.model.record import VmRecord
from blixard.reconcile.ports import Ports
from blixard.reconcile.vm.permits import require_permit

_log = structlog.get_logger(__name__)

RETRY_SECONDS = 5.0

_notes = msgspec.json.Decoder(tuple[NoteGuestAccess, ...])


class LoneStarts:
    """Runs until closed. `on_failure` is called if the background task crashes."""

    def __init__(
        self, ports: Ports, note: Path, *, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._ports = ports
        self._note = note
        self._on_failure = on_failure
        self._noting = asyncio.Lock()
        self._noted = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Start proposing the recorded starts. The consensus engine must have started."""
        self._noted.set()
        self._task = spawn(self._run(), name="starts without quorum", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop. The daemon's next start continues from the file."""
        await cancel_and_wait(self._task)

    async def start_vm(self, vm: VmRecord, said: str) -> None:
        """Start the guest on this node, even if it may be running elsewhere.

        :param said: who requested the start and when, for the audit log.
        :raises BlixardError: as `Backend.start`; also if the start cannot be recorded, or if quorum
            briefly returned and gave the VM to another node or to an operation.
        """
        had_permit = vm.uuid in self._ports.permits.epochs
        async with self._ports.hands.on(vm.uuid):
            require_permit(self._ports, vm.uuid)
            try:
                async with self._noting:
                    notes = await in_thread(self._read)
                    await self._write((*notes, NoteGuestAccess(uuid=vm.uuid, subject=said)))
                await self._ports.backend.start(vm.uuid)
            except BlixardError:
                if not had_permit:
                    self._ports.permits.withdraw(vm.uuid)
                raise
        _log.warning("started VM without quorum", vm=vm.name, subject=said)
        self._noted.set()

    async def _run(self) -> None:
        while True:
            await self._noted.wait()
            self._noted.clear()
            if not await self._told():
                await asyncio.sleep(RETRY_SECONDS)
                self._noted.set()

    async def _told(self) -> bool:
        """Propose all recorded starts and return whether that worked. A crash can duplicate one."""
        async with self._noting:
            notes = await in_thread(self._read)
            try:
                while notes:
                    await self._tell(notes[0])
                    notes = notes[1:]
                    await self._write(notes)
            except BlixardError:
                return False
        return True

    async def _tell(self, note: NoteGuestAccess) -> None:
        outcome = await self._ports.propose(note)
        if outcome.code is Code.PERMISSION_DENIED:
            _log.error(
                "possible split brain: a VM that was started here without quorum belongs to "
                "another node",
                uuid=note.uuid,
                reason=outcome.message,
            )

    def _read(self) -> tuple[NoteGuestAccess, ...]:
        try:
            return _notes.decode(self._note.read_bytes())
        except FileNotFoundError:
            return ()
        except (OSError, msgspec.MsgspecError) as error:
            _log.error("failed to read the record of starts without quorum", error=str(error))
            return ()

    async def _write(self, notes: tuple[NoteGuestAccess, ...]) -> None:
        with file_errors("cannot record the start without quorum"):
            await in_thread(lambda: write_private(self._note, msgspec.json.encode(notes)))
