"""The source's part in the move of a VM: send it, and say that it is gone.

Only this node gives the permit away, and only once its hypervisor said that the guest is gone.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any

import structlog
from msgspec.structs import replace

from blixard.aiokit.tasks import spawn
from blixard.model import requests as r
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import MigrationWay, OperationRecord, OperationState, Progress
from blixard.model.record import VmRecord
from blixard.model.vm import Power
from blixard.reconcile.arriving import advance, clear_way
from blixard.reconcile.last_writes import ended_after_sending
from blixard.reconcile.migration_ports import MigrationPorts, Offer, decode
from blixard.reconcile.migrations import end_state, is_forced_off, why_stay
from blixard.reconcile.shutting_down import shut_down
from blixard.vm.backend import DomainState
from blixard.vm.migrating import Pace, Sent, Stage
from blixard.vm.serial import uninterrupted
from blixard.vm.tunnels import Tunnel

_log = structlog.get_logger(__name__)

ATTEMPTS = 3
"""So often a move is tried that fails for what may pass."""
TOLD_SECONDS = 1.0
"""How often the state is told how far a move is."""
LEADER_SECONDS = 1.0
"""A guest stands still only while the cluster can decide: its permit has to move then."""
DOWNTIME_MS = 50
"""What the guest may stand still for the last of its memory, at first. QEMU takes all of that: it
stops the guest as soon as the rest can be sent in this time, also in the first round.
"""
ABORT_SECONDS = 5.0
"""How long the hypervisor has for each stage of an abort before the next, harder one."""
ABORT_AGAIN_SECONDS = 0.2
STALLED_SECONDS = 15.0
"""After this long without data sent, the operation's message says so."""
_DOING = {
    Stage.STARTING: "starts its process there",
    Stage.DISKS: "copies disks",
    Stage.MEMORY: "copies memory",
    Stage.SWITCHING: "",
}


class Departure:
    """One attempt to send a VM away.

    :param changed: set when something has happened to its guest.
    :param on_failure: hears of a defect in what goes on beside.
    """

    def __init__(
        self,
        ports: MigrationPorts,
        one: OperationRecord,
        vm: VmRecord,
        *,
        changed: asyncio.Event,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._ports = ports
        self._one = one
        self._vm = vm
        self._changed = changed
        self._on_failure = on_failure
        self._sent = Sent(stage=Stage.STARTING)
        self._still_since = 0.0
        self._rate = 0  # the last one that was seen: it tells how long other moves will take

    async def run(self) -> None:
        """Send the VM, or find out what became of that; the operation is further then."""
        vm, one = self._vm, self._one
        clear_way(one)
        if not await self._is_here():
            if one.sending is True:
                await self._gone()
            else:
                why = f"somebody has removed the domain of VM {vm.name} on {one.source}"
                await advance(self._ports, one, OperationState.FAILED, why)
            return
        if await ended_after_sending(self._ports.vms, one, vm):
            _log.warning("the guest ended here, and is whole there", vm=vm.name, node=one.target)
            await self._gone()
            return
        if why_stay(one, vm):
            if one.way is MigrationWay.RESTART and one.sending is True:
                await self._is_shut_down()  # who ended before may have pressed its power button
            await self._aborted()
            return
        # An old word, such as that the target is to make ready anew, would lose the guest now.
        if not await advance(self._ports, one, one.state, sends=True):
            return
        self._one = replace(one, turn=one.turns + 1, sending=True)
        try:
            if one.way is MigrationWay.RESTART:
                await self._shut_down()
                if self._why_stay():
                    await self._aborted()
                    return
            sent = await self._send(await self._offer())
        except BlixardError as error:
            if not await self._is_here():
                await self._gone()
                return
            await self._failed(error)
            return
        if not sent and not await self._is_here():
            await self._gone()
        elif not sent:
            await self._aborted()

    async def _is_here(self) -> bool:
        """Whether the hypervisor still has the guest. No tunnel may be open.

        The hypervisor cannot tell while a QEMU hangs at the switchover. A forced stop kills that
        process here, because the VM's worker does not act before the migration has ended.
        """
        uuid = self._vm.uuid
        try:
            return await self._ports.guests.recall(uuid)
        except BlixardError:
            if not is_forced_off(self._newest_vm()):
                raise
        await self._ports.vms.backend.destroy(uuid)
        return await self._ports.guests.recall(uuid)

    async def _offer(self) -> Offer:
        request = r.AdmitMigrationRequest(id=self._one.id)
        reply = await self._ports.ask(self._one.target, request)
        assert isinstance(reply, r.AdmitMigrationReply)
        return decode(reply.offer)

    async def _shut_down(self) -> None:
        """:raises BlixardError: FAILED_PRECONDITION where it does not heed the power button."""
        await advance(self._ports, self._one, self._one.state, "shuts its guest down")
        self._one = self._newest()
        if not await self._is_shut_down() and not self._why_stay():
            raise BlixardError(
                Code.FAILED_PRECONDITION,
                f"the guest of VM {self._vm.name} has not shut down within "
                f"{self._ports.stop_timeout_seconds} s: stop it, by force if need be, and move it "
                "then",
            )

    async def _is_shut_down(self) -> bool:
        return await shut_down(
            self._ports.vms.backend,
            self._vm.uuid,
            patience=self._ports.stop_timeout_seconds,
            wanted=lambda: not self._why_stay(),
            forced=lambda: is_forced_off(self._newest_vm()),
            changed=self._changed,
        )

    def _why_stay(self) -> str:
        return why_stay(self._newest(), self._newest_vm())

    async def _send(self, offer: Offer) -> bool:
        """Send it over the way that the target has offered, and say so at once where it is gone."""
        may = await self._is_led()
        tunnel = await self._ports.tunnels.open(offer.tunnel, offer.sockets)
        limit = asyncio.timeout(None)
        beside = [self._tell(), self._abort_on_request(tunnel, limit), self._mind_leader(may)]
        tasks = [self._beside(work) for work in beside]
        try:
            sent = False
            with suppress(TimeoutError):
                async with limit:
                    sent = await self._ports.guests.send(
                        self._vm.uuid,
                        offer.berth,
                        offer.sockets,
                        pace=self._pace(may_switch=may),
                        told=self._hear,
                    )
            if sent:  # the guest stands still: all else can wait
                for task in tasks:
                    task.cancel()
                await self._gone()
            return sent
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            await tunnel.close()

    def _beside(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        async def tried() -> None:
            try:
                await work
            except BlixardError as error:  # the move goes on without it
                _log.info("beside a move", operation=self._one.id, error=str(error))

        return spawn(tried(), name=f"operation {self._one.id}", on_failure=self._on_failure)

    def _hear(self, sent: Sent) -> None:
        if sent.stage is Stage.SWITCHING and not self._still_since:
            self._still_since = time.monotonic()
        self._rate = sent.bytes_per_second or self._rate
        self._sent = sent

    async def _tell(self) -> None:
        """Have the state say how far it is, now and then."""
        said, said_stalled = Progress(), False
        done, done_at = 0, time.monotonic()
        while True:
            await asyncio.sleep(TOLD_SECONDS)
            now = self._progress()
            switching = self._sent.stage is Stage.SWITCHING
            state = OperationState.SWITCHING if switching else self._one.state
            if now.bytes_done != done:
                done, done_at = now.bytes_done, time.monotonic()
            stalled = not switching and time.monotonic() - done_at >= STALLED_SECONDS
            if (now, stalled) == (said, said_stalled) and state is self._one.state:
                continue
            message = _DOING[self._sent.stage]
            if stalled:
                message += f"; no data went to {self._one.target} for over {STALLED_SECONDS:g} s"
            if await advance(self._ports, self._one, state, message, progress=now):
                said, said_stalled = now, stalled
                self._one = self._newest()

    async def _abort_on_request(self, tunnel: Tunnel, limit: asyncio.Timeout) -> None:
        """Abort the transfer once the VM is to stay. This task is cancelled when `send` returns.

        An abort waits for both QEMU processes. Closing the tunnel frees the source from a target
        that hangs. If the source's own QEMU hangs, `limit` ends the wait for the hypervisor.
        """
        await self._until_it_is_to_stay()
        with suppress(TimeoutError):
            async with asyncio.timeout(ABORT_SECONDS):
                while True:  # the hypervisor ignores an abort that comes before the transfer
                    with suppress(BlixardError):
                        await self._ports.guests.stop_sending(self._vm.uuid)
                    await asyncio.sleep(ABORT_AGAIN_SECONDS)
        _log.warning("an abort has no effect, closing the tunnel", operation=self._one.id)
        # An offline transfer needs no QEMU, and must not be interrupted while it undefines the VM.
        if self._one.way is MigrationWay.LIVE:
            limit.reschedule(asyncio.get_running_loop().time() + ABORT_SECONDS)
        await uninterrupted(tunnel.close())

    async def _until_it_is_to_stay(self) -> None:
        async for _ in self._ports.vms.watch():
            state = self._ports.vms.state()
            vm, one = state.vms.get(self._vm.uuid), state.operations.get(self._one.id)
            if vm is None or one is None or one.ended or why_stay(one, vm):
                return

    async def _mind_leader(self, might: bool) -> None:
        """Let the guest switch while the cluster has a leader, and not otherwise."""
        while True:
            await asyncio.sleep(LEADER_SECONDS / 2)
            may = await self._is_led()
            if may is not might:
                with suppress(BlixardError):  # tried again: else it could never switch
                    pace = self._pace(may_switch=may)
                    await self._ports.guests.set_pace(self._vm.uuid, pace)
                    might = may

    async def _is_led(self) -> bool:
        try:
            async with asyncio.timeout(LEADER_SECONDS):
                await self._ports.vms.read_index()
        except (BlixardError, TimeoutError):
            return False
        return True

    def _pace(self, *, may_switch: bool) -> Pace:
        limits = filter(None, (self._one.mib_per_second, self._ports.mib_per_second))
        return Pace(
            mib_per_second=min(limits, default=0), downtime_ms=DOWNTIME_MS if may_switch else 0
        )

    def _progress(self) -> Progress:
        sent = self._sent
        return Progress(
            bytes_done=sent.bytes_done,
            bytes_total=sent.bytes_total,
            bytes_per_second=sent.bytes_per_second,
            downtime_ms=sent.downtime_ms,
        )

    async def _gone(self) -> None:
        """The guest is gone here: the permit moves, and what stays of the VM is of no use."""
        self._ports.permits.withdraw(self._vm.uuid)
        stood = round((time.monotonic() - self._still_since) * 1000) if self._still_since else 0
        total = max(self._sent.bytes_total, self._sent.bytes_done)
        progress = Progress(
            bytes_done=total, bytes_total=total, bytes_per_second=self._rate, downtime_ms=stood
        )
        one = self._newest()
        if await advance(self._ports, one, OperationState.COMPLETING, progress=progress):
            # It would hear of it with the next news from the leader. The guest stands still.
            self._beside(self._wake_target())

    async def _wake_target(self) -> None:
        await self._ports.ask(self._one.target, r.GetOperationRequest(id=self._one.id))

    async def _failed(self, error: BlixardError) -> None:
        """Try again what may pass by itself."""
        _log.warning("a VM did not get away", vm=self._vm.name, error=str(error))
        if self._why_stay():  # the abort itself may have caused the error
            await self._aborted()
            return
        if self._one.way is MigrationWay.LIVE and await self._has_shut_down():
            await self._stays(OperationState.FAILED, "its guest shut down during the migration")
            return
        one = self._newest()
        tried = one.attempts if isinstance(one.attempts, int) else 0
        passes = error.code in {Code.UNAVAILABLE, Code.CONFLICT} and tried + 1 < ATTEMPTS
        if self._one.way is MigrationWay.RESTART:
            passes = False  # it is off by now, and to be on: it does not wait for its target
        if passes and not await self._has_crashed():
            message = f"tries again: {error.message}"
            await advance(self._ports, one, OperationState.PREPARING, message)
            return
        await self._stays(OperationState.FAILED, error.message)

    async def _aborted(self) -> None:
        """End a migration that was cancelled or has missed a deadline."""
        state = end_state(self._newest(), self._newest_vm())
        await self._stays(state, self._why_stay() or "it was ended")

    async def _stays(self, state: OperationState, reason: str) -> None:
        """It is over, and the VM is here as before: also where its process ended on the way."""
        vm = self._newest_vm()
        if not vm.deleting and vm.power is Power.RUNNING:
            if await self._has_crashed():
                await self._ports.vms.backend.start(vm.uuid)
                reason = f"{reason}; its process had ended, and it was started again"
            elif self._one.way is MigrationWay.RESTART:
                await self._ports.vms.backend.start(vm.uuid)
        await advance(self._ports, self._newest(), state, reason)

    async def _has_crashed(self) -> bool:
        seen = await self._ports.vms.backend.observe(self._vm.uuid)
        return seen is not None and seen.state is DomainState.FAILED

    async def _has_shut_down(self) -> bool:
        seen = await self._ports.vms.backend.observe(self._vm.uuid)
        return seen is not None and seen.state in {DomainState.STOPPING, DomainState.STOPPED}

    def _newest_vm(self) -> VmRecord:
        return self._ports.vms.state().vms.get(self._vm.uuid, self._vm)

    def _newest(self) -> OperationRecord:
        """As this node knows it: what it has just said itself may not have come back yet."""
        known = self._ports.vms.state().operations.get(self._one.id, self._one)
        return known if known.turns >= self._one.turns else self._one
