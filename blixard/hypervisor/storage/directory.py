"""The storage driver for the data directory and for directory pools: a qcow2 file per disk."""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from functools import partial
from pathlib import Path

from blixard.aiokit.blocking import in_thread
from blixard.fileio.qcow2 import Qcow2Header
from blixard.fileio.sync import sync_directory
from blixard.hypervisor.contract.checkpoints import DiskReader, DiskWriter
from blixard.hypervisor.contract.domain import Overlay
from blixard.hypervisor.contract.storage import BlockingRunner, DiskClient, ListedDisk, Measurement
from blixard.hypervisor.disks import bitmap_files, changes, disk_files, nbd, qemu_nbd, volume_files
from blixard.hypervisor.disks.clone import allocated_bytes
from blixard.hypervisor.disks.overlay import ensure_overlay, grow_overlay, read_header
from blixard.hypervisor.disks.snapshot_ids import release_id
from blixard.hypervisor.disks.snapshot_space import exclusive_bytes
from blixard.hypervisor.host import capture_markers, description_files, locks, pools
from blixard.hypervisor.host.domain_dir import remove_storage
from blixard.hypervisor.host.files import file_errors, make_directory, write_private
from blixard.hypervisor.host.layout import UUID, Layout, is_in_pool, is_shared, root_of
from blixard.hypervisor.storage.copying import ExtentReader, data_extents
from blixard.model.errors import BlixardError, Code
from blixard.model.pool import PoolRecord


class DirectoryDriver:
    """Implements `StorageDriver`. A root disk is an overlay on the node's copy of its image."""

    async def probe(
        self, pool: PoolRecord, node: str, token: str, run: BlockingRunner
    ) -> tuple[int, int]:
        measure = partial(pools.measure, root_of(pool, node), node, token, shared=pool.spec.shared)
        space: tuple[int, int] = await run(measure)
        return space

    async def list_disks(
        self, pool: PoolRecord, node: str, run: BlockingRunner
    ) -> list[ListedDisk]:
        with file_errors(f"listing the disks in {pool.spec.path}"):
            return sorted(await run(partial(_list_disks, Layout(root_of(pool, node)))))

    async def load_description(
        self, pool: PoolRecord, node: str, name: str, run: BlockingRunner
    ) -> bytes:
        layout = Layout(root_of(pool, node))
        content: bytes = await run(partial(description_files.load, layout, name))
        return content

    async def save_description(
        self, pool: PoolRecord, node: str, name: str, content: bytes, run: BlockingRunner
    ) -> None:
        await run(partial(description_files.save, Layout(root_of(pool, node)), name, content))

    async def clients(self, path: str, run: BlockingRunner) -> set[DiskClient]:
        with file_errors(f"examining the locks of {path}"):
            return {DiskClient()} if await run(partial(_is_written, Path(path))) else set()

    async def exists(self, path: str) -> bool:
        with file_errors(f"examining {path}"):
            return await in_thread(Path(path).exists)

    async def size(self, path: str) -> int | None:
        with file_errors(f"reading {path}"):
            return await self.last_size(path, in_thread)

    async def last_size(self, path: str, run: BlockingRunner) -> int | None:
        header: Qcow2Header | None = await run(partial(read_header, Path(path)))
        return None if header is None else header.size_bytes

    async def size_and_image(self, path: str, run: BlockingRunner) -> tuple[int | None, str]:
        header: Qcow2Header | None = await run(partial(read_header, Path(path)))
        return (None, "") if header is None else (header.size_bytes, header.backing_path)

    async def used_bytes(self, path: str) -> int:
        with file_errors(f"examining {path}"):
            try:
                return await in_thread(partial(allocated_bytes, Path(path)))
            except FileNotFoundError:
                return 0

    async def measure(self, paths: Sequence[str], run: BlockingRunner) -> dict[str, Measurement]:
        measured: dict[str, Measurement] = await run(partial(_measure, paths))
        return measured

    async def measure_snapshots(self, path: str, run: BlockingRunner) -> dict[str, int]:
        sizes: dict[str, int] = await run(partial(exclusive_bytes, Path(path)))
        return sizes

    async def create_volume(self, path: str, size_bytes: int) -> None:
        await volume_files.create_volume(Path(path), size_bytes)

    async def create_root_disk(self, overlay: Overlay) -> bool:
        return await ensure_overlay(overlay)

    async def grow(self, path: str, size_bytes: int) -> None:
        if (current_bytes := await self.size(path)) is None:
            raise BlixardError(Code.FAILED_PRECONDITION, f"the disk {path} is missing")
        if current_bytes < size_bytes:
            await bitmap_files.drop(Path(path), bitmap_files.is_inconsistent)
            await grow_overlay(Path(path), size_bytes)

    async def rename(self, path: str, target: str) -> None:
        with file_errors(f"renaming {path}"):
            await in_thread(partial(_rename, Path(path), Path(target)))

    async def remove_volume(self, path: str) -> None:
        await in_thread(partial(volume_files.remove_volume, Path(path)))

    async def remove_root_disk(self, path: str) -> None:
        await remove_storage(str(Path(path).parent))

    async def remove_unused_bases(self, path: str, needed: Collection[str]) -> None:
        """Do nothing, because the base images are in the node's image store."""

    @asynccontextmanager
    async def open_reader(self, path: str) -> AsyncIterator[DiskReader]:
        async with qemu_nbd.serve_disk(Path(path), (nbd.ALLOCATION,), "--read-only") as (client,):
            header = await in_thread(partial(read_header, Path(path)))
            base_bytes = client.size_bytes if header and header.backing_path else 0
            yield ExtentReader(client, await data_extents(client), base_bytes=base_bytes)

    def open_writer(
        self, path: str, size_bytes: int, base: Overlay | None
    ) -> AbstractAsyncContextManager[DiskWriter]:
        return qemu_nbd.open_writer(Path(path), size_bytes, base)

    async def create_snapshot(self, path: str, name: str) -> None:
        await changes.create_snapshot(Path(path), name)

    async def delete_snapshot(self, path: str, name: str) -> None:
        await changes.delete_snapshot(Path(path), name)

    async def revert_snapshot(self, path: str, name: str) -> None:
        if name.isdecimal():
            await in_thread(partial(release_id, Path(path), name))
        await changes.revert_snapshot(Path(path), name)

    async def save_state(
        self, path: str, kind: str, epoch: int, content: bytes, run: BlockingRunner
    ) -> None:
        directory, is_local_pool = Path(path).parent, is_in_pool(path) and not is_shared(path)

        def write() -> None:
            # In a local pool, a new directory could be in the way of a VM that returns to the node.
            if not is_local_pool:
                make_directory(directory)
            write_private(directory / f"{kind}-{epoch}.state", content)
            for other_epoch, file in _state_files(directory, kind).items():
                # A local pool has one writer, whose epoch a state restore can lower.
                if other_epoch < epoch or (other_epoch > epoch and is_local_pool):
                    file.unlink(missing_ok=True)

        await run(write)

    async def load_state(self, path: str, kind: str) -> bytes:
        def read() -> bytes:
            files = _state_files(Path(path).parent, kind)
            return files[max(files)].read_bytes() if files else b""

        with file_errors(f"reading the saved state of {path}"):
            return await in_thread(read)


def _list_disks(layout: Layout) -> list[ListedDisk]:
    vms = {entry.name for entry in layout.vms.iterdir()}
    volumes = {entry.stem for entry in layout.volumes.iterdir()}
    disks = [
        *(ListedDisk(str(layout.root_disk(uuid)), uuid, is_volume=False) for uuid in vms),
        *(ListedDisk(str(layout.volume(uuid)), uuid, is_volume=True) for uuid in volumes),
    ]
    return [disk for disk in disks if UUID.fullmatch(disk.uuid) and Path(disk.path).exists()]


def _measure(paths: Sequence[str]) -> dict[str, Measurement]:
    measured = {}
    for path in paths:
        with suppress(OSError):
            file = Path(path)
            measured[path] = Measurement(disk_files.used_bytes(file), file.stat().st_mtime_ns)
    return measured


def _is_written(path: Path) -> bool:
    try:
        return locks.is_locked([path], locks.QEMU_WRITE_LOCK)
    except FileNotFoundError:
        return False


def _rename(path: Path, target: Path) -> None:
    if not target.exists():
        make_directory(target.parent)
        capture_markers.hand_over(path, target)
        path.rename(target)
    elif path.exists():
        raise BlixardError(Code.FAILED_PRECONDITION, f"the disk {target} already exists")
    sync_directory(target.parent)


def _state_files(directory: Path, kind: str) -> dict[int, Path]:
    """Return the files of one kind of state, by epoch."""
    files = {file.stem.partition("-")[2]: file for file in directory.glob(f"{kind}-*.state")}
    return {int(epoch): file for epoch, file in files.items() if epoch.isdecimal()}
