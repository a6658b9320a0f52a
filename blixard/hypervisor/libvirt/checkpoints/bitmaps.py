"""Inspects a domain's disks and dirty bitmaps. Functions block and may raise libvirtError.

A checkpoint consists only of bitmaps, managed with QMP commands sent through libvirt. libvirt's own
checkpoint metadata is not used, because it would not migrate with the guest and would prevent
renaming the domain.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any, NamedTuple
from xml.etree.ElementTree import Element

import libvirt
import libvirt_qemu

from blixard.hypervisor.disks.bitmap_files import BitmapSelector, list_bitmaps
from blixard.hypervisor.host.rbd_names import is_rbd
from blixard.hypervisor.libvirt.connection.errors import is_no_snapshot
from blixard.hypervisor.libvirt.definitions import definition_xml
from blixard.hypervisor.libvirt.domain.lookup import require_managed
from blixard.hypervisor.libvirt.domain.managed_save import is_saved
from blixard.hypervisor.libvirt.xml.disks import is_volume, target
from blixard.hypervisor.libvirt.xml.domain import ROOT_DISK, domain_directory, parse_xml
from blixard.hypervisor.libvirt.xml.rbd import source_path
from blixard.model.errors import BlixardError, Code


class ObservedDisk(NamedTuple):
    """The root disk or a volume, with its target name (such as vda), path and QEMU block node.

    `size_bytes` is 0 while the domain is off. `bitmaps` maps each bitmap to whether it has recorded
    every write. Bitmaps of a read-only disk are omitted, because the guest cannot change that disk.
    """

    name: str
    path: str
    node: str
    read_only: bool
    size_bytes: int
    bitmaps: Mapping[str, bool]


class DomainDisks(NamedTuple):
    """The observed state of a domain and its disks, root disk first.

    `domain_id` is the libvirt domain ID, or None if the domain is off. `nvram_path` is the path of
    the firmware variables, or ''.
    """

    name: str
    domain_id: int | None
    saved: bool
    nvram_path: str
    disks: tuple[ObservedDisk, ...]
    directory: Path

    @property
    def paths(self) -> list[str]:
        """The paths of the disks."""
        return [disk.path for disk in self.disks]

    @property
    def files(self) -> DomainDisks:
        """The same domain without its RBD disks, which cannot store bitmaps."""
        return self._replace(disks=tuple(disk for disk in self.disks if not is_rbd(disk.path)))

    @property
    def writable(self) -> list[ObservedDisk]:
        """The disks that the guest can write."""
        return [disk for disk in self.disks if not disk.read_only]


def inspect_disks(connect: Any, /, *, uuid: str, owner: str) -> DomainDisks:
    """Inspect a domain's disks.

    Raises NOT_FOUND, UNAVAILABLE if QEMU hangs, and CONFLICT if the domain starts or stops.
    """
    domain = require_managed(connect, uuid, owner)
    domain_id = domain.ID() if domain.isActive() else None
    root = parse_xml(definition_xml(domain, live=True))
    if root.get("id") != (None if domain_id is None else str(domain_id)):
        raise power_changed_error(uuid)
    nodes = {}
    if domain_id is not None:
        try:
            block_nodes = qmp_command(domain, "query-named-block-nodes", flat=True)
        except libvirt.libvirtError as error:
            if domain.isActive():
                raise
            raise power_changed_error(uuid) from error
        nodes = {node["node-name"]: node for node in block_nodes}
    disks = []
    for name, source, read_only in _disks(root):
        path, node = source_path(source), top_node_name(source, nodes)
        if is_rbd(path):
            size, bitmaps = nodes[node]["image"]["virtual-size"] if nodes else 0, {}
        elif domain_id is None:
            size, bitmaps = 0, {} if read_only else list_bitmaps(Path(path))
        else:
            size = nodes[node]["image"]["virtual-size"]
            reported = () if read_only else nodes[node].get("dirty-bitmaps", ())
            bitmaps = {
                bitmap["name"]: _is_consistent(bitmap) for bitmap in reported if "name" in bitmap
            }
        disks.append(ObservedDisk(name, path, node, read_only, size, bitmaps))
    return DomainDisks(
        name=domain.name(),
        domain_id=domain_id,
        saved=domain_id is None and is_saved(domain),
        nvram_path=root.findtext("os/nvram", ""),
        directory=domain_directory(root),
        disks=tuple(sorted(disks, key=lambda disk: disk.name != ROOT_DISK)),
    )


def changed_bytes(domain: Any, bitmap_name: str) -> dict[str, int]:
    """Return the bytes that a running guest's bitmaps of this name mark, by QEMU node name."""
    return {
        node["node-name"]: bitmap["count"]
        for node in qmp_command(domain, "query-named-block-nodes", flat=True)
        for bitmap in node.get("dirty-bitmaps", ())
        if bitmap.get("name") == bitmap_name
    }


def inspect_if_unwritten(
    connect: Any, /, *, uuid: str, owner: str, since: str
) -> DomainDisks | None:
    """Return a running guest's disks if each writable disk has an intact, empty bitmap `since`."""
    disks = inspect_disks(connect, uuid=uuid, owner=owner)
    if disks.domain_id is None or not all(disk.bitmaps.get(since) for disk in disks.writable):
        return None
    counts = changed_bytes(require_managed(connect, uuid, owner), since)
    return disks if all(counts.get(disk.node) == 0 for disk in disks.writable) else None


def drop_live(connect: Any, /, *, uuid: str, owner: str, selector: BitmapSelector) -> DomainDisks:
    """Remove the selected bitmaps of a running guest. Return the disks as they were before."""
    domain_disks = inspect_disks(connect, uuid=uuid, owner=owner)
    if domain_disks.domain_id is not None:
        domain = require_managed(connect, uuid, owner)
        for disk in domain_disks.disks:
            for name, consistent in disk.bitmaps.items():
                if selector(name, consistent):
                    qmp_command(domain, "block-dirty-bitmap-remove", node=disk.node, name=name)
    return domain_disks


def files_in_snapshot(connect: Any, /, *, uuid: str, owner: str, snapshot: str) -> list[str] | None:
    """Return the files that a revert to the snapshot changes; None if it does not exist."""
    try:
        xml = require_managed(connect, uuid, owner).snapshotLookupByName(snapshot).getXMLDesc()
    except libvirt.libvirtError as error:
        if is_no_snapshot(error):
            return None
        raise
    domain = parse_xml(xml).find("domain")
    return (
        []
        if domain is None
        else [source_path(source) for _, source, read_only in _disks(domain) if not read_only]
    )


def qmp_command(domain: Any, command: str, **arguments: object) -> Any:
    """Run a QMP command and return its result. Raises FAILED_PRECONDITION if QEMU rejects it."""
    qmp_arguments = {name.replace("_", "-"): value for name, value in arguments.items()}
    request = json.dumps({"execute": command, "arguments": qmp_arguments})
    reply = json.loads(libvirt_qemu.qemuMonitorCommand(domain, request, 0))
    if "error" in reply:
        reason = reply["error"].get("desc", "no reason given")
        message = f"the QEMU process of {domain.name()} rejected {command}: {reason}"
        raise BlixardError(Code.FAILED_PRECONDITION, message)
    return reply["return"]


def block_node_name(source: Element) -> str:
    """Return libvirt's QEMU node name for the qcow2 layer of a running guest's ``<source>``."""
    return f"libvirt-{source.get('index')}-format"


def top_node_name(source: Element, node_names: Collection[str]) -> str:
    """Like `block_node_name`, for any disk. Newer versions of libvirt add no node for raw."""
    name = block_node_name(source)
    if is_rbd(source_path(source)) and name not in node_names:
        return f"libvirt-{source.get('index')}-storage"
    return name


def power_changed_error(uuid: str) -> BlixardError:
    """Return the error for a domain that started or stopped after it was inspected."""
    return BlixardError(
        Code.CONFLICT, f"domain {uuid} started or stopped while its disks were being read"
    )


def _is_consistent(bitmap: Mapping[str, object]) -> bool:
    return bool(bitmap["recording"] and bitmap["persistent"] and not bitmap.get("inconsistent"))


def _disks(root: Element) -> list[tuple[str, Element, bool]]:
    disks = []
    for disk in root.iterfind("devices/disk"):
        source = disk.find("source")
        if source is not None and (is_volume(disk) or target(disk) == ROOT_DISK):
            read_only = disk.find("readonly") is not None
            disks.append((target(disk), source, read_only))
    return disks
