"""Implements checkpoints in the fake backend.

See `blixard.hypervisor.fake.content` for the disk format.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractContextManager, asynccontextmanager, nullcontext
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from blixard.aiokit.blocking import in_thread
from blixard.hypervisor.bulk.budget import current_job
from blixard.hypervisor.contract.backend import ACTIVE_STATES, Domain, DomainState, Overlay
from blixard.hypervisor.contract.checkpoints import (
    CheckpointExport,
    DiskWriter,
    Extent,
    StoredDisk,
    UnchangedDisks,
)
from blixard.hypervisor.contract.freeze_backoff import FREEZE_FAILED
from blixard.hypervisor.disks import extents
from blixard.hypervisor.disks.check import damaged_disk_error
from blixard.hypervisor.disks.checkpoint_names import (
    OpenCheckpoint,
    chain_of,
    check_chain,
    check_range,
    new_checkpoint_name,
)
from blixard.hypervisor.disks.reader_lock import ReaderHold
from blixard.hypervisor.fake import content
from blixard.hypervisor.fake import volumes as fake_volumes
from blixard.hypervisor.fake.content import DiskContent, LogPosition
from blixard.hypervisor.fake.domains import FakeDomains
from blixard.hypervisor.fake.overlay import is_placeholder, placeholder_bytes, write_placeholder
from blixard.hypervisor.host import nvram_tpm
from blixard.hypervisor.host.check import check_path, check_size, check_uuid
from blixard.hypervisor.host.files import make_directory
from blixard.hypervisor.host.layout import VmFiles
from blixard.hypervisor.host.rbd_names import is_rbd
from blixard.model.formats.boot_state import BootState


class _Reader:
    def __init__(
        self, disk: DiskContent, since: LogPosition | None, check: Callable[[], None]
    ) -> None:
        self._disk = disk
        self._check = check
        self.size_bytes = disk.size_bytes
        self.incremental = since is not None and disk.is_continuation_of(since)
        self.extents = disk.written_extents(since if self.incremental else None)
        self._kept = [Extent(0, self.size_bytes)]

    async def allocated_extents(self, offset: int, length: int) -> Sequence[Extent]:
        return extents.intersect(self.extents, [Extent(offset, length)])

    async def read(self, offset: int, length: int) -> bytes:
        check_range(offset, length, self.size_bytes)
        self._check()
        kept_bytes = extents.total_bytes(extents.within(self._kept, offset, length))
        assert kept_bytes == length, "QEMU refuses to read a block that was released"
        return await asyncio.to_thread(self._disk.read, offset, length)

    async def keep_only(self, needed: Sequence[Extent]) -> None:
        self._kept = extents.intersect(self._kept, (part for part in needed if not part.zero))

    async def release(self, finished: Sequence[Extent]) -> None:
        if data := [extent for extent in finished if not extent.zero]:
            start, end = data[0].offset, data[-1].offset + data[-1].length
            self._kept = extents.subtract(self._kept, [Extent(start, end - start)])

    def lend(self) -> AbstractContextManager[None]:
        return nullcontext()


class _Writer:
    def __init__(self, path: str, size_bytes: int, check: Callable[[], None]) -> None:
        self._path = path
        self._size_bytes = size_bytes
        self._check = check

    async def write(self, offset: int, data: bytes | memoryview) -> None:
        check_range(offset, len(data), self._size_bytes)
        self._check()
        await asyncio.to_thread(content.write, self._path, offset, data)

    async def zero(self, offset: int, length: int) -> None:
        check_range(offset, length, self._size_bytes, max_length=self._size_bytes)
        self._check()
        await asyncio.to_thread(content.zero, self._path, offset, length)

    async def allocate(self, extents: Sequence[Extent]) -> bool:
        return False

    async def flush(self) -> None:
        self._check()

    def lend(self) -> AbstractContextManager[None]:
        return nullcontext()


class FakeCheckpoints(FakeDomains):
    """The checkpoint and disk access methods of `FakeBackend`.

    Additional fault injection points are ``checkpoint:read`` and ``checkpoint:freeze``, where
    `Faults.failure` receives the domain's UUID. At ``write_disk:write``, ``write_disk:close`` and
    ``read_disk:read``, it receives the disk's path instead.
    """

    @asynccontextmanager
    async def checkpoint(
        self, uuid: str, *, chain: str, since: str = "", quiesce: bool = True
    ) -> AsyncIterator[CheckpointExport]:
        check_chain(chain)
        self._begin_call("checkpoint", check_uuid(uuid))
        async with self.reader_lock.acquire(uuid) as hold:
            yield await self._serial.run(
                uuid, self._take_checkpoint(uuid, chain, since, quiesce, hold)
            )

    async def find_unchanged(self, uuid: str, since: str) -> UnchangedDisks | None:
        self._begin_call("find_unchanged", check_uuid(uuid))
        record = self._require_record(uuid)
        positions = {} if self.faults.loses_checkpoints(uuid) else record.checkpoints.get(since)
        if record.state not in ACTIVE_STATES or not positions:
            return None
        return await asyncio.to_thread(_find_unchanged, record.booted or record.domain, positions)

    async def begin_chain(self, uuid: str, paths: Sequence[str], checkpoint: str) -> None:
        self._begin_call("begin_chain", check_uuid(uuid))

        def save() -> None:
            positions = {Path(path).name: (*DiskContent(path).position,) for path in paths}
            self._store.save_initial_checkpoints(uuid, {checkpoint: positions})

        await asyncio.to_thread(save)

    async def clear_history(self, paths: Sequence[str]) -> None:
        """Do nothing, because a fake domain's checkpoints and snapshots end with the domain."""

    async def chains(self, uuid: str) -> frozenset[str]:
        self._begin_call("chains", check_uuid(uuid))
        return frozenset(map(chain_of, self._require_record(uuid).checkpoints))

    async def delete_chain(self, uuid: str, chain: str) -> None:
        check_chain(chain)
        self._begin_call("end_chain", check_uuid(uuid))
        async with self.reader_lock.acquire(uuid):
            await self._serial.run(uuid, self._delete_chain(uuid, chain))

    async def create_volume_from_image(self, overlay: Overlay) -> None:
        path = Path(check_path("path", overlay.path))
        self._begin_call("volume_from_image", overlay.path)

        def copy() -> None:
            fake_volumes.create_volume(path, overlay.size_bytes)
            content.write(path, 0, Path(overlay.base_path).read_bytes())

        await in_thread(copy)

    @asynccontextmanager
    async def write_disk(
        self, path: str, size_bytes: int, *, base: Overlay | None = None
    ) -> AsyncIterator[DiskWriter]:
        self._refuse_rbd("write", [path])
        check_path("path", path)
        check_size("size_bytes", size_bytes)
        self._begin_call("write_disk", path)
        size = await in_thread(partial(_prepare_for_writing, Path(path), size_bytes, base))
        async with current_job().writing(Path(path)):
            yield _Writer(path, size, partial(self._inject_fault, "write_disk:write", path))
        self._inject_fault("write_disk:close", path)

    @asynccontextmanager
    async def read_disk(self, path: str) -> AsyncIterator[StoredDisk]:
        check_path("path", path)
        self._begin_call("read_disk", path)
        disk = await asyncio.to_thread(DiskContent, path)
        yield _Reader(disk, None, partial(self._inject_fault, "read_disk:read", path))

    async def check_disk(self, path: str, *, uuid: str = "", base_path: str = "") -> str:
        if is_rbd(path):
            return ""
        check_path("path", path)
        self._begin_call("check_disk", uuid or path)
        return await asyncio.to_thread(content.find_damage, path, base_path)

    async def _take_checkpoint(
        self, uuid: str, chain: str, since: str, quiesce: bool, hold: ReaderHold
    ) -> CheckpointExport:
        record = self._require_record(uuid)
        domain = (record.state in ACTIVE_STATES and record.booted) or record.domain
        paths = [domain.overlay.path, *(disk.path for disk in domain.disks)]
        self._refuse_rbd("read", paths)
        for path in () if record.state in ACTIVE_STATES else paths:
            if problem := await asyncio.to_thread(content.find_damage, path):
                raise damaged_disk_error(path, problem)
        disks = await asyncio.to_thread(lambda: {path: DiskContent(path) for path in paths})
        checkpoints = {} if self.faults.loses_checkpoints(uuid) else record.checkpoints
        positions = checkpoints.get(since, {}) if chain_of(since) == chain else {}
        name = new_checkpoint_name(chain)
        kept = {
            checkpoint: disk_positions
            for checkpoint, disk_positions in checkpoints.items()
            if chain_of(checkpoint) != chain or checkpoint == since
        }
        kept[name] = {Path(path).name: (*disk.position,) for path, disk in disks.items()}
        await self._save_silently(replace(record, checkpoints=kept))

        def check() -> None:
            hold.check()
            self._inject_fault("checkpoint:read", uuid)

        def reader(path: str) -> _Reader:
            position = positions.get(Path(path).name)
            return _Reader(disks[path], None if position is None else LogPosition(*position), check)

        has_agent = record.state is DomainState.RUNNING and not self.faults.lacks_agent(uuid)
        freezes = quiesce and has_agent
        failure = self.faults.failure("checkpoint:freeze", uuid) if freezes else None
        state = await asyncio.to_thread(read_boot_state, domain)
        self.reader_lock.begin(uuid, hold)
        return OpenCheckpoint(
            checkpoint=name,
            quiesced=(freezes and failure is None) or record.state not in ACTIVE_STATES,
            freeze_problem="" if failure is None else FREEZE_FAILED,
            root=reader(paths[0]),
            volumes={path: reader(path) for path in paths[1:]},
            boot_state=state,
            stop_requested=hold.stop_requested,
        )

    async def _delete_chain(self, uuid: str, chain: str) -> None:
        record = self._require_record(uuid)
        kept = {
            checkpoint: disk_positions
            for checkpoint, disk_positions in record.checkpoints.items()
            if chain_of(checkpoint) != chain
        }
        await self._save_silently(replace(record, checkpoints=kept))


def read_boot_state(domain: Domain) -> BootState:
    """Return a domain's firmware variables and TPM state. This call blocks."""
    files = VmFiles(Path(domain.directory))
    return BootState(
        variables=nvram_tpm.read(files.uefi_variables(secure_boot=domain.secure_boot)),
        tpm=nvram_tpm.read(files.tpm_state),
    )


def _find_unchanged(
    domain: Domain, positions: Mapping[str, tuple[int, int]]
) -> UnchangedDisks | None:
    sizes = {}
    for path in (domain.overlay.path, *(disk.path for disk in domain.disks)):
        if (position := positions.get(Path(path).name)) is None:
            return None
        disk, since = DiskContent(path), LogPosition(*position)
        if not disk.is_continuation_of(since) or disk.written_extents(since):
            return None
        sizes[path] = disk.size_bytes
    return UnchangedDisks(sizes.pop(domain.overlay.path), sizes, read_boot_state(domain))


def _prepare_for_writing(path: Path, size_bytes: int, base: Overlay | None) -> int:
    """Create or grow a disk file for writing, and return the size of the disk."""
    if base is None:
        fake_volumes.create_volume(path, size_bytes)
        fake_volumes.grow_volume(path, size_bytes)
    else:
        make_directory(path.parent)
        current_bytes = placeholder_bytes(path) if path.exists() else 0
        overlay = replace(base, path=str(path), size_bytes=max(current_bytes, size_bytes))
        if not is_placeholder(overlay) or current_bytes < size_bytes:
            write_placeholder(overlay)
    content.truncate_torn_record(path)
    return DiskContent(path).size_bytes
