"""Sends one checkpoint of a VM to one replica node.

A checkpoint is a point in time of a VM's disks, from which a dirty bitmap tracks changes. A piece
is the unit of transfer: some extents of one disk, with their data and a digest. The boot state is a
VM's firmware variables and TPM state.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.aiokit.tasks import cancel_all, spawn
from blixard.hypervisor.bulk.budget import current_job
from blixard.hypervisor.contract.checkpoints import (
    CheckpointBackend,
    CheckpointExport,
    DiskReader,
    Extent,
    Signal,
)
from blixard.hypervisor.disks import extents
from blixard.model.errors import BlixardError, Code
from blixard.model.quiesce import Quiesce
from blixard.model.replicated.records import VmRecord
from blixard.model.replicated.rollbacks import Ages
from blixard.replication import boot, pieces
from blixard.replication.index import ROOT_DISK_KEY, DiskFile, ReplicaCheckpoint
from blixard.replication.offering import Offers, disks_to_offer
from blixard.replication.pieces import PIECE_BYTES, Piece
from blixard.replication.protocol import End, Has, Plan, ReplicationConnection, Stored, Unchanged
from blixard.state.vm.firmware_state import (
    missing_parts,
    require_firmware,
)

T = TypeVar("T")
MarkDisks = Callable[
    [int, Mapping[str, bool | None], ReplicaCheckpoint | None], Awaitable[Ages | UnsetType]
]
"""Returns a checkpoint's ages, given its time, its changed disks and the previous checkpoint."""

CHAIN_PREFIX = "standby-"
STALL_SECONDS = 10.0
"""Timeout for a replica node that accepts no data.

The timeout is short because other jobs, such as backups, cannot read the disks during the wait.
"""
FIRST_MESSAGE_SECONDS = 60.0
"""Timeout for the replica node's first message; the node may be merging earlier changes."""
SYNC_SECONDS = 600.0
"""Timeout for the replica node to make the data durable. This wait blocks no other job."""
_EXTENTS_MAX = 256
"""The maximum number of extents in a piece.

The limit on a piece's size is not enough, because an all-zero extent carries no data.
"""


class Sent(NamedTuple):
    """The result of a transfer. Each text is '' if it does not apply.

    :param freeze_problem: the problem with freezing the guest's file systems.
    :param full_read_reason: why a failover would read the whole replica before the start.
    :param unchanged_at_ms: a time at which the disks were still as in the replica; 0 if a
        checkpoint was sent.
    """

    freeze_problem: str
    full_read_reason: str
    unchanged_at_ms: int = 0


def disks_by_key(export: CheckpointExport) -> dict[str, DiskReader]:
    """Return the disks of a read session by the keys that they have in a replica."""
    volumes = {Path(path).stem: reader for path, reader in export.volumes.items()}
    return {ROOT_DISK_KEY: export.root, **volumes}


def chain_for(replica_node: str) -> str:
    """Return the name of a replica node's chain of checkpoints.

    Each node has its own chain, so that a slow node does not delay the others.
    """
    return CHAIN_PREFIX + hashlib.sha256(replica_node.encode()).hexdigest()[:16]


async def send(
    connection: ReplicationConnection,
    backend: CheckpointBackend,
    vm: VmRecord,
    *,
    now_ms: Callable[[], int],
    on_replica_state: Callable[[ReplicaCheckpoint | None, int], None],
    on_progress: Callable[[int], None],
    before_checkpoint: Callable[[ReplicaCheckpoint | None], Awaitable[None]],
    mark: MarkDisks,
    excluded: Collection[str] = (),
    may_skip: bool = False,
) -> Sent:
    """Take a checkpoint and bring the replica up to date with it.

    :param on_replica_state: called before and after sending, with the replica's newest complete
        checkpoint (None if it has no usable one) and the replica's size in bytes.
    :param on_progress: called for each piece, with the number of bytes that remain to be read.
    :param before_checkpoint: awaited with the complete checkpoint that the transfer would replace.
        An error ends the transfer.
    :param mark: awaited before any data is sent.
    :param excluded: the UUIDs of the volumes that the replica must not contain.
    :param may_skip: whether to take no checkpoint if the disks are still as in the replica.
    :raises BlixardError: CONFLICT if another job needed the disks. The replica node keeps what it
        received and reports the missing extents next time.
    """
    replica_state, _ = await connection.expect(Has, timeout_seconds=FIRST_MESSAGE_SECONDS)
    is_usable = replica_state.whole is not None and replica_state.whole.image == vm.image_sha256
    on_replica_state(replica_state.whole if is_usable else None, replica_state.size_bytes)
    since = "" if replica_state.newest is None else replica_state.newest.checkpoint
    chain, quiesce = chain_for(connection.peer), vm.spec.quiesce_replicas is Quiesce.AUTO
    offers = Offers(connection, STALL_SECONDS)
    reply = _start_task(offers.receive_replies())
    try:
        while True:
            began_ms = now_ms()  # the checkpoint has every write acknowledged by now
            await before_checkpoint(replica_state.whole)
            # A freeze makes the guest write its cached changes, which no bitmap shows yet.
            may_be_unchanged = may_skip and not quiesce
            if may_be_unchanged and await _is_up_to_date(backend, vm, replica_state, excluded):
                await connection.send(Unchanged(), timeout_seconds=STALL_SECONDS)
                stored = await _confirmation(connection, reply, STALL_SECONDS)
                return Sent("", stored.full_read_reason, unchanged_at_ms=began_ms)
            async with backend.checkpoint(
                vm.uuid, chain=chain, since=since, quiesce=quiesce
            ) as export:
                disks = disks_by_key(export)
                for key in disks.keys() & excluded:
                    await disks.pop(key).keep_only(())  # Its writes then need no scratch space.
                if since and not _has_base(replica_state.newest, vm, disks):
                    since = ""
                    continue
                plan, boot_state = await in_thread(
                    partial(_make_plan, replica_state, vm, export, disks, began_ms)
                )
                ages = await mark(began_ms, _changes(vm, disks), replica_state.newest)
                plan = replace(plan, point=replace(plan.point, ages=ages))
                work = _send_all(
                    connection,
                    plan,
                    boot_state,
                    disks,
                    offers=offers,
                    offered=disks_to_offer(replica_state, plan),
                    on_progress=on_progress,
                )
                await _run_until_interrupted(work, reply, export.stop_requested)
            break
        stored = await _confirmation(connection, reply, SYNC_SECONDS)
        on_replica_state(plan.point, stored.size_bytes)
    finally:
        await cancel_all(reply)
    problem = export.freeze_problem
    if quiesce and not export.quiesced:
        problem = f"not quiesced: {problem or 'the guest agent is not responding'}"
    return Sent(problem, stored.full_read_reason)


async def _confirmation(
    connection: ReplicationConnection, reply: asyncio.Task[Stored], timeout_seconds: float
) -> Stored:
    done, _ = await asyncio.wait([reply], timeout=timeout_seconds)
    if not done:
        raise BlixardError(
            Code.UNAVAILABLE, f"{connection.peer} did not confirm that it stored the replica"
        )
    return reply.result()


async def _is_up_to_date(
    backend: CheckpointBackend, vm: VmRecord, replica_state: Has, excluded: Collection[str]
) -> bool:
    """Return whether a new checkpoint would differ from the replica only in its name and time."""
    point = replica_state.whole
    if point is None or point != replica_state.newest:
        return False
    if (point.epoch, point.image) != (vm.permit_epoch, vm.image_sha256):
        return False
    # The age of a copy without ages is its time, which must not advance without the markers.
    if point.ages is UNSET or point.ages.keys() != {vm.uuid, *point.volumes}:
        return False
    if (found := await backend.find_unchanged(vm.uuid, point.checkpoint)) is None:
        return False
    sizes = {Path(path).stem: size for path, size in found.volume_bytes.items()}
    sizes = {key: size for key, size in sizes.items() if key not in excluded}
    if {key: disk.size_bytes for key, disk in point.disks.items()} != {
        ROOT_DISK_KEY: found.root_bytes,
        **sizes,
    }:
        return False
    return point.boot == await in_thread(
        lambda: boot.digest(boot.encode_boot_state(found.boot_state))
    )


def _changes(vm: VmRecord, disks: Mapping[str, DiskReader]) -> dict[str, bool | None]:
    return {
        vm.uuid if key == ROOT_DISK_KEY else key: bool(disk.extents) if disk.incremental else None
        for key, disk in disks.items()
    }


def _has_base(
    base: ReplicaCheckpoint | None, vm: VmRecord, disks: Mapping[str, DiskReader]
) -> bool:
    """Return whether the replica has an earlier version of each incrementally read disk."""
    base_disks = {} if base is None else base.disks
    if disks[ROOT_DISK_KEY].incremental and base is not None and base.image != vm.image_sha256:
        return False
    return all(
        key in base_disks and base_disks[key].size_bytes <= disk.size_bytes
        for key, disk in disks.items()
        if disk.incremental
    )


def _make_plan(
    replica_state: Has,
    vm: VmRecord,
    export: CheckpointExport,
    disks: Mapping[str, DiskReader],
    now_ms: int,
) -> tuple[Plan, bytes]:
    """Return the plan, and the boot state if the replica node lacks it."""
    boot_state = boot.encode_boot_state(export.boot_state)
    boot_digest, missing = boot.digest(boot_state), missing_parts(vm, export.boot_state)
    if replica_state.newest is None:
        require_firmware(vm, missing, "replicated")
    elif missing:
        # The replica keeps its good firmware state, and still gets the guest's writes.
        boot_digest = replica_state.newest.boot
    point = ReplicaCheckpoint(
        checkpoint=export.checkpoint,
        taken_at_ms=now_ms,
        epoch=vm.permit_epoch,
        quiesced=export.quiesced,
        image=vm.image_sha256,
        image_format=vm.image_format.value,
        boot=boot_digest,
        disks={key: DiskFile(file="", size_bytes=disk.size_bytes) for key, disk in disks.items()},
    )
    plan = Plan(
        point=point,
        new={key for key, disk in disks.items() if not disk.incremental},
        extents={
            key: extents.extents_to_read(replica_state.owed.get(key, ()), disk)
            for key, disk in disks.items()
        },
    )
    return (
        plan,
        b""
        if replica_state.newest is not None and replica_state.newest.boot == point.boot
        else boot_state,
    )


async def _run_until_interrupted(
    work: Coroutine[Any, Any, None], reply: asyncio.Future[Any], stop_requested: Signal
) -> None:
    """Run `work` until it ends, the replica node fails, or another job needs the disks."""
    sending, stop_wait = _start_task(work), _start_task(stop_requested.wait())
    try:
        await asyncio.wait([sending, reply, stop_wait], return_when=asyncio.FIRST_COMPLETED)
        if reply.done():
            reply.result()
        elif sending.done():
            sending.result()
        else:
            raise BlixardError(
                Code.CONFLICT,
                "replication was interrupted because another job needed the VM's disks",
            )
    finally:
        await cancel_all(sending, stop_wait)


async def _send_all(
    connection: ReplicationConnection,
    plan: Plan,
    boot_state: bytes,
    disks: Mapping[str, DiskReader],
    *,
    offers: Offers,
    offered: Collection[str],
    on_progress: Callable[[int], None],
) -> None:
    """Send the plan and all pieces, reading each piece while the previous piece is sent."""

    async def deliver(piece: Piece, data: bytes) -> None:
        if piece.disk in offered:
            await offers.offer(piece, data)
        else:
            await connection.send(piece, data, timeout_seconds=STALL_SECONDS)

    remaining_bytes = sum(map(_data_bytes, plan.extents.values()))
    for key, parts in plan.extents.items():
        await disks[key].keep_only(parts)
    await connection.send(plan, boot_state, timeout_seconds=STALL_SECONDS)
    ready: tuple[Piece, bytes] | None = None
    for key, parts in plan.extents.items():
        for batch in _batches(parts):
            on_progress(remaining_bytes)
            remaining_bytes -= _data_bytes(batch)
            next_piece = _start_task(_read_piece(key, disks[key], batch))
            try:
                if ready is not None:
                    await deliver(*ready)
                ready = await next_piece
            finally:
                await cancel_all(next_piece)
    if ready is not None:
        await deliver(*ready)
    await offers.flush()
    await connection.send(End(), timeout_seconds=STALL_SECONDS)


def _data_bytes(parts: Iterable[Extent]) -> int:
    return extents.total_bytes(extent for extent in parts if not extent.zero)


def _batches(parts: Iterable[Extent]) -> Iterator[list[Extent]]:
    """Group extents into batches that each fit into a piece."""
    batch: list[Extent] = []
    free_bytes = PIECE_BYTES
    for extent in extents.split_for_reading(parts, PIECE_BYTES):
        needs = 0 if extent.zero else extent.length
        if needs > free_bytes or len(batch) == _EXTENTS_MAX:
            yield batch
            batch, free_bytes = [], PIECE_BYTES
        batch.append(extent)
        free_bytes -= needs
    if batch:
        yield batch


async def _read_piece(key: str, disk: DiskReader, batch: list[Extent]) -> tuple[Piece, bytes]:
    async def read(extent: Extent) -> tuple[Extent, bytes]:
        return extent, b"" if extent.zero else await disk.read(extent.offset, extent.length)

    blocks = await asyncio.gather(*map(read, batch))
    await disk.release(batch)
    await current_job().advance(_data_bytes(batch))
    return await in_thread(partial(pieces.build_piece, key, blocks))


def _start_task(work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """Start a task. The caller must retrieve its result or cancel it."""
    return spawn(work, name="replication transfer", on_failure=lambda error: None)
