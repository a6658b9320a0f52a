"""Verifies the disks of a promoted replica while its guest uses them.

The disks are read at a checkpoint, like for a backup. Blocks that were written since the promotion
are skipped, because their checksums no longer apply.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.contract.checkpoints import (
    CheckpointBackend,
    CheckpointExport,
    DiskReader,
    Extent,
)
from blixard.hypervisor.disks import extents
from blixard.hypervisor.host.files import file_errors
from blixard.hypervisor.host.layout import VmFiles
from blixard.model.errors import BlixardError, Code
from blixard.model.replicated.disk_damage import DiskDamageRecord
from blixard.model.verification import VerificationRecord, VerificationState
from blixard.replication import unverified
from blixard.replication.checksums import ChecksumFile
from blixard.replication.health import file_stamp
from blixard.replication.index import ReplicaDamagedError
from blixard.replication.sending import disks_by_key
from blixard.replication.unverified import UnverifiedDisk, UnverifiedDisks
from blixard.replication.verifying import DiskVerifier

SLICE_SECONDS = 10.0
"""The length of a read session. During a session, QEMU saves each block that the guest replaces."""
STEP_BYTES = 256 << 20
"""A session can end after each step of this size."""
_ALLOCATION_CHAIN = "verify-allocation"
_CHECKSUMS_MISSING = "the checksums are missing"


class PromotedDisks:
    """The verification of one VM's disks. All progress is in the record that the caller keeps."""

    def __init__(self, backend: CheckpointBackend, uuid: str, files: VmFiles) -> None:
        self._backend = backend
        self._uuid = uuid
        self._files = files
        self._allocated: Mapping[str, Sequence[Extent]] = {}
        self._unreadable_at: tuple[int, int] | None = None

    async def verify_slice(
        self, record: VerificationRecord, volume_names: Mapping[str, str]
    ) -> VerificationRecord:
        """Continue for one read session, and return the new record.

        :param volume_names: the name of each attached volume, by UUID.
        :raises BlixardError: if the session failed, which implies nothing about the data.
        """
        note = await in_thread(partial(unverified.read, self._files))
        if note is None or record.position[0] >= len(note.disks):
            # This is a separate call, so that the last position is recorded before the checkpoint
            # is gone. The result comes last, because it lets transfers and migrations begin.
            await self.delete_checkpoints()
            omission = _CHECKSUMS_MISSING if note is None else record.omission
            return _finished(replace(record, omission=omission, error=""))
        checkpoint = partial(self._backend.checkpoint, self._uuid, quiesce=False)
        if not self._allocated:
            # Only a chain's first checkpoint lists all allocated blocks. Blocks that the guest has
            # allocated by now are listed as written in every later session.
            async with checkpoint(chain=_ALLOCATION_CHAIN) as export:
                self._allocated = {key: disk.extents for key, disk in disks_by_key(export).items()}
        async with checkpoint(chain=unverified.CHAIN, since=note.checkpoint) as export:
            deadline = time.monotonic() + SLICE_SECONDS

            def is_over() -> bool:
                return export.stop_requested.is_set() or time.monotonic() >= deadline

            while record.position[0] < len(note.disks):
                with file_errors("verifying the disks"):
                    record = await self._verify_disk(export, note, record, volume_names, is_over)
                if is_over():
                    break
        return replace(record, error="")

    async def delete_checkpoints(self) -> None:
        """Stop tracking the guest's writes. Idempotent."""
        for chain in (_ALLOCATION_CHAIN, unverified.CHAIN):
            await self._backend.delete_chain(self._uuid, chain)

    async def remove_files(self) -> None:
        """Remove the checksums and the note. Idempotent."""
        await in_thread(partial(unverified.remove, self._files))

    async def _verify_disk(
        self,
        export: CheckpointExport,
        note: UnverifiedDisks,
        record: VerificationRecord,
        volume_names: Mapping[str, str],
        is_over: Callable[[], bool],
    ) -> VerificationRecord:
        """Verify the disk at the record's position, until its end or the end of the session."""
        number, offset = record.position
        disk, at_next_disk = note.disks[number], replace(record, position=(number + 1, 0))
        reader, path = disks_by_key(export).get(disk.key), self._files.checksums(disk.key)
        if reader is None or (reader is not export.root and disk.key not in volume_names):
            return replace(at_next_disk, omission="a volume was detached")
        if not (reader.incremental or await in_thread(partial(_is_unchanged, export, note, disk))):
            omission = "the record of the guest's writes was lost, as in a crash or a revert"
            return replace(at_next_disk, omission=omission)
        if not await in_thread(path.exists):
            return replace(at_next_disk, omission=_CHECKSUMS_MISSING)
        open_checksums = partial(ChecksumFile, path, disk.image_bytes)
        with closing(await in_thread(open_checksums, undo=ChecksumFile.close)) as checksums:
            verifier = DiskVerifier(
                path,
                _PromotedDisk(reader, disk.size_bytes, self._allocated.get(disk.key, ())),
                checksums,
                has_checksums=disk.has_checksums,
                skipped=reader.extents if reader.incremental else (),
            )
            try:
                while offset < disk.size_bytes and not (verifier.read_bytes and is_over()):
                    offset = await verifier.verify_window(offset, verifier.read_bytes + STEP_BYTES)
            except BlixardError as error:
                problem = self._damage_from(error, (number, offset))
                damage = DiskDamageRecord(volume=volume_names.get(disk.key, ""), problem=problem)
                return replace(at_next_disk, damage=(*record.damage, damage))
        return replace(
            record,
            position=(number, offset) if offset < disk.size_bytes else at_next_disk.position,
            verified_bytes=record.verified_bytes + verifier.read_bytes,
            omission=record.omission if disk.has_checksums else "some blocks had no checksum yet",
        )

    def _damage_from(self, error: BlixardError, position: tuple[int, int]) -> str:
        """Return the damage that an error proves, or else raise the error.

        A read can also fail because QEMU is exiting, so a read error must repeat in a new session.
        """
        if isinstance(error, ReplicaDamagedError):
            return error.cause
        if error.code is Code.FAILED_PRECONDITION:
            if self._unreadable_at == position:
                return f"cannot be read ({error.message})"
            self._unreadable_at = position
        raise error


class _PromotedDisk:
    """Implements `StoredDisk` on a read session, with the size that the disk had at promotion."""

    def __init__(self, reader: DiskReader, size_bytes: int, allocated: Sequence[Extent]) -> None:
        self._reader = reader
        self._allocated = allocated
        self.size_bytes = size_bytes

    async def allocated_extents(self, offset: int, length: int) -> Sequence[Extent]:
        return extents.within(self._allocated, offset, length)

    async def read(self, offset: int, length: int) -> bytes:
        return await self._reader.read(offset, length)


def _is_unchanged(export: CheckpointExport, note: UnverifiedDisks, disk: UnverifiedDisk) -> bool:
    """Return whether the disk is a read-only volume whose file is as it was at the promotion."""
    paths = (path for path in map(Path, export.volumes) if path.stem == disk.key)
    return any(file_stamp(path) == note.read_only.get(disk.key) for path in paths)


def _finished(record: VerificationRecord) -> VerificationRecord:
    if record.damage:
        return replace(record, state=VerificationState.DAMAGED)
    if record.omission:
        return replace(record, state=VerificationState.INCOMPLETE)
    return replace(record, state=VerificationState.PASSED)
