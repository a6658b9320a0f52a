"""What goes along with a domain that is off: definitions, snapshots, files.

Functions that take a ``virConnect`` block and may raise libvirtError.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path, PurePosixPath
from typing import Any
from xml.etree.ElementTree import Element

import libvirt
import msgspec

from blixard.model.errors import BlixardError, Code
from blixard.vm.backend import Domain
from blixard.vm.layout import VmFiles
from blixard.vm.libvirt import tpm_state
from blixard.vm.libvirt.disks_xml import volume_name, volumes
from blixard.vm.libvirt.domain_xml import parsed, root_disk_path
from blixard.vm.libvirt.domains import UNDEFINE_ALONE
from blixard.vm.libvirt.lookup import our_domain
from blixard.vm.libvirt.migration_xml import at_berth, snapshot_at_berth
from blixard.vm.libvirt.saved import file_of
from blixard.vm.migrating import Berth

_OWN = "own/"
VOLUME, MEMORY = "volume/", "memory"
_SECURE = libvirt.VIR_DOMAIN_XML_SECURE


class Baggage(msgspec.Struct, frozen=True, kw_only=True):
    """A domain without its files.

    :param definition: as it is at the source: the target writes its own, and keeps the places that
        the devices have.
    :param snapshots: as the target defines them, parents before their children.
    :param current: the name of the snapshot that the domain is at; '' for none.
    """

    definition: str
    snapshots: tuple[str, ...] = ()
    current: str = ""


def pack(
    connect: Any, /, *, uuid: str, owner: str, berth: Berth, saves: Path
) -> tuple[Baggage, dict[str, Path]]:
    """What a domain has, and its files by the names that `place_of` knows.

    Raises FAILED_PRECONDITION for one that is on.
    """
    domain = our_domain(connect, uuid, owner)
    if domain.isActive():
        raise BlixardError(Code.FAILED_PRECONDITION, f"domain {uuid} is on: shut it down first")
    xml = domain.XMLDesc(_SECURE | libvirt.VIR_DOMAIN_XML_INACTIVE)
    snapshots = domain.listAllSnapshots(libvirt.VIR_DOMAIN_SNAPSHOT_LIST_TOPOLOGICAL)
    described = tuple(
        snapshot_at_berth(one.getXMLDesc(libvirt.VIR_DOMAIN_SNAPSHOT_XML_SECURE), berth)
        for one in snapshots
    )
    current = next((one.getName() for one in snapshots if one.isCurrent()), "")
    root = parsed(xml)
    files = {f"{_OWN}{path.name}": path for path in _own_files(root)}
    files |= {VOLUME + volume_name(disk): Path(path) for path, disk in volumes(root)}
    memory = file_of(domain.name(), saves)
    if memory.exists():
        files[MEMORY] = memory
    return Baggage(definition=xml, snapshots=described, current=current), files


def tpm_files(uuid: str, states: Path) -> dict[str, Path]:
    """The state of a domain's TPM, as the file of its own that the target takes it from."""
    state = tpm_state.file_of(uuid, states)
    return {_OWN + VmFiles(Path()).tpm_state.name: state} if state.exists() else {}


def only_read(connect: Any, /, *, uuid: str, owner: str) -> dict[str, Path]:
    """The volumes that a running guest only reads: libvirt does not copy them."""
    root = parsed(our_domain(connect, uuid, owner).XMLDesc())
    return {
        VOLUME + volume_name(disk): Path(path)
        for path, disk in volumes(root)
        if disk.find("readonly") is not None
    }


def _own_files(root: Element) -> Iterator[Path]:
    """Those in the domain's directory but its seed, which the target makes itself."""
    disk = root_disk_path(root)
    seeds = {source.get("file") for source in root.iterfind("devices/disk/source")} - {disk}
    for path in sorted(Path(disk).parent.iterdir()):
        if path.is_file() and str(path) not in seeds:
            yield path


def place_of(name: str, domain: Domain) -> Path:
    """Where a file goes at the target; raises INVALID_ARGUMENT for one without a place.

    A saved memory waits among the domain's own files: in libvirt's place it would be in the way of
    any domain with that name, for as long as this one is not defined.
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
    raise BlixardError(Code.INVALID_ARGUMENT, f"there is no place for the file {name!r}")


def define_snapshots(connect: Any, /, *, uuid: str, owner: str, baggage: Baggage) -> None:
    """Have a domain know the snapshots that its disks hold."""
    domain = our_domain(connect, uuid, owner)
    for xml in baggage.snapshots:
        flags = libvirt.VIR_DOMAIN_SNAPSHOT_CREATE_REDEFINE
        if parsed(xml).findtext("name") == baggage.current:
            flags |= libvirt.VIR_DOMAIN_SNAPSHOT_CREATE_CURRENT
        domain.snapshotCreateXML(xml, flags)


def settle_memory(connect: Any, /, *, name: str, berth: Berth) -> None:
    """Have the saved memory of a domain name the places of this host."""
    path = str(file_of(name))
    xml = connect.saveImageGetXMLDesc(path, libvirt.VIR_DOMAIN_SAVE_IMAGE_XML_SECURE)
    connect.saveImageDefineXML(path, at_berth(xml, berth))


def let_go(connect: Any, /, *, uuid: str, owner: str) -> None:
    """Forget a domain that another host has now; its files stay."""
    our_domain(connect, uuid, owner).undefineFlags(UNDEFINE_ALONE)
