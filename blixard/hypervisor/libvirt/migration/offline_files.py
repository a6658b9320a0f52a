"""Collects and restores a domain's definition, snapshots and files for offline migration.

Functions that take a ``virConnect`` block and may raise libvirtError.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path, PurePosixPath
from typing import Any
from xml.etree.ElementTree import Element

import libvirt
import msgspec

from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.contract.migration import Berth
from blixard.hypervisor.host.layout import VmFiles
from blixard.hypervisor.libvirt.domain import tpm_state
from blixard.hypervisor.libvirt.domain.lifecycle import UNDEFINE_ALONE
from blixard.hypervisor.libvirt.domain.lookup import our_domain
from blixard.hypervisor.libvirt.domain.managed_save import file_of
from blixard.hypervisor.libvirt.migration.xml import at_berth, snapshot_at_berth
from blixard.hypervisor.libvirt.xml.disks import volume_name, volumes
from blixard.hypervisor.libvirt.xml.domain import parsed, root_disk_path
from blixard.model.errors import BlixardError, Code

_OWN = "own/"
VOLUME, MEMORY = "volume/", "memory"
_SECURE = libvirt.VIR_DOMAIN_XML_SECURE


class Baggage(msgspec.Struct, frozen=True, kw_only=True):
    """The libvirt metadata of a domain, without its files.

    :param definition: the source's XML. The target generates its own XML and keeps only the device
        addresses.
    :param snapshots: the snapshot XML for the target, with parents before their children.
    :param current: the name of the current snapshot; '' for none.
    """

    definition: str
    snapshots: tuple[str, ...] = ()
    current: str = ""


def pack(
    connect: Any, /, *, uuid: str, owner: str, berth: Berth, saves: Path
) -> tuple[Baggage, dict[str, Path]]:
    """Return a domain's metadata, and its files under names that `place_of` accepts.

    Raises FAILED_PRECONDITION if the domain is active.
    """
    domain = our_domain(connect, uuid, owner)
    if domain.isActive():
        raise BlixardError(
            Code.FAILED_PRECONDITION, f"domain {uuid} is running: shut it down first"
        )
    xml = domain.XMLDesc(_SECURE | libvirt.VIR_DOMAIN_XML_INACTIVE)
    snapshots = domain.listAllSnapshots(libvirt.VIR_DOMAIN_SNAPSHOT_LIST_TOPOLOGICAL)
    described = tuple(
        snapshot_at_berth(snapshot.getXMLDesc(libvirt.VIR_DOMAIN_SNAPSHOT_XML_SECURE), berth)
        for snapshot in snapshots
    )
    current = next((snapshot.getName() for snapshot in snapshots if snapshot.isCurrent()), "")
    root = parsed(xml)
    files = {f"{_OWN}{path.name}": path for path in _own_files(root)}
    files |= {VOLUME + volume_name(disk): Path(path) for path, disk in volumes(root)}
    memory = file_of(domain.name(), saves)
    if memory.exists():
        files[MEMORY] = memory
    return Baggage(definition=xml, snapshots=described, current=current), files


def tpm_files(uuid: str, states: Path) -> dict[str, Path]:
    """Return the TPM state file, if any, named so that it lands in the domain's directory."""
    state = tpm_state.file_of(uuid, states)
    return {_OWN + VmFiles(Path()).tpm_state.name: state} if state.exists() else {}


def only_read(connect: Any, /, *, uuid: str, owner: str) -> dict[str, Path]:
    """Return a running guest's read-only volumes, which libvirt does not copy."""
    root = parsed(our_domain(connect, uuid, owner).XMLDesc())
    return {
        VOLUME + volume_name(disk): Path(path)
        for path, disk in volumes(root)
        if disk.find("readonly") is not None
    }


def _own_files(root: Element) -> Iterator[Path]:
    """Yield the files in the domain's directory except the seed, which the target generates."""
    disk = root_disk_path(root)
    seeds = {source.get("file") for source in root.iterfind("devices/disk/source")} - {disk}
    for path in sorted(Path(disk).parent.iterdir()):
        if path.is_file() and str(path) not in seeds:
            yield path


def place_of(name: str, domain: Domain) -> Path:
    """Return a file's path on the target. Raises INVALID_ARGUMENT for an unexpected name.

    Saved memory is staged in the domain's directory. In libvirt's save directory it would affect
    any other domain with the same name until this domain is defined.
    """
    if name == MEMORY:
        return Path(domain.directory) / MEMORY
    if name.startswith(VOLUME):
        for disk in domain.disks:
            if disk.name == name.removeprefix(VOLUME):
                return Path(disk.path)
    own = name.removeprefix(_OWN)
    if name.startswith(_OWN) and own == PurePosixPath(own).name and own not in {"", ".", ".."}:
        return Path(domain.directory) / own
    raise BlixardError(Code.INVALID_ARGUMENT, f"unexpected file {name!r} in the migration")


def define_snapshots(connect: Any, /, *, uuid: str, owner: str, baggage: Baggage) -> None:
    """Redefine the metadata of the snapshots that the domain's disks contain."""
    domain = our_domain(connect, uuid, owner)
    for xml in baggage.snapshots:
        flags = libvirt.VIR_DOMAIN_SNAPSHOT_CREATE_REDEFINE
        if parsed(xml).findtext("name") == baggage.current:
            flags |= libvirt.VIR_DOMAIN_SNAPSHOT_CREATE_CURRENT
        domain.snapshotCreateXML(xml, flags)


def settle_memory(connect: Any, /, *, name: str, berth: Berth) -> None:
    """Rewrite the XML in a domain's saved memory to use this host's paths and networks."""
    path = str(file_of(name))
    xml = connect.saveImageGetXMLDesc(path, libvirt.VIR_DOMAIN_SAVE_IMAGE_XML_SECURE)
    connect.saveImageDefineXML(path, at_berth(xml, berth))


def let_go(connect: Any, /, *, uuid: str, owner: str) -> None:
    """Undefine a domain that has migrated to another host, keeping its files."""
    our_domain(connect, uuid, owner).undefineFlags(UNDEFINE_ALONE)
