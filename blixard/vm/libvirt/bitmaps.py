"""A domain's disks and their bitmaps. Every function blocks and may raise libvirtError.

The bitmaps are all there is of a checkpoint. libvirt's own record of one stays behind when a guest
moves and stands in the way of a new name, so it is there only while a job begins. libvirt has no
call that lists bitmaps; QEMU is asked through it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple
from xml.etree.ElementTree import Element

import libvirt
import libvirt_qemu

from blixard.model.errors import BlixardError, Code
from blixard.vm.bitmap_files import Which, bitmaps_in
from blixard.vm.libvirt.definitions import definition_xml
from blixard.vm.libvirt.disks_xml import is_volume, target
from blixard.vm.libvirt.domain_xml import ROOT_DISK, parsed
from blixard.vm.libvirt.errors import is_no_snapshot
from blixard.vm.libvirt.lookup import our_domain
from blixard.vm.libvirt.saved import is_saved
from blixard.vm.readings import chain_of


class SeenDisk(NamedTuple):
    """The root disk or a volume: its name in the domain, its file, and QEMU's name for it.

    `bitmaps`: whether each has recorded every write. Those of a disk that is only read are left
    alone, since a guest that has it keeps them from being changed.
    """

    name: str
    path: str
    node: str
    read_only: bool
    bitmaps: Mapping[str, bool]


class Survey(NamedTuple):
    """A domain as it was found, its root disk first.

    `boot` is libvirt's number of the running guest, None where it is off. `variables` is the file
    of its firmware's, '' for none.
    """

    name: str
    boot: int | None
    saved: bool
    variables: str
    disks: tuple[SeenDisk, ...]

    @property
    def directory(self) -> Path:
        """Where its own files are."""
        return Path(self.disks[0].path).parent


def survey(connect: Any, /, *, uuid: str, owner: str) -> Survey:
    """Raises NOT_FOUND; UNAVAILABLE where its QEMU hangs, CONFLICT where it goes on or off."""
    domain = our_domain(connect, uuid, owner)
    boot = domain.ID() if domain.isActive() else None
    root = parsed(definition_xml(domain, live=True))
    if root.get("id") != (None if boot is None else str(boot)):
        raise went_off(uuid)
    nodes = {}
    if boot is not None:
        try:
            listed = ask_qemu(domain, "query-named-block-nodes", flat=True)
        except libvirt.libvirtError as error:
            if domain.isActive():
                raise
            raise went_off(uuid) from error
        nodes = {node["node-name"]: node.get("dirty-bitmaps", ()) for node in listed}
    disks = []
    for name, path, node, read_only in _disks(root):
        if read_only:
            bitmaps = {}
        elif boot is None:
            bitmaps = bitmaps_in(Path(path))
        else:
            bitmaps = {one["name"]: _is_whole(one) for one in nodes[node] if "name" in one}
        disks.append(SeenDisk(name, path, node, read_only, bitmaps))
    return Survey(
        name=domain.name(),
        boot=boot,
        saved=boot is None and is_saved(domain),
        variables=root.findtext("os/nvram", ""),
        disks=tuple(sorted(disks, key=lambda disk: disk.name != ROOT_DISK)),
    )


def drop_live(connect: Any, /, *, uuid: str, owner: str, which: Which) -> Survey:
    """Remove bitmaps of a running guest. Returns the domain as it was before."""
    found = survey(connect, uuid=uuid, owner=owner)
    if found.boot is not None:
        domain = our_domain(connect, uuid, owner)
        for disk in found.disks:
            for name, whole in disk.bitmaps.items():
                if which(name, whole):
                    ask_qemu(domain, "block-dirty-bitmap-remove", node=disk.node, name=name)
    return found


def written_in(connect: Any, /, *, uuid: str, owner: str, snapshot: str) -> list[str] | None:
    """The files that a revert to this snapshot changes; None where there is no such snapshot."""
    try:
        xml = our_domain(connect, uuid, owner).snapshotLookupByName(snapshot).getXMLDesc()
    except libvirt.libvirtError as error:
        if is_no_snapshot(error):
            return None
        raise
    domain = parsed(xml).find("domain")
    return [] if domain is None else [path for _, path, _, read in _disks(domain) if not read]


def forget_records(domain: Any) -> None:
    """Remove libvirt's records of our checkpoints. The bitmaps stay."""
    for checkpoint in domain.listAllCheckpoints():
        if chain_of(checkpoint.getName()):
            checkpoint.delete(libvirt.VIR_DOMAIN_CHECKPOINT_DELETE_METADATA_ONLY)


def ask_qemu(domain: Any, command: str, **arguments: object) -> Any:
    """QEMU's answer; raises FAILED_PRECONDITION with its words where it refuses."""
    named = {name.replace("_", "-"): value for name, value in arguments.items()}
    asked = json.dumps({"execute": command, "arguments": named})
    answer = json.loads(libvirt_qemu.qemuMonitorCommand(domain, asked, 0))
    if "error" in answer:
        said = answer["error"].get("desc", "it does not say why")
        message = f"the QEMU of {domain.name()} refuses {command}: {said}"
        raise BlixardError(Code.FAILED_PRECONDITION, message)
    return answer["return"]


def went_off(uuid: str) -> BlixardError:
    """The error for a guest that is not the one that was found."""
    return BlixardError(Code.CONFLICT, f"domain {uuid} went on or off while its disks were read")


def _is_whole(bitmap: Mapping[str, object]) -> bool:
    return bool(bitmap["recording"] and bitmap["persistent"] and not bitmap.get("inconsistent"))


def _disks(root: Element) -> list[tuple[str, str, str, bool]]:
    found = []
    for disk in root.iterfind("devices/disk"):
        source = disk.find("source")
        if source is not None and (is_volume(disk) or target(disk) == ROOT_DISK):
            node = f"libvirt-{source.get('index')}-format"
            read_only = disk.find("readonly") is not None
            found.append((target(disk), source.get("file", ""), node, read_only))
    return found
