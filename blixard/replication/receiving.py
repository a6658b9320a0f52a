"""Receives one checkpoint on the replica node."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.host.files import file_errors
from blixard.model.errors import BlixardError, Code
from blixard.model.standby import FULL
from blixard.replication import boot
from blixard.replication.copy import Arrival, Copy
from blixard.replication.index import ROOT, Damaged, Index
from blixard.replication.pieces import Piece
from blixard.replication.store import StandbyStore
from blixard.replication.wire import Broken, End, Failed, Has, Plan, Stored, Wire

PLAN_SECONDS = 600.0
"""Timeout for the plan: the sender may have to wait for access to the VM's disks."""
SILENT_SECONDS = 120.0
_FAREWELL_SECONDS = 10.0
_log = structlog.get_logger(__name__)


async def receive(
    wire: Wire,
    store: StandbyStore,
    uuid: str,
    epoch: int,
    *,
    check_permit: Callable[[], Awaitable[None]],
) -> None:
    """Receive a checkpoint from the node with the run permit of `epoch`, and send it any error.

    :param check_permit: raises if that permit is no longer current.
    """
    try:
        async with store.opened(uuid, interrupt=wire.cut) as copy:
            await check_permit()  # waiting for the lock may have taken long
            usable = await _load(store, copy, epoch)
            plan, state = await _ask_for_plan(wire, copy, usable, epoch)
            if usable is not copy.index:
                # Discard only now: a sender that has sent a plan has intact disks to send.
                await store.discard(copy)
            async with store.marking_damage(copy):
                await _take(wire, copy, plan, state, check_permit)
            await _merge(store, copy)
    except Broken as error:
        _log.info("received an incomplete checkpoint", uuid=uuid, why=error.message)
    except BlixardError as error:
        _log.warning("failed to store a checkpoint", uuid=uuid, error=error.message)
        await _refuse(wire, error)


async def _load(store: StandbyStore, copy: Copy, epoch: int) -> Index:
    """Return the replica's index if a sender can build on it, or else an empty index."""
    try:
        await store.load(copy)
        if copy.index.sealed is None:
            async with store.marking_damage(copy):
                await copy.check_structure()
            return copy.index
    except Damaged:
        return Index()
    if epoch <= copy.index.sealed:
        raise BlixardError(Code.PERMISSION_DENIED, "a newer run permit has been issued for the VM")
    return Index()


async def _ask_for_plan(wire: Wire, copy: Copy, index: Index, epoch: int) -> tuple[Plan, bytes]:
    """Tell the sender what it can build on; return its plan and the boot state that follows."""
    size = 0 if index.whole is None else await in_thread(copy.size_bytes)
    owed = {} if index.arriving is None else index.arriving.owed
    await wire.send(Has(index.whole, size, index.newest, owed), patience=SILENT_SECONDS)
    plan, state = await wire.expect(Plan, patience=PLAN_SECONDS)
    point = plan.point
    has_state = index.newest is not None and index.newest.boot == point.boot
    if point.epoch != epoch or ROOT not in point.disks or point.disks.keys() != plan.extents.keys():
        raise wire.nonsense()
    if not has_state and await in_thread(partial(boot.digest, bytes(state))) != point.boot:
        raise _changed(wire)
    return plan, bytes(state)


async def _take(
    wire: Wire, copy: Copy, plan: Plan, state: bytes, check_permit: Callable[[], Awaitable[None]]
) -> None:
    broken = None
    async with copy.arrival(copy.point_for(plan.point, plan.new), plan.extents, state) as arrival:
        try:
            await _pieces(wire, arrival)
        except Broken as error:
            broken = error  # keep the pieces received so far
        await check_permit()
    if broken is not None:
        raise broken
    if copy.index.arriving is not None:
        raise wire.nonsense()
    await wire.send(Stored(await in_thread(copy.size_bytes)), patience=SILENT_SECONDS)


async def _pieces(wire: Wire, arrival: Arrival) -> None:
    while True:
        message, data = await wire.receive(patience=SILENT_SECONDS)
        if isinstance(message, End):
            return
        if not isinstance(message, Piece):
            raise wire.nonsense()
        if not await in_thread(partial(message.matches, data)):
            raise _changed(wire)
        await arrival.put(message, data)


async def _merge(store: StandbyStore, copy: Copy) -> None:
    """Merge deltas if due, after the sender is done. A failure is retried at the next
    checkpoint."""
    try:
        with file_errors("merging the replica"):
            if copy.merge_is_due:
                async with store.marking_damage(copy):
                    await copy.merge()
    except BlixardError as error:
        _log.error("failed to merge a replica", uuid=copy.directory.name, error=error.message)


async def _refuse(wire: Wire, error: BlixardError) -> None:
    """Send the error and drain the connection, because closing early could lose the message."""
    why = f"{FULL}: {error.message}" if error.code is Code.RESOURCE_EXHAUSTED else error.message
    with suppress(BlixardError, TimeoutError):
        async with asyncio.timeout(_FAREWELL_SECONDS):
            await wire.send(Failed(error.code, why), patience=_FAREWELL_SECONDS)
            while True:
                await wire.receive(patience=None)


def _changed(wire: Wire) -> BlixardError:
    return BlixardError(Code.UNAVAILABLE, f"data from {wire.peer} was corrupted in transit")
