"""Receives one checkpoint on the replica node.

The sender first sends a plan, which lists the extents that follow, and the VM's boot state
(firmware variables and TPM state).

A checkpoint is a point in time of a VM's disks, from which a dirty bitmap tracks changes. A run
permit is the fencing token (node and epoch) that allows one node to run a VM. A delta is a file of
received changes that are not merged into the replica's disks yet.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import aclosing, suppress
from functools import partial
from pathlib import Path

import structlog

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.disks import extents
from blixard.hypervisor.host.files import file_errors
from blixard.model.errors import BlixardError, Code, Reason
from blixard.model.standby import FULL
from blixard.replication import boot
from blixard.replication.bases import Bases
from blixard.replication.index import ROOT_DISK_KEY, ReplicaDamagedError, ReplicaIndex
from blixard.replication.pieces import PIECE_BYTES, Piece
from blixard.replication.protocol import (
    ConnectionLostError,
    End,
    Failed,
    Has,
    Missing,
    Offer,
    Plan,
    ReplicationConnection,
    Stored,
    Unchanged,
)
from blixard.replication.replica import CheckpointWriter, Replica
from blixard.replication.store import ReplicaStore

PLAN_TIMEOUT_SECONDS = 600.0
"""Timeout for the plan: the sender may have to wait for access to the VM's disks."""
RECEIVE_TIMEOUT_SECONDS = 120.0
_DRAIN_SECONDS = 10.0
_log = structlog.get_logger(__name__)


async def receive(
    connection: ReplicationConnection,
    store: ReplicaStore,
    uuid: str,
    epoch: int,
    *,
    check_permit: Callable[[], Awaitable[None]],
    old_disks: Mapping[str, Path],
) -> None:
    """Receive a checkpoint from the node with the run permit of `epoch`.

    Errors are reported to the sender instead of being raised.

    :param check_permit: raises if that permit is no longer current.
    :param old_disks: earlier copies of the VM's disks on this node, by disk key.
    """
    try:
        async with store.open_replica(uuid, interrupt=connection.shut_down) as replica:
            await check_permit()  # The permit may have changed during the wait for the lock.
            usable_index = await _load_index(store, replica, epoch)
            previous = {} if usable_index.whole is None else usable_index.whole.disks
            base_paths = {**old_disks} | {
                key: replica.directory / disk.file for key, disk in previous.items()
            }
            answer = await _request_plan(
                connection, store, replica, usable_index, epoch, bases=frozenset(base_paths)
            )
            if answer is None:
                return
            plan, boot_state = answer
            if usable_index is not replica.index:
                # Discard an unusable replica only after the plan has arrived, because the replica
                # may be the last copy of the VM's data. The plan shows that the sender has intact
                # disks to replace the replica.
                await store.discard(replica)
            async with store.mark_if_damaged(replica):
                bases = Bases(replica.disks.backend, base_paths)
                await _receive_checkpoint(
                    connection, replica, plan, boot_state, bases=bases, check_permit=check_permit
                )
                stored = await in_thread(partial(_describe, store, replica))
            await connection.send(stored, timeout_seconds=RECEIVE_TIMEOUT_SECONDS)
            await _merge_if_due(store, replica)
    except ConnectionLostError as error:
        _log.info("received an incomplete checkpoint", uuid=uuid, why=error.message)
    except BlixardError as error:
        _log.warning("failed to store a checkpoint", uuid=uuid, error=error.message)
        await _send_error(connection, error)


async def _load_index(store: ReplicaStore, replica: Replica, epoch: int) -> ReplicaIndex:
    """Return the replica's index if an incremental update is possible, or else an empty index."""
    try:
        await store.load(replica)
        if replica.index.sealed is None:
            async with store.mark_if_damaged(replica):
                await replica.check_structure()
                newest = replica.index.newest
                if replica.index.deltas and newest is not None and newest.epoch != epoch:
                    # A full transfer follows a failover, and can reuse only merged blocks.
                    await replica.merge()
            return replica.index
    except ReplicaDamagedError:
        return ReplicaIndex()
    if epoch <= replica.index.sealed:
        raise BlixardError(Code.PERMISSION_DENIED, "a newer run permit has been issued for the VM")
    return ReplicaIndex()


async def _request_plan(
    connection: ReplicationConnection,
    store: ReplicaStore,
    replica: Replica,
    index: ReplicaIndex,
    epoch: int,
    *,
    bases: frozenset[str],
) -> tuple[Plan, bytes] | None:
    """Tell the sender what this node already has. Return the sender's plan and boot state.

    Returns None if the replica is up to date.
    """
    stored = None if index.whole is None else await in_thread(partial(_describe, store, replica))
    size = 0 if stored is None else stored.size_bytes
    missing = {} if index.arriving is None else index.arriving.owed
    await connection.send(
        Has(index.whole, size, index.newest, missing, bases),
        timeout_seconds=RECEIVE_TIMEOUT_SECONDS,
    )
    plan, boot_state = await connection.receive(timeout_seconds=PLAN_TIMEOUT_SECONDS)
    if isinstance(plan, Unchanged) and stored is not None:
        await connection.send(stored, timeout_seconds=RECEIVE_TIMEOUT_SECONDS)
        return None
    if not isinstance(plan, Plan):
        raise connection.protocol_error()
    point = plan.point
    has_state = index.newest is not None and index.newest.boot == point.boot
    if (
        point.epoch != epoch
        or ROOT_DISK_KEY not in point.disks
        or point.disks.keys() != plan.extents.keys()
    ):
        raise connection.protocol_error()
    if not has_state and await in_thread(partial(boot.digest, bytes(boot_state))) != point.boot:
        raise _corrupt_data_error(connection)
    return plan, bytes(boot_state)


def _describe(store: ReplicaStore, replica: Replica) -> Stored:
    """Blocking."""
    return Stored(replica.size_bytes(), store.full_read_reason(replica))


async def _receive_checkpoint(
    connection: ReplicationConnection,
    replica: Replica,
    plan: Plan,
    boot_state: bytes,
    *,
    bases: Bases,
    check_permit: Callable[[], Awaitable[None]],
) -> None:
    lost_error = None
    async with replica.receive_checkpoint(
        replica.assign_files(plan.point, plan.new), plan.extents, boot_state
    ) as writer:
        try:
            async with aclosing(bases):
                await _receive_pieces(connection, writer, bases)
        except ConnectionLostError as error:
            lost_error = error  # keep the pieces received so far
        await check_permit()
    if lost_error is not None:
        raise lost_error
    if replica.index.arriving is not None:
        raise connection.protocol_error()


async def _receive_pieces(
    connection: ReplicationConnection, writer: CheckpointWriter, bases: Bases
) -> None:
    while True:
        message, data = await connection.receive(timeout_seconds=RECEIVE_TIMEOUT_SECONDS)
        if isinstance(message, End):
            return
        if isinstance(message, Offer):
            await _answer_offer(connection, writer, bases, message)
            continue
        if not isinstance(message, Piece):
            raise connection.protocol_error()
        if not await in_thread(partial(message.matches, data)):
            raise _corrupt_data_error(connection)
        await writer.put(message, data)


async def _answer_offer(
    connection: ReplicationConnection, writer: CheckpointWriter, bases: Bases, offer: Offer
) -> None:
    if sum(abs(extent.length) for extent in offer.extents if not extent.zero) > PIECE_BYTES:
        raise connection.protocol_error()
    piece, data = await bases.matching_blocks(offer)
    missing = Missing(extents.subtract(offer.extents, piece.extents))
    await connection.send(missing, timeout_seconds=RECEIVE_TIMEOUT_SECONDS)
    await writer.put(piece, data)


async def _merge_if_due(store: ReplicaStore, replica: Replica) -> None:
    """Merge the deltas into the disks, if that is due. The sender does not wait for the merge.

    A failed merge is retried at the next checkpoint.
    """
    try:
        with file_errors("merging the replica"):
            if replica.is_merge_due:
                async with store.mark_if_damaged(replica):
                    await replica.merge()
    except BlixardError as error:
        _log.error("failed to merge a replica", uuid=replica.directory.name, error=error.message)


async def _send_error(connection: ReplicationConnection, error: BlixardError) -> None:
    """Send the error, and read until the sender closes the connection.

    Closing with unread data would reset the connection, and the sender could miss the error.
    """
    failed = Failed(error.code, error.message, error.reason)
    if error.code is Code.RESOURCE_EXHAUSTED:
        failed = Failed(error.code, f"{FULL}: {error.message}", Reason.NODE_FULL)
    with suppress(BlixardError, TimeoutError):
        async with asyncio.timeout(_DRAIN_SECONDS):
            await connection.send(failed, timeout_seconds=_DRAIN_SECONDS)
            while True:
                await connection.receive(timeout_seconds=None)


def _corrupt_data_error(connection: ReplicationConnection) -> BlixardError:
    return BlixardError(Code.UNAVAILABLE, f"data from {connection.peer} was corrupted in transit")
