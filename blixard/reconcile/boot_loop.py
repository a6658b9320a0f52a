"""What a node does about its VMs before anything else, after each start of the daemon.

It waits until a majority has said how things stand: a VM that it knows as its own may run on
another node by now. Guests that run are not touched meanwhile.

Where the host has booted, it notes which VMs were on, before a look at the hypervisor makes them
reported as off, and orders them to run. The note is a file of this node. An order is a command that
counts only if the VM had no other since, so that a crash between two steps neither loses a start
nor repeats one. Whose turn it is not yet is held back. A cordoned node orders none: they start once
it takes VMs again.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import suppress
from pathlib import Path

import msgspec
import structlog
from msgspec import UNSET

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import spawn
from blixard.model.command import PLACEMENT_LEVEL, ChangeVm
from blixard.model.errors import BlixardError, Code
from blixard.model.record import VmRecord
from blixard.model.vm import Power
from blixard.reconcile.boots import Boot, is_ordered, next_turn, noted, still_due, without
from blixard.reconcile.ports import Ports
from blixard.state.cordons import why_cordoned
from blixard.vm.files import write_private

_log = structlog.get_logger(__name__)

RETRY_SECONDS = 1.0


class BootLoop:
    """Runs until it is done, or closed.

    :param boot_id: the kernel's, of this boot.
    :param note: the file to keep the note in.
    :param begin: has the node work on its VMs.
    :param ring: has it look at one of them.
    :param on_failure: hears of a defect in the loop itself.
    """

    def __init__(
        self,
        ports: Ports,
        *,
        boot_id: str,
        note: Path,
        begin: Callable[[], None],
        ring: Callable[[str], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._ports = ports
        self._boot_id = boot_id
        self._note = note
        self._begin = begin
        self._ring = ring
        self._on_failure = on_failure
        self._since: dict[tuple[str, bool], float] = {}
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Begin; the engine must have started."""
        self._task = spawn(self._run(), name="boot", on_failure=self._on_failure)

    async def close(self) -> None:
        """Stop; the next start goes on."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait({self._task})

    async def _run(self) -> None:
        await self._hear_a_majority()
        known = await in_thread(self._read)
        boot = noted(known, self._boot_id, self._vms().values())
        if boot.due and boot != known:
            waits = why_cordoned(self._ports.state(), self._ports.node) or "nothing"
            _log.info("the host has booted: VMs start again", vms=len(boot.due), waits_for=waits)
        await self._keep(boot, known)
        changes = await self._changes()
        boot, wait = await self._go_on(boot)  # before anybody reports them as off
        self._begin()
        while boot.due:
            with suppress(TimeoutError):
                async with asyncio.timeout(wait):
                    if await anext(changes, None) is None:
                        return  # the node stops
            changes = await self._changes()
            boot, wait = await self._go_on(boot)

    async def _changes(self) -> AsyncIterator[int]:
        """Those from now on. Asked for before the state is read, so that none is missed."""
        changes = self._ports.watch()
        await anext(changes, None)  # how it is now
        return changes

    async def _hear_a_majority(self) -> None:
        told = False
        while True:
            try:
                await self._ports.read_index()
            except BlixardError as error:
                if error.code is not Code.UNAVAILABLE:
                    raise
                if not told:
                    _log.warning("VMs wait until most voters are up", error=str(error))
                told = True
                await asyncio.sleep(RETRY_SECONDS)
            else:
                return

    @staticmethod
    def _now() -> float:
        return asyncio.get_running_loop().time()

    def _vms(self, due: Iterable[str] = ()) -> dict[str, VmRecord]:
        """Those of this node, and those that are due and were moved away since the boot."""
        state = self._ports.state()
        gone = {uuid: state.vms[uuid] for uuid in due if uuid in state.vms}
        return gone | {vm.uuid: vm for vm in state.vms_on(self._ports.node)}

    async def _go_on(self, boot: Boot) -> tuple[Boot, float | None]:
        """Order what is due, and let those start whose turn it is: what is left, and how long to
        wait at most.
        """
        try:
            left = await self._ordered(still_due(boot, self._vms(boot.due)))
        except BlixardError as error:
            _log.warning("cannot start VMs after the boot yet", error=str(error))
            return boot, RETRY_SECONDS
        turn = next_turn(left, self._vms(left.due).values(), self._since, self._now())
        left = without(left, {vm.uuid for vm in turn.vms})
        await self._keep(left, boot)
        self._hold(left)
        return left, 0.0 if turn.vms else turn.wait_seconds

    async def _ordered(self, boot: Boot) -> Boot:
        """Order each VM to run that has no order yet, but for those that an operation has.

        On a cordoned node only those start that somebody had ordered on before, and whose order was
        not carried out yet: the node's drain waits for them.
        """
        while True:
            vms = self._vms(boot.due).values()
            new = [vm for vm in vms if vm.uuid in boot.due and not is_ordered(boot, vm)]
            if not (new := [vm for vm in new if vm.moving is UNSET and not self._has_to_wait(vm)]):
                return boot
            boot = without(boot, {vm.uuid for vm in new if await self._is_refused(vm)})

    def _has_to_wait(self, vm: VmRecord) -> bool:
        """Whether a VM starts only once the node takes VMs again."""
        return vm.settled and self._ports.node in self._ports.state().cordons

    def _hold(self, boot: Boot) -> None:
        """Hold back those that wait for their turn, and have the others looked at."""
        free = self._ports.held - boot.due.keys()
        self._ports.held.clear()
        self._ports.held.update(boot.due)
        for uuid in free:
            self._ring(uuid)

    async def _is_refused(self, vm: VmRecord) -> bool:
        """Order a VM to run. One that somebody has just changed is looked at again."""
        body = ChangeVm(
            uuid=vm.uuid,
            expect_revision=vm.revision,
            spec=vm.spec,
            power=Power.RUNNING,
            again=True if self._ports.state().level >= PLACEMENT_LEVEL else UNSET,
        )
        outcome = await self._ports.propose(body)
        now = self._ports.state().vms.get(vm.uuid, vm)
        if outcome.code in {None, Code.CONFLICT} or self._has_to_wait(now):
            return False
        _log.warning("a VM cannot start after the boot", vm=vm.name, reason=outcome.message)
        return True

    async def _keep(self, boot: Boot, known: Boot | None) -> None:
        if boot == known:
            return
        try:
            await in_thread(lambda: write_private(self._note, msgspec.json.encode(boot)))
        except OSError as error:  # a full disk, say: what is due is in memory
            _log.error("cannot note which VMs are to start", path=str(self._note), error=str(error))

    def _read(self) -> Boot | None:
        try:
            return msgspec.json.decode(self._note.read_bytes(), type=Boot)
        except FileNotFoundError:
            return None
        except (OSError, msgspec.MsgspecError) as error:
            _log.error("cannot tell which VMs were on", path=str(self._note), error=str(error))
            return None
