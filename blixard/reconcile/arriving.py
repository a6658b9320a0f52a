"""The target's part in the move of a VM: make ready, let it in, let it go on."""

from __future__ import annotations

import asyncio
import time
from contextlib import AsyncExitStack, suppress

import structlog
from msgspec.structs import replace

from blixard.model.command import AdvanceOperation
from blixard.model.errors import BlixardError, Code
from blixard.model.operation import MigrationWay, OperationRecord, OperationState, Progress
from blixard.model.record import VmRecord
from blixard.model.transfer import Priority, Transfer
from blixard.model.volume import MIB
from blixard.reconcile.domain_names import available_name
from blixard.reconcile.image_copies import Told
from blixard.reconcile.image_progress import PROGRESS_SECONDS, said
from blixard.reconcile.migration_ports import MigrationPorts, Offer, encode
from blixard.reconcile.migrations import runs_there
from blixard.reconcile.wanted import wanted
from blixard.state.addresses import arrived
from blixard.vm import migration_sockets
from blixard.vm.backend import Disk
from blixard.vm.migrating import Berth
from blixard.vm.migration_sockets import sockets_of

_log = structlog.get_logger(__name__)

OUTSTANDING_SECONDS = 1.0
"""So long a guest that is here whole waits for its permit before the state says so: usually it has
one at once, and each word is an entry of the log."""


class Arrival:
    """What this node keeps for one operation that brings a VM here. Close it in any case."""

    def __init__(self, ports: MigrationPorts) -> None:
        self._ports = ports
        self._held = AsyncExitStack()
        self._berth: Berth | None = None

    def withdraw(self) -> bool:
        """Let nobody in on what was made ready so far. Whether that was still on offer."""
        berth, self._berth = self._berth, None
        return berth is not None

    async def receive(self, one: OperationRecord, vm: VmRecord) -> None:
        """Make ready, and say so.

        :raises BlixardError: why the VM cannot come here.
        """
        await self._held.aclose()
        vms = self._ports.vms
        disks, sizes = self._volumes(vm)
        here = arrived(vms.state(), replace(vm, node=one.target))
        domain = await self._held.enter_async_context(
            wanted(vms, here, disks, lambda image: self._told(one, image), Priority.MIGRATION)
        )
        self._ports.permits.admit(vm.uuid, one.id)
        domain = replace(domain, name=await available_name(vms.backend, vm))
        sockets, live = sockets_of(domain.name, one.id), one.way is MigrationWay.LIVE
        self._berth = await self._ports.guests.receive(domain, sizes, sockets, live=live)
        await advance(self._ports, one, OperationState.TRANSFERRING)

    async def admit(self, one: OperationRecord) -> bytes:
        """The offer for its source, once: what an attempt has left on a disk shows through.

        :raises BlixardError: UNAVAILABLE where this node has to make ready again.
        """
        berth, self._berth = self._berth, None
        if berth is None:
            why = f"node {one.target} has to make ready again"
            raise BlixardError(Code.UNAVAILABLE, why, retry_after=1.0)
        sockets = sockets_of(berth.name, one.id)  # AppArmor matches them by the domain's name
        tunnel = await self._ports.tunnels.admit(one.source, one.id, sockets)
        return encode(Offer(berth=berth, sockets=sockets, tunnel=tunnel))

    async def watch(self, one: OperationRecord) -> None:
        """Say that the guest is here whole, if it still has no permit after a while."""
        guests = self._ports.guests
        if one.arrived is True or not await guests.has_arrived(one.vm, persist=False):
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(OUTSTANDING_SECONDS):
                async for _ in self._ports.vms.watch():
                    if self._ports.vms.state().operations.get(one.id) != one:
                        return
        if not await guests.has_arrived(one.vm, persist=True):
            return
        message = f"whole on {one.target}, and waits for {one.source} to say that it is gone there"
        await advance(self._ports, one, one.state, message, arrived=True)

    async def go_on(self, one: OperationRecord, vm: VmRecord) -> None:
        """Let the guest run here, as its VM's node."""
        begun = time.monotonic()
        self._ports.permits.grant(vm.uuid, vm.permit_epoch)
        if runs_there(one, vm):
            await self._ports.vms.backend.start(vm.uuid)
        stood = one.progress.downtime_ms + round((time.monotonic() - begun) * 1000)
        self._ports.permits.dismiss(vm.uuid, one.id)
        clear_way(one)
        total = one.progress.bytes_total
        progress = replace(one.progress, bytes_done=total, downtime_ms=stood)
        await advance(self._ports, one, OperationState.COMPLETED, progress=progress)

    async def close(self) -> None:
        """Give back what was held for the guest."""
        await self._held.aclose()

    def _volumes(self, vm: VmRecord) -> tuple[tuple[Disk, ...], dict[str, int]]:
        """The VM's volumes as they will be here, and their sizes in bytes."""
        known = self._ports.vms.state().volumes
        disks = tuple(
            self._ports.vms.volumes.disk(known[disk.volume], read_only=disk.read_only)
            for disk in vm.spec.disks
        )
        return disks, {disk.volume: known[disk.volume].size_mib * MIB for disk in vm.spec.disks}

    def _told(self, one: OperationRecord, image: str) -> Told:
        last = float("-inf")

        async def tell(transfer: Transfer) -> None:
            nonlocal last
            if time.monotonic() - last >= PROGRESS_SECONDS:
                last = time.monotonic()
                await advance(self._ports, one, one.state, said(image, transfer))

        return tell


def clear_way(one: OperationRecord) -> None:
    """Remove an operation's sockets on this host: a daemon that was killed has left them."""
    migration_sockets.remove(sockets_of(one.name, one.id))


async def advance(
    ports: MigrationPorts,
    one: OperationRecord,
    state: OperationState,
    message: str = "",
    *,
    progress: Progress | None = None,
    arrived: bool | None = None,
    sends: bool = False,
) -> bool:
    """Say how far an operation is. False where it is somewhere else by now."""
    body = AdvanceOperation(
        id=one.id,
        seen=one.state,
        state=state,
        message=message,
        progress=progress,
        arrived=arrived,
        turn=one.turn,
        sends=sends,
    )
    outcome = await ports.vms.propose(body)
    if outcome.code is None:
        return True
    _log.info("operation moved on", operation=one.id, to=state.value, reason=outcome.message)
    return False
