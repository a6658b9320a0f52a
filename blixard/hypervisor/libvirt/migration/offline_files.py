"""Collects and restores a domain's definition, snapshots and files for offline migration.

If a function takes a ``virConnect``, it blocks and may raise libvirtError.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path, PurePosixPath
from typing import Any
from xml.etree.ElementTree import Element

import libvirt
import msgspec
from msgspec.structs import replace

from blixard.hypervisor.contract.backend import Domain
from blixard.hypervisor.contract.migration import TargetLayout
from blixard.hypervisor.host.exiting_guests import require_none_exiting
from blixard.hypervisor.host.layout import VmFiles, is_shared
from blixard.hypervisor.libvirt.checkpoints.disk_readers import STAMP_FILE
from blixard.hypervisor.libvirt.domain import tpm_state
from blixard.hypervisor.libvirt.domain.lifecycle import UNDEFINE_KEEP_FILES
from blixard.hypervisor.libvirt.domain.lookup import require_managed
from blixard.hypervisor.libvirt.domain.managed_save import save_path
from blixard.hypervisor.libvirt.migration.xml import (
    relocate_domain,
    relocate_snapshot,
    with_domain_name,
)
from blixard.hypervisor.libvirt.xml.disks import disk_paths, volume_name, volumes
from blixard.hypervisor.libvirt.xml.domain import domain_directory, parse_xml, root_disk_path
from blixard.model.errors import BlixardError, Code

_DOMAIN_FILE_PREFIX = "own/"
ROOT_FILE = _DOMAIN_FILE_PREFIX + VmFiles(Path()).disk.name
VOLUME_PREFIX, MEMORY_FILE = "volume/", "memory"
_SECURE = libvirt.VIR_DOMAIN_XML_SECURE


class DomainMetadata(msgspec.Struct, frozen=True, kw_only=True):
    """The libvirt metadata of a domain, without its files.

    :param definition: the source's XML. The target generates its own XML and copies only the PCI
        addresses from this definition.
    :param snapshots: the XML of each snapshot, with parents before their children.
    :param current: the name of the current snapshot; '' for none.
    """

    definition: str
    snapshots: tuple[str, ...] = ()
    current: str = ""


def collect_domain(
    connect: Any, /, *, uuid: str, owner: str, layout: TargetLayout, save_directory: Path
) -> tuple[DomainMetadata, dict[str, Path]]:
    """Return a domain's metadata, and its files under names that `target_path` accepts.

    Raises FAILED_PRECONDITION if the domain is active, or could still write to a shared disk.
    """
    domain = require_managed(connect, uuid, owner)
    if domain.isActive():
        raise BlixardError(
            Code.FAILED_PRECONDITION, f"domain {uuid} is running: shut it down first"
        )
    metadata = read_metadata(domain)
    root = parse_xml(metadata.definition)
    if any(map(is_shared, disk_paths(root))):
        require_none_exiting()
    files = transfer_names(root, _domain_files(root))
    if layout.since:
        files = _without_disks(files, VmFiles(domain_directory(root), Path(root_disk_path(root))))
    memory = save_path(domain.name(), save_directory)
    if memory.exists():
        files[MEMORY_FILE] = memory
    return relocate_metadata(metadata, layout), files


def read_metadata(domain: Any) -> DomainMetadata:
    """Return a virDomain's metadata, with this host's paths.

    Raises FAILED_PRECONDITION if the snapshots' metadata has not been restored after an earlier
    migration.
    """
    xml = domain.XMLDesc(_SECURE | libvirt.VIR_DOMAIN_XML_INACTIVE)
    if VmFiles(domain_directory(parse_xml(xml))).snapshot_note.exists():
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            f"the snapshots of domain {domain.name()} have not been restored after its last "
            "migration: see the node's log for the cause",
        )
    snapshots = domain.listAllSnapshots(libvirt.VIR_DOMAIN_SNAPSHOT_LIST_TOPOLOGICAL)
    return DomainMetadata(
        definition=xml,
        snapshots=tuple(
            snapshot.getXMLDesc(libvirt.VIR_DOMAIN_SNAPSHOT_XML_SECURE) for snapshot in snapshots
        ),
        current=next((snapshot.getName() for snapshot in snapshots if snapshot.isCurrent()), ""),
    )


def relocate_metadata(metadata: DomainMetadata, layout: TargetLayout) -> DomainMetadata:
    """Return the metadata with the target's paths and networks in its snapshots. No I/O."""
    snapshots = tuple(relocate_snapshot(xml, layout) for xml in metadata.snapshots)
    return replace(metadata, snapshots=snapshots)


def decode_metadata(data: bytes) -> DomainMetadata:
    """Decode metadata from MessagePack. Raises INVALID_ARGUMENT."""
    try:
        return msgspec.msgpack.decode(data, type=DomainMetadata)
    except msgspec.MsgspecError as error:
        message = f"the domain metadata of the migration is invalid: {error}"
        raise BlixardError(Code.INVALID_ARGUMENT, message) from error


def transfer_names(root: Element, own_files: Iterable[Path]) -> dict[str, Path]:
    """Return `own_files` and the domain's volumes, keyed by the names under which they are sent.

    Files in shared pools are omitted.
    """
    files = {_DOMAIN_FILE_PREFIX + path.name: path for path in own_files}
    files |= {VOLUME_PREFIX + volume_name(disk): Path(path) for path, disk in volumes(root)}
    return {name: path for name, path in files.items() if not is_shared(path)}


def is_domain_file(name: str) -> bool:
    """Return whether a name in a transfer denotes a volume or a file in the domain's directory."""
    return name.startswith((_DOMAIN_FILE_PREFIX, VOLUME_PREFIX))


def _without_disks(files: dict[str, Path], own_files: VmFiles) -> dict[str, Path]:
    """Return the files to send to a target that has a replica of the disks."""
    root_disk = own_files.disk
    if own_files.changes(root_disk) not in files.values():
        message = f"the changes of {root_disk} have not been separated for the migration"
        raise BlixardError(Code.FAILED_PRECONDITION, message)
    omitted = {root_disk, own_files.directory / STAMP_FILE}
    return {
        name: path
        for name, path in files.items()
        if path not in omitted and not name.startswith(VOLUME_PREFIX)
    }


def tpm_files(uuid: str, state_directory: Path) -> dict[str, Path]:
    """Return the TPM state file, if there is one, keyed by its name in the transfer.

    That name makes the target store the file in the domain's directory.
    """
    state = tpm_state.state_path(uuid, state_directory)
    return {_DOMAIN_FILE_PREFIX + VmFiles(Path()).tpm_state.name: state} if state.exists() else {}


def read_only_volumes(connect: Any, /, *, uuid: str, owner: str) -> dict[str, Path]:
    """Return a running guest's read-only volumes, which libvirt does not copy."""
    root = parse_xml(require_managed(connect, uuid, owner).XMLDesc())
    return {
        VOLUME_PREFIX + volume_name(disk): Path(path)
        for path, disk in volumes(root)
        if disk.find("readonly") is not None and not is_shared(path)
    }


def _domain_files(root: Element) -> Iterator[Path]:
    """Yield the root disk and the files in the domain's directory.

    The cloud-init seed and the Ignition file are omitted, because the target generates its own.
    """
    disk = root_disk_path(root)
    seeds = {source.get("file") for source in root.iterfind("devices/disk/source")} - {disk}
    directory = domain_directory(root)
    seeds.add(str(VmFiles(directory).seed))  # also exists if it is not attached
    seeds.add(str(VmFiles(directory).ignition))
    # The directory may have an obsolete copy of a root disk that has moved to a storage pool.
    for path in sorted({*directory.iterdir()} - {VmFiles(directory).disk} | {Path(disk)}):
        if is_shared(path) or (path.is_file() and str(path) not in seeds):
            yield path


def target_path(name: str, domain: Domain) -> Path:
    """Return a file's path on the target. Raises INVALID_ARGUMENT for an unexpected name.

    Saved memory is first stored in the domain's directory, and not in libvirt's save directory.
    libvirt matches save files to domains by name. If the file were in the save directory before
    this domain is defined, another domain with the same name could pick the file up.
    """
    path = _target_path(name, domain)
    if is_shared(path):
        raise BlixardError(Code.INVALID_ARGUMENT, f"a migration must not replace the file {path}")
    return path


def _target_path(name: str, domain: Domain) -> Path:
    if name == ROOT_FILE:
        return Path(domain.overlay.path)
    if name == MEMORY_FILE:
        return Path(domain.directory) / MEMORY_FILE
    if name.startswith(VOLUME_PREFIX):
        for disk in domain.disks:
            if disk.name == name.removeprefix(VOLUME_PREFIX):
                return Path(disk.path)
    file_name = name.removeprefix(_DOMAIN_FILE_PREFIX)
    if (
        name.startswith(_DOMAIN_FILE_PREFIX)
        and file_name == PurePosixPath(file_name).name
        and file_name not in {"", ".", ".."}
    ):
        return Path(domain.directory) / file_name
    raise BlixardError(Code.INVALID_ARGUMENT, f"unexpected file {name!r} in the migration")


def define_snapshots(connect: Any, /, *, uuid: str, owner: str, metadata: DomainMetadata) -> None:
    """Redefine the metadata of the snapshots that the domain's disks contain."""
    domain = require_managed(connect, uuid, owner)
    for xml in metadata.snapshots:
        flags = libvirt.VIR_DOMAIN_SNAPSHOT_CREATE_REDEFINE
        if parse_xml(xml).findtext("name") == metadata.current:
            flags |= libvirt.VIR_DOMAIN_SNAPSHOT_CREATE_CURRENT
        domain.snapshotCreateXML(with_domain_name(xml, domain.name()), flags)


def relocate_saved_memory(connect: Any, /, *, name: str, layout: TargetLayout) -> None:
    """Rewrite the XML in a domain's saved memory to use this host's paths and networks."""
    path = str(save_path(name))
    xml = connect.saveImageGetXMLDesc(path, libvirt.VIR_DOMAIN_SAVE_IMAGE_XML_SECURE)
    connect.saveImageDefineXML(path, relocate_domain(xml, layout))


def undefine_keeping_files(connect: Any, /, *, uuid: str, owner: str) -> None:
    """Undefine a domain that has migrated to another host, keeping its files."""
    require_managed(connect, uuid, owner).undefineFlags(UNDEFINE_KEEP_FILES)
