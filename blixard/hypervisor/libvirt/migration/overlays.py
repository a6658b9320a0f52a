"""Puts a running guest's disks on temporary overlays, and merges the overlays again.

libvirt's migration copies only the top layer of each disk. An overlay therefore limits the copy to
the blocks in the overlay, and leaves the disk below it unchanged.

Every function blocks, and may raise libvirtError or OSError.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any
from xml.etree.ElementTree import Element, SubElement

import libvirt

from blixard.hypervisor.contract.changes import paused_error
from blixard.hypervisor.contract.checkpoints import BLOCK_BYTES
from blixard.hypervisor.disks.changes import NOT_FOUND_TEXTS, ROLLBACK_POINT
from blixard.hypervisor.host.files import write_private
from blixard.hypervisor.host.layout import VmFiles, is_overlay
from blixard.hypervisor.libvirt.checkpoints.activation import activate_disks
from blixard.hypervisor.libvirt.checkpoints.bitmaps import (
    DomainDisks,
    changed_bytes,
    inspect_disks,
    qmp_command,
)
from blixard.hypervisor.libvirt.checkpoints.pull_job import JobPaths
from blixard.hypervisor.libvirt.definitions import definition_xml
from blixard.hypervisor.libvirt.domain.lookup import find_managed, require_managed
from blixard.hypervisor.libvirt.domain.managed_save import is_saved, save_path
from blixard.hypervisor.libvirt.live_cache import end_unsafe_direct_io
from blixard.hypervisor.libvirt.migration.xml import remove_overlays
from blixard.hypervisor.libvirt.xml.disks import target
from blixard.hypervisor.libvirt.xml.text import from_xml, to_xml
from blixard.model.errors import BlixardError, Code

MERGE_WAIT_SECONDS = 2.0
"""How long one call waits for a merge. The value must be below the timeout of libvirt calls."""
APPARMOR_DIRECTORY = Path("/etc/apparmor.d/libvirt")

_POLL_SECONDS = 0.02
_SNAPSHOT_FLAGS = (
    libvirt.VIR_DOMAIN_SNAPSHOT_CREATE_DISK_ONLY
    | libvirt.VIR_DOMAIN_SNAPSHOT_CREATE_NO_METADATA
    | libvirt.VIR_DOMAIN_SNAPSHOT_CREATE_ATOMIC
)
_COMMIT_FLAGS = libvirt.VIR_DOMAIN_BLOCK_COMMIT_ACTIVE | libvirt.VIR_DOMAIN_BLOCK_COMMIT_SHALLOW


def inspect(
    connect: Any, /, *, uuid: str, owner: str, since: str
) -> tuple[DomainDisks, Mapping[str, int]]:
    """Return a domain's disks and, for a running guest, the changed bytes by QEMU node name."""
    domain = require_managed(connect, uuid, owner)
    if domain.snapshotNum():
        raise BlixardError(Code.FAILED_PRECONDITION, "the replica lacks the VM's snapshots")
    disks = inspect_disks(connect, uuid=uuid, owner=owner)
    if disks.domain_id is None:
        return disks, {}
    if not _is_running(domain):
        raise paused_error()
    return disks, changed_bytes(domain, since)


def create(
    connect: Any, /, *, uuid: str, owner: str, disks: DomainDisks, checkpoint: str = ""
) -> None:
    """Put each writable disk on an empty overlay that has copies of the disk's dirty bitmaps.

    :param checkpoint: the name of a new dirty bitmap to add to each disk first; '' for none.
    """
    domain, files = require_managed(connect, uuid, owner), VmFiles(disks.directory)
    for disk in disks.writable if checkpoint else ():
        bitmap = {"name": checkpoint, "granularity": BLOCK_BYTES, "persistent": True}
        qmp_command(domain, "block-dirty-bitmap-add", node=disk.node, **bitmap)
    overlays = {disk.name: files.overlay(Path(disk.path)) for disk in disks.writable}
    domain.snapshotCreateXML(snapshot_xml(domain.XMLDesc(), overlays), _SNAPSHOT_FLAGS)
    for overlay in overlays.values():
        end_unsafe_direct_io(domain, str(overlay))
    # Copy each bitmap's content to the overlay. libvirt has created empty bitmaps of the same names
    # there, and migrates only the overlay's bitmaps.
    layered = {disk.name: disk for disk in inspect_disks(connect, uuid=uuid, owner=owner).disks}
    for disk in disks.writable:
        for name in filter(None, (*disk.bitmaps, checkpoint)):
            earlier = [{"node": disk.node, "name": name}]
            node = layered[disk.name].node
            qmp_command(domain, "block-dirty-bitmap-merge", node=node, target=name, bitmaps=earlier)


def snapshot_xml(domain_xml: str, overlays: Mapping[str, Path]) -> str:
    """Return the XML of an external snapshot of the given disks, by target name. No I/O."""
    root = Element("domainsnapshot")
    disks = SubElement(root, "disks")
    for name in map(target, from_xml(domain_xml).iterfind("devices/disk")):
        if name in overlays:
            disk = SubElement(disks, "disk", name=name, snapshot="external")
            SubElement(disk, "driver", type="qcow2")
            SubElement(disk, "source", file=str(overlays[name]))
        else:
            SubElement(disks, "disk", name=name, snapshot="no")
    return to_xml(root)


def start_export(
    connect: Any, /, *, owner: str, disks: DomainDisks, paths: JobPaths, since: str
) -> None:
    """Export each overlay over NBD under the disk's name, with the bitmap `since` of the disk.

    :param disks: the disks before `create`.
    """
    domain = require_managed(connect, paths.uuid, owner)
    layered = inspect_disks(connect, uuid=paths.uuid, owner=owner).disks
    nodes = {disk.name: disk.node for disk in layered}
    address = {"type": "unix", "data": {"path": str(paths.socket)}}
    qmp_command(domain, "nbd-server-start", addr=address)
    for disk in disks.writable:
        qmp_command(
            domain,
            "block-export-add",
            type="nbd",
            id=f"blixard-{disk.name}",
            name=disk.name,
            node_name=nodes[disk.name],
            bitmaps=[{"node": disk.node, "name": since}],
        )


def stop_export(connect: Any, /, *, uuid: str, owner: str, libvirt_directory: Path) -> None:
    """Stop the NBD server of `start_export`, if it is running."""
    domain = find_managed(connect, uuid, owner)
    if domain is not None and domain.isActive():
        paths = JobPaths(uuid, domain.ID(), domain.name(), libvirt_directory)
        if paths.local_path(paths.socket).is_socket():
            with suppress(BlixardError):  # the socket can outlive its server
                qmp_command(domain, "nbd-server-stop")


def merge_live(connect: Any, /, *, uuid: str, owner: str, files: VmFiles) -> bool | None:
    """Advance the merge of a guest's overlays. Return whether it is done; None if the guest is off.

    The disks are merged one at a time, because libvirt rewrites the AppArmor profile after each
    merge. If another merge were still running, the new profile would deny its writes.
    """
    domain = find_managed(connect, uuid, owner)
    deadline = time.monotonic() + MERGE_WAIT_SECONDS
    while domain is not None and domain.isActive():
        layered = _layered_disks(from_xml(definition_xml(domain, live=True)))
        if not files.merge_note.exists():
            _check_mergeable(domain, layered)
            activate_disks(domain)
            write_private(files.merge_note, b"")
        if not layered:
            return True
        overlay, disk = next(iter(layered.items()))
        if (job := disk.find("mirror")) is None:
            for source in disk.iterfind("backingStore/source"):
                allow_writes(APPARMOR_DIRECTORY / f"libvirt-{uuid}.files", source.get("file", ""))
            domain.blockCommit(target(disk), None, None, 0, _COMMIT_FLAGS)
        elif job.get("ready") == "yes":
            write_private(files.merge_note, files.merge_note.read_bytes() + bytes(overlay) + b"\n")
            domain.blockJobAbort(target(disk), libvirt.VIR_DOMAIN_BLOCK_JOB_ABORT_PIVOT)
            continue
        if time.monotonic() > deadline:
            return False
        time.sleep(_POLL_SECONDS)  # poll, because this connection receives no events
    return None


def allow_writes(rules: Path, disk: str) -> None:
    """Remove the AppArmor rule that forbids a guest's QEMU to write to a backing file.

    libvirt generates that rule whenever it rewrites the profile. For a merge, libvirt appends a
    rule that allows the writes and reloads the profile, but the old rule would still win, because a
    denial overrides every other rule.
    """
    with suppress(FileNotFoundError):  # the host does not use AppArmor
        lines, denial = rules.read_text().splitlines(True), f'deny "{Path(disk).resolve()}" w,'
        if (kept := [line for line in lines if line.strip() != denial]) != lines:
            rules.write_text("".join(kept))


def outdated_overlays(connect: Any, /, *, uuid: str, owner: str, files: VmFiles) -> set[Path]:
    """Return a stopped domain's overlays that were already merged while the guest ran.

    These overlays must not be merged again, because the disks below them may have newer data. An
    overlay's path is added to the file `VmFiles.merge_note` just before the guest pivots back to
    the disk, and libvirt removes the overlay from the definition after the pivot. An overlay has
    therefore been merged if it is in that file but not in the definition.
    """
    if not files.merge_note.exists():
        return set()
    domain = find_managed(connect, uuid, owner)
    defined = {} if domain is None else _layered_disks(from_xml(domain.XMLDesc()))
    return set(map(Path, files.merge_note.read_text().splitlines())) - defined.keys()


def undefine_overlays(connect: Any, /, *, uuid: str, owner: str) -> None:
    """Remove the overlays from the definition and the saved memory of a domain that is off."""
    if (domain := find_managed(connect, uuid, owner)) is None:
        return
    if is_saved(domain):
        path = str(save_path(domain.name()))
        root = from_xml(connect.saveImageGetXMLDesc(path, libvirt.VIR_DOMAIN_SAVE_IMAGE_XML_SECURE))
        if remove_overlays(root):
            connect.saveImageDefineXML(path, to_xml(root))
    root = from_xml(domain.XMLDesc(libvirt.VIR_DOMAIN_XML_INACTIVE | libvirt.VIR_DOMAIN_XML_SECURE))
    if remove_overlays(root):
        connect.defineXMLFlags(to_xml(root), libvirt.VIR_DOMAIN_DEFINE_VALIDATE)


def delete_rollback_points(connect: Any, /, *, uuid: str, owner: str, disks: DomainDisks) -> bool:
    """Delete the rollback points of an active guest. Return False if the guest is paused.

    If the target has a replica of a disk, a migration can write directly to the replica's file. A
    rollback point is an internal snapshot that preserves the replica's earlier content in case that
    migration fails.
    """
    domain = require_managed(connect, uuid, owner)
    if not _is_running(domain):
        return False
    for disk in disks.writable:
        try:
            command = "blockdev-snapshot-delete-internal-sync"
            qmp_command(domain, command, device=disk.node, name=ROLLBACK_POINT)
        except BlixardError as error:
            if not any(text in error.message for text in NOT_FOUND_TEXTS):
                raise
    return True


def _is_running(domain: Any) -> bool:
    """Return whether the guest runs, which proves that QEMU has activated its disks.

    After a migration, the disks stay inactive until the guest is resumed. QEMU can abort if it is
    asked to change an inactive disk.
    """
    return bool(qmp_command(domain, "query-status")["running"])


def _layered_disks(root: Element) -> dict[Path, Element]:
    """Return the disks of a definition that are on an overlay, by the overlay's path."""
    sources = (
        (Path(source.get("file", "")), disk)
        for disk in root.iterfind("devices/disk")
        for source in disk.iterfind("source")
    )
    return {path: disk for path, disk in sources if is_overlay(path)}


def _check_mergeable(domain: Any, layered: Mapping[Path, Element]) -> None:
    # Ask QEMU, because libvirtd loses track of an overlay if libvirtd crashes just after creating
    # the overlay.
    for device in qmp_command(domain, "query-block"):
        path = Path(device.get("inserted", {}).get("image", {}).get("filename", ""))
        if is_overlay(path) and path not in layered:
            raise BlixardError(Code.UNAVAILABLE, f"libvirt has lost track of the overlay {path}")
