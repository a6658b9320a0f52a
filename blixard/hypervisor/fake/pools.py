"""Simulates the moves of disks between storage pools, and the transfer of snapshot metadata."""

from __future__ import annotations

import asyncio

import msgspec
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import ACTIVE_STATES, Domain, DomainState, ProgressCallback
from blixard.hypervisor.contract.pools import DiskMove
from blixard.hypervisor.disks.move import copy_idle_disk
from blixard.hypervisor.fake.domains import FakeDomains
from blixard.hypervisor.fake.migration import relocate_snapshot
from blixard.hypervisor.fake.overlay import write_placeholder
from blixard.hypervisor.fake.snapshot_files import StoredSnapshot
from blixard.hypervisor.host.check import check_uuid
from blixard.hypervisor.host.layout import is_shared

REASON_MOVING = "switching a disk to another pool"


class FakePools(FakeDomains):
    """The pool methods of `FakeBackend`. ``move_disk:pivoted`` is a fault injection point."""

    async def move_disk(self, move: DiskMove, on_progress: ProgressCallback) -> bool:
        self._begin_call("move_disk", move.uuid)
        record = self._records.get(move.uuid)
        if record is not None and move.target in record.domain.disk_paths:
            return True
        if move.may_start:
            self._refuse_rbd("move", (move.source, move.target))
        if record is not None and move.may_start:
            await self.reader_lock.end(move.uuid, "a disk is moving to another pool")
        if not await copy_idle_disk(move, on_progress):
            return False
        if (running := self._records.get(move.uuid)) and running.state is DomainState.RUNNING:
            # QEMU mirrors the guest's writes up to the pause. The second copy has that effect.
            await self._save(replace(running, state=DomainState.PAUSED, reason=REASON_MOVING))
            await copy_idle_disk(move, _proceed)
        if record and record.domain.overlay.path == move.source and is_shared(move.source):
            # A shared disk may name the image directory of another fake node.
            await asyncio.to_thread(write_placeholder, _pivoted(record.domain, move).overlay)
        record = self._records.get(move.uuid)
        if record is not None and record.state in ACTIVE_STATES and record.booted is not None:
            domain, booted = _pivoted(record.domain, move), _pivoted(record.booted, move)
            record = replace(record, domain=domain, booted=booted, checkpoints={})
            if record.state is DomainState.RUNNING:
                record = replace(record, state=DomainState.PAUSED, reason=REASON_MOVING)
            await self._save(record)
            self._inject_fault("move_disk:pivoted", move.uuid)
        return True

    async def finish_disk_move(self, uuid: str, directory: str) -> None:
        self._begin_call("finish_disk_move", check_uuid(uuid))
        record = self._records.get(uuid)
        if record is not None and record.reason == REASON_MOVING:
            await self._save(replace(record, state=DomainState.RUNNING, reason=""))

    async def export_snapshots(self, uuid: str) -> bytes:
        self._begin_call("export_snapshots", check_uuid(uuid))
        self._require_record(uuid)
        snapshots = await asyncio.to_thread(self._snapshot_files.load, uuid)
        return msgspec.json.encode(list(snapshots.values()))

    async def import_snapshots(self, domain: Domain, metadata: bytes) -> None:
        self._begin_call("import_snapshots", check_uuid(domain.uuid))
        for snapshot in msgspec.json.decode(metadata, type=list[StoredSnapshot]):
            relocated = relocate_snapshot(snapshot, domain)
            await asyncio.to_thread(self._snapshot_files.save, domain.uuid, relocated)


async def _proceed(_done: int, _total: int) -> bool:
    return True


def _pivoted(domain: Domain, move: DiskMove) -> Domain:
    if domain.overlay.path == move.source:
        return replace(domain, overlay=replace(domain.overlay, path=move.target))
    disks = (
        replace(disk, path=move.target) if disk.path == move.source else disk
        for disk in domain.disks
    )
    return replace(domain, disks=tuple(disks))
