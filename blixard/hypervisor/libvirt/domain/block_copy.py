"""Switches an active guest's disk to another file, with libvirt's block copy.

Every function blocks and may raise libvirtError or OSError.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple
from xml.etree.ElementTree import Element

import libvirt

from blixard.hypervisor.contract.pools import DiskMove
from blixard.hypervisor.host.files import write_private
from blixard.hypervisor.host.layout import VmFiles
from blixard.hypervisor.host.rbd_names import is_rbd
from blixard.hypervisor.libvirt.definitions import definition_xml
from blixard.hypervisor.libvirt.domain import lifecycle, rbd_disks
from blixard.hypervisor.libvirt.domain.disk_tuning import size_metadata_caches
from blixard.hypervisor.libvirt.domain.lookup import find_managed, require_managed
from blixard.hypervisor.libvirt.domain.managed_save import is_saved
from blixard.hypervisor.libvirt.domain.shared_disks import give_to_qemu
from blixard.hypervisor.libvirt.xml import root_disk
from blixard.hypervisor.libvirt.xml.disks import disk_paths, find_disk, lacks_direct_io, target
from blixard.hypervisor.libvirt.xml.domain import ROOT_DISK, domain_directory
from blixard.hypervisor.libvirt.xml.rbd import ConnectionLookup
from blixard.hypervisor.libvirt.xml.text import from_xml, to_xml
from blixard.model.errors import BlixardError, Code

# The flag SYNCHRONOUS_WRITES is omitted on purpose. libvirt attaches the copy's base image only at
# the pivot, so with that flag QEMU would fill the rest of a partly written cluster with zeros
# instead of the base image's data.
FLAGS = libvirt.VIR_DOMAIN_BLOCK_COPY_SHALLOW | libvirt.VIR_DOMAIN_BLOCK_COPY_TRANSIENT_JOB
_RESUME = b"resume"


class MoveState(NamedTuple):
    """The state of a disk move. `progress` is (bytes done, total) while a copy is running.

    `has_base` says whether QEMU reads parts of the disk from a base image.
    """

    is_open: bool = False
    has_pivoted: bool = False
    progress: tuple[int, int] | None = None
    is_ready: bool = False
    has_base: bool = False


def inspect(connect: Any, /, *, move: DiskMove, owner: str) -> MoveState:
    """Return the state of a move. Raises UNAVAILABLE if QEMU hangs."""
    domain = find_managed(connect, move.uuid, owner)
    if domain is None:
        return MoveState()
    # For a domain that is off, this is the persistent definition, which a pivot rewrites too.
    root = from_xml(definition_xml(domain, live=True))
    if move.target in disk_paths(root):
        return MoveState(has_pivoted=True)
    if root.get("id") is None:
        if move.may_start and is_saved(domain):
            raise BlixardError(Code.FAILED_PRECONDITION, "the VM has saved memory: start the VM")
        return MoveState()
    if move.source not in disk_paths(root):
        return MoveState(is_open=True)  # `start` explains why the disk cannot move.
    disk = _disk(root, move)
    if (mirror := disk.find("mirror")) is None:
        return MoveState(is_open=True, has_base=root_disk.has_base(disk))
    job = domain.blockJobInfo(target(disk), 0)
    progress = job.get("cur", 0), job.get("end", 0)
    return MoveState(is_open=True, progress=progress, is_ready=mirror.get("ready") == "yes")


def start(
    connect: Any,
    /,
    *,
    move: DiskMove,
    owner: str,
    activate: Callable[[Any], None],
    find_connection: ConnectionLookup,
) -> None:
    """Start copying the disk into the target, which has no content except for snapshots.

    If the source and the target are overlays on the base image, only the overlay is copied.
    """
    domain = require_managed(connect, move.uuid, owner)
    disk = _disk(from_xml(definition_xml(domain, live=True)), move)
    if lacks_direct_io(disk, move.target):
        message = "a shared pool needs O_DIRECT, which the guest does not use: stop the VM"
        raise BlixardError(Code.FAILED_PRECONDITION, message)
    activate(domain)
    give_to_qemu(connect, paths=[move.target])
    flags, overlay = FLAGS | libvirt.VIR_DOMAIN_BLOCK_COPY_REUSE_EXT, move.overlay
    if is_rbd(move.target) or not root_disk.has_base(disk):
        flags, overlay = flags & ~libvirt.VIR_DOMAIN_BLOCK_COPY_SHALLOW, None
    copy = from_xml(root_disk.copy_target_xml(move.target, overlay))
    size_metadata_caches(copy)
    rbd_disks.prepare(connect, copy, find_connection)
    domain.blockCopy(target(disk), to_xml(copy), None, flags)


def cancel(connect: Any, /, *, move: DiskMove, owner: str) -> None:
    """End the copy. The guest keeps using the source."""
    domain = require_managed(connect, move.uuid, owner)
    domain.blockJobAbort(target(_disk(from_xml(definition_xml(domain, live=True)), move)), 0)


def pivot(
    connect: Any, /, *, move: DiskMove, owner: str, adjust_cache: Callable[[Any, str], None]
) -> None:
    """Pause the guest and switch it to the copy, which QEMU completes and flushes first."""
    domain = require_managed(connect, move.uuid, owner)
    root = from_xml(definition_xml(domain, live=True))
    # Until the pivot, QEMU writes the copy from its own buffers, for which O_DIRECT is safe.
    adjust_cache(domain, move.target)
    note = VmFiles(domain_directory(root)).move_note
    if not note.exists():
        write_private(note, b"" if domain.state()[0] == libvirt.VIR_DOMAIN_PAUSED else _RESUME)
    lifecycle.pause(connect, uuid=move.uuid, owner=owner)
    domain.blockJobAbort(target(_disk(root, move)), libvirt.VIR_DOMAIN_BLOCK_JOB_ABORT_PIVOT)


def end_pause(connect: Any, /, *, uuid: str, owner: str, files: VmFiles) -> None:
    """Resume a guest that `pivot` has paused."""
    domain = find_managed(connect, uuid, owner)
    if domain is not None and domain.isActive() and files.move_note.read_bytes() == _RESUME:
        lifecycle.resume(connect, uuid=uuid, owner=owner)
        # The note file records that the guest must be resumed. Empty it, so that a repeated
        # call does not undo a later, unrelated pause.
        write_private(files.move_note, b"")


def finish(connect: Any, /, *, uuid: str, owner: str, files: VmFiles) -> None:
    """Complete a move after `end_pause`. The domain must have no read session."""
    domain = find_managed(connect, uuid, owner)
    if domain is not None and domain.isActive():
        refresh_security_profile(domain, files)
    files.move_note.unlink()


def refresh_security_profile(domain: Any, files: VmFiles) -> None:
    """Make libvirt write an active guest's AppArmor profile again.

    At a pivot, libvirt writes the profile while the definition still names the old files. QEMU can
    keep using the new files, which are already open. However, the profile would keep QEMU from
    reopening them, which a migration requires. libvirt has no call that rewrites a profile, but
    does rewrite it when a block copy is cancelled. This function therefore starts a throwaway copy
    and cancels it.
    """

    def cancel_copy() -> None:
        if root_disk.block_copy(from_xml(definition_xml(domain, live=True))) is not None:
            domain.blockJobAbort(ROOT_DISK, 0)

    scratch = files.switch_scratch
    try:
        cancel_copy()  # a daemon that crashed here may have left a copy running
        scratch.unlink(missing_ok=True)
        throttle = {libvirt.VIR_DOMAIN_BLOCK_COPY_BANDWIDTH: 1 << 20}
        domain.blockCopy(ROOT_DISK, root_disk.copy_target_xml(str(scratch)), throttle, FLAGS)
        cancel_copy()
    finally:
        scratch.unlink(missing_ok=True)


def _disk(root: Element, move: DiskMove) -> Element:
    if (disk := find_disk(root, move.source)) is not None:
        return disk
    raise BlixardError(Code.FAILED_PRECONDITION, f"the guest does not use the disk {move.source}")
