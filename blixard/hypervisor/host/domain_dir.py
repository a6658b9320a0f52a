"""Creates the missing files in a domain's directory, and rolls them back on failure."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Domain, Overlay, Seed
from blixard.hypervisor.host import live_disks, streaming_disk
from blixard.hypervisor.host.files import (
    file_errors,
    make_directory,
    remove_directory,
    write_private,
)
from blixard.hypervisor.host.layout import VmFiles, is_shared
from blixard.hypervisor.host.rbd_names import is_rbd
from blixard.hypervisor.host.seed import build_seed
from blixard.model.errors import BlixardError, Code

# Creates the overlay unless it exists, and returns whether it was created.
OverlayFactory = Callable[[Overlay], Awaitable[bool]]


@asynccontextmanager
async def prepare_storage(domain: Domain, make_overlay: OverlayFactory) -> AsyncIterator[None]:
    """Create the directory, root disk and cloud-init seed durably, then run the `with` block.

    The caller typically defines the domain in that block. If preparation or the block fails, newly
    created files are removed. They are kept if the block raises UNAVAILABLE, because the definition
    may still take effect and must not refer to missing files. A later define() uses the kept files,
    and undefine() removes them.

    A change to an existing seed is not rolled back. The definition still has its earlier revision,
    so the caller sees that the change is incomplete and repeats it.
    """
    async with AsyncExitStack() as undo:
        with file_errors(f"preparing {domain.directory}"):
            await _prepare(domain, make_overlay, undo)
        try:
            yield
        except BlixardError as error:
            if error.code is Code.UNAVAILABLE:
                undo.pop_all()
            raise
        undo.pop_all()


async def remove_storage(directory: str) -> None:
    """Remove the directory and its content, if it exists.

    Raises FAILED_PRECONDITION if it is not a directory or cannot be removed.
    """
    with file_errors(f"removing {directory}"):
        await asyncio.to_thread(remove_directory, Path(directory))


async def _prepare(domain: Domain, make_overlay: OverlayFactory, undo: AsyncExitStack) -> None:
    directory = Path(domain.directory)
    files = VmFiles(directory, Path(domain.overlay.path))
    if await asyncio.to_thread(make_directory, directory):
        undo.push_async_callback(asyncio.to_thread, remove_directory, directory)
    is_live_copy = await asyncio.to_thread(live_disks.has_overlay, domain.overlay.path)
    if Path(domain.overlay.path).parent != directory:
        await asyncio.to_thread(_prepare_pool, domain)
    # A new RBD image is not rolled back. The deletion of the VM removes it.
    if not is_live_copy and await make_overlay(domain.overlay) and not is_rbd(domain.overlay.path):
        undo.push_async_callback(_unlink, domain.overlay.path)
        undo.push_async_callback(_unlink, str(files.streaming_disk))
        # Check `must_exist` only after `make_overlay` has run. If the check came first, the disk
        # could be removed right after the check, and `make_overlay` would replace it with an empty
        # disk.
        if domain.overlay.must_exist:
            raise BlixardError(Code.CONFLICT, f"the disk {domain.overlay.path} no longer exists")
    if domain.overlay.is_streamed:
        await asyncio.to_thread(streaming_disk.begin, files)
    if domain.seed is None:
        return
    if await asyncio.to_thread(_write_seed, domain.seed):
        undo.push_async_callback(_unlink, domain.seed.path)
    # The file exists for any user-data. An incoming guest, saved memory or a snapshot may date from
    # earlier user-data for Ignition, and QEMU does not start if the file of an entry is missing.
    ignition = domain.seed.user_data.encode() if domain.has_ignition else b""
    if await asyncio.to_thread(_write_if_changed, files.ignition, ignition):
        undo.push_async_callback(_unlink, str(files.ignition))


def _prepare_pool(domain: Domain) -> None:
    """Prepare for a root disk in a storage pool."""
    disk = Path(domain.overlay.path)
    if not is_rbd(disk):
        _prepare_pool_directory(disk, must_exist=domain.overlay.must_exist)
    base = Path(domain.overlay.base_path).name
    write_private(VmFiles(Path(domain.directory)).base_note, base.encode())


def _prepare_pool_directory(disk: Path, *, must_exist: bool) -> None:
    # Never create a disk that should exist, not even briefly. An NFS client can have a stale
    # "not found" in its cache, and the new file would replace the real disk.
    if must_exist and not live_disks.guest_path(disk).exists():
        raise BlixardError(Code.UNAVAILABLE, f"the disk {disk} is missing from its pool")
    make_directory(disk.parent)


def incoming_domain(domain: Domain) -> Domain:
    """On a migration's target, remove any leftover disks of the incoming domain. This call blocks.

    Disks on shared storage are kept, because the migration's source is using them. Raises
    UNAVAILABLE if such a file is missing. If the root disk is shared, the returned domain has
    `must_exist` set.
    """
    for path in domain.disk_paths:
        if not is_shared(path):
            Path(path).unlink(missing_ok=True)
        elif not (is_rbd(path) or Path(path).exists()):
            raise BlixardError(Code.UNAVAILABLE, f"the disk {path} is missing from its pool")
    return replace(
        domain, overlay=replace(domain.overlay, must_exist=is_shared(domain.overlay.path))
    )


def _write_seed(seed: Seed) -> bool:
    """Write the cloud-init seed, and return True if the file is new.

    An unchanged seed is not rewritten, because a guest may be reading it.
    """
    return _write_if_changed(Path(seed.path), build_seed(seed))


def _write_if_changed(path: Path, content: bytes) -> bool:
    """Give a file this content, and return True if the file is new."""
    try:
        existing: bytes | None = path.read_bytes()
    except FileNotFoundError:
        existing = None
    if existing != content:
        write_private(path, content)
    return existing is None


async def _unlink(path: str) -> None:
    await asyncio.to_thread(Path(path).unlink, missing_ok=True)
