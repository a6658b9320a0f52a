"""Live-migrates a guest's internal snapshots, which libvirt would leave behind.

The source first puts the disks on temporary overlays, so that the guest no longer writes to the
disk files. The source then sends the disk files, which contain the snapshots. Finally, libvirt's
migration writes the overlays' data into the target's copies of these files. libvirt refuses to
migrate a guest that has snapshot metadata, so both hosts keep the metadata in a file until the
migration has ended. See docs/design/migration.md#vms-with-snapshots.

If a function takes a ``virConnect``, it blocks and may raise libvirtError.
"""

from __future__ import annotations

import asyncio
from itertools import filterfalse
from pathlib import Path
from typing import Any

import libvirt
import msgspec

from blixard.fileio.sync import sync_directory
from blixard.hypervisor.contract.domain import Domain
from blixard.hypervisor.contract.migration import MIXED_POOLS
from blixard.hypervisor.disks import bitmap_files
from blixard.hypervisor.host.files import file_errors, make_directory, write_private
from blixard.hypervisor.host.layout import VmFiles, is_shared
from blixard.hypervisor.libvirt.checkpoints.activation import activate_disks
from blixard.hypervisor.libvirt.checkpoints.bitmaps import inspect_disks
from blixard.hypervisor.libvirt.domain.lookup import find_managed, require_managed
from blixard.hypervisor.libvirt.migration import offline_files, overlays
from blixard.hypervisor.libvirt.migration.offline_files import DomainMetadata
from blixard.hypervisor.libvirt.snapshots.boot_state import domain_files
from blixard.hypervisor.libvirt.xml.domain import parse_xml
from blixard.model.errors import BlixardError, Code


def read_metadata(connect: Any, /, *, uuid: str, owner: str) -> DomainMetadata:
    """Return the metadata of a domain and its snapshots, with this host's paths."""
    return offline_files.read_metadata(require_managed(connect, uuid, owner))


def freeze_disks(connect: Any, /, *, uuid: str, owner: str) -> dict[str, Path]:
    """Put an active guest's disks on overlays.

    Returns the files that contain the snapshots, under names that `offline_files.target_path`
    accepts. `ChangesBackend.merge_changes` removes the overlays. Shared disks need no overlay.
    """
    domain = require_managed(connect, uuid, owner)
    if domain.isActive():
        activate_disks(domain)  # first, because QEMU may not list an inactive disk's bitmaps
    disks = inspect_disks(connect, uuid=uuid, owner=owner)
    if disks.domain_id is None:
        raise BlixardError(Code.FAILED_PRECONDITION, f"domain {uuid} is not running")
    files = VmFiles(disks.directory)
    with file_errors(f"creating overlays in {files.directory}"):
        if files.split_files():
            raise BlixardError(Code.CONFLICT, f"the disks of domain {uuid} are already split")
        own_files = (Path(disks.disks[0].path), *files.snapshot_states())
        frozen = offline_files.transfer_names(parse_xml(domain.XMLDesc()), own_files)
        if any(is_shared(disk.path) for disk in disks.disks):
            if all(is_shared(disk.path) for disk in disks.disks):
                return frozen  # The target sees the snapshots in the same files.
            raise BlixardError(Code.FAILED_PRECONDITION, MIXED_POOLS)
        overlays.create(connect, uuid=uuid, owner=owner, disks=disks)
        sync_directory(files.directory)
    return frozen


def set_aside(connect: Any, /, *, uuid: str, owner: str, metadata: DomainMetadata) -> None:
    """Move the snapshots' metadata from libvirt to a file. The disks keep the snapshots."""
    domain = require_managed(connect, uuid, owner)
    write_note(domain_files(domain), metadata)
    for snapshot in domain.listAllSnapshots():
        snapshot.delete(libvirt.VIR_DOMAIN_SNAPSHOT_DELETE_METADATA_ONLY)


def save_metadata(connect: Any, /, *, uuid: str, owner: str) -> None:
    """Copy the metadata of a domain that is about to be undefined to a file, unless it is there."""
    domain = find_managed(connect, uuid, owner)
    if domain is not None and not (files := domain_files(domain)).snapshot_note.exists():
        write_note(files, offline_files.read_metadata(domain))


def noted_definition(files: VmFiles) -> str:
    """Return the definition in the stored metadata, or '' if it cannot be read. Blocks."""
    try:
        return offline_files.decode_metadata(files.snapshot_note.read_bytes()).definition
    except (OSError, BlixardError):
        return ""


async def accept(domain: Domain, metadata: DomainMetadata) -> None:
    """On the target: prepare the received disks for libvirt's copy, and store the metadata."""
    writable = (domain.overlay.path, *(disk.path for disk in domain.disks if not disk.read_only))
    for path in filterfalse(is_shared, writable):
        # libvirt does not migrate a bitmap if the target's disk has a bitmap of that name.
        await bitmap_files.drop(Path(path), bitmap_files.is_checkpoint_bitmap)
    await asyncio.to_thread(write_note, VmFiles(Path(domain.directory)), metadata)


def restore(connect: Any, /, *, uuid: str, owner: str, files: VmFiles) -> None:
    """Implement `SnapshotBackend.restore_snapshots`."""
    with file_errors("restoring the snapshots' metadata"):
        if not files.snapshot_note.exists() or find_managed(connect, uuid, owner) is None:
            return
        metadata = offline_files.decode_metadata(files.snapshot_note.read_bytes())
        offline_files.define_snapshots(connect, uuid=uuid, owner=owner, metadata=metadata)
        files.snapshot_note.unlink()
        sync_directory(files.directory)


def write_note(files: VmFiles, metadata: DomainMetadata) -> None:
    """Store the metadata for `restore`."""
    with file_errors("saving the snapshots' metadata"):
        make_directory(files.directory)
        write_private(files.snapshot_note, msgspec.msgpack.encode(metadata))
