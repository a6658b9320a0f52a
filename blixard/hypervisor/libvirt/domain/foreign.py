"""Inspects foreign domains and checks whether their disks can be adopted.

A foreign domain is a domain that this backend does not manage. Adoption creates a Blixard VM from a
copy of such a domain. An *orphaned* domain also counts as foreign: Blixard defined it, but the
cluster state no longer has a record of its VM.

Only `discard` changes a domain. If a function takes a ``virConnect``, it blocks and may raise
libvirtError. XML reference: https://libvirt.org/formatdomain.html
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Any
from xml.etree.ElementTree import Element

import libvirt
from msgspec.structs import replace

from blixard.fileio.qcow2 import EXTERNAL_DATA
from blixard.foreign_vms import libvirt_domain
from blixard.foreign_vms.host_devices import CLASS_ADVICE, describe_libvirt_device
from blixard.foreign_vms.machine import Machine, MachineFile
from blixard.foreign_vms.text import parse_xml
from blixard.hypervisor.contract.adoption import (
    OrphanPredicate,
    never_orphaned,
    require_adoptable,
)
from blixard.hypervisor.disks.overlay import read_header
from blixard.hypervisor.host.check import DISKS_MAX
from blixard.hypervisor.host.hidden_paths import explain_missing
from blixard.hypervisor.libvirt.connection.errors import is_no_domain
from blixard.hypervisor.libvirt.definitions import is_qemu_busy, query_mark
from blixard.hypervisor.libvirt.xml.disks import target
from blixard.hypervisor.libvirt.xml.domain import root_disk_path
from blixard.model.errors import BlixardError, Code
from blixard.model.foreign import ForeignDomain

CHAIN_MAX = 64
_FORMATS = ("raw", "qcow2")
_IMPORT_HINT = "pass the output of virsh dumpxml to blixard vm import, which also reads"


def list_foreign(
    connect: Any, /, *, owner: str, is_orphaned: OrphanPredicate = never_orphaned
) -> tuple[ForeignDomain, ...]:
    """Return all unmanaged and orphaned domains, sorted by name."""
    domains = (_inspect_domain(domain, owner, is_orphaned) for domain in connect.listAllDomains())
    return tuple(
        sorted((entry for entry in domains if entry is not None), key=lambda entry: entry.name)
    )


def describe(
    connect: Any, /, *, name: str, owner: str, is_orphaned: OrphanPredicate = never_orphaned
) -> tuple[ForeignDomain, Machine]:
    """Describe a domain that can be adopted now.

    Raises NOT_FOUND for an unknown name, and FAILED_PRECONDITION if the domain cannot be adopted.
    """
    domain = require_adoptable(list_foreign(connect, owner=owner, is_orphaned=is_orphaned), name)
    machine = libvirt_domain.read(_parse(connect.lookupByName(name), orphaned=domain.left_over))
    return domain, replace(machine, disks=tuple(map(_with_size, machine.disks)))


def _with_size(disk: MachineFile) -> MachineFile:
    path = Path(disk.file)
    header = read_header(path) if disk.format == "qcow2" else None
    return replace(disk, size_bytes=path.stat().st_size if header is None else header.size_bytes)


def _inspect_domain(domain: Any, owner: str, is_orphaned: OrphanPredicate) -> ForeignDomain | None:
    try:
        mark = query_mark(domain)
        orphaned = mark is not None and is_orphaned(domain.UUIDString(), mark.directory)
        if mark is not None and mark.owner == owner and not orphaned:
            return None
        if is_qemu_busy(domain):
            return _describe_unresponsive(domain, orphaned=orphaned)
        root = _parse(domain, orphaned=orphaned)
        state_problem = _state_problem(domain)
    except libvirt.libvirtError as error:
        if is_no_domain(error):
            return None
        raise
    disks = libvirt_domain.hard_disks(root)
    paths = tuple(map(_disk_path, disks))
    owner_problem = "" if mark is None or orphaned else "it belongs to another Blixard node"
    if orphaned and root.find("devices/disk[@type='network']/source[@protocol!='nbd']") is not None:
        owner_problem = "it has disks in a shared pool: see 'blixard unused list'"
    return ForeignDomain(
        name=domain.name(),
        uuid=domain.UUIDString(),
        vcpus=int(root.findtext("vcpu", "1")),
        memory_mib=libvirt_domain.memory_mib(root),
        macs=tuple(mac.get("address", "") for mac in root.iterfind("devices/interface/mac")),
        disk_path=paths[0] if paths else "",
        disk_paths=paths,
        problem=owner_problem or platform_problem(root) or _disks_problem(disks) or state_problem,
        left_over=orphaned,
    )


def _describe_unresponsive(domain: Any, *, orphaned: bool) -> ForeignDomain:
    """Describe a domain whose QEMU hangs, without reading its XML."""
    _, max_kib, _, vcpus, _ = domain.info()
    return ForeignDomain(
        name=domain.name(),
        uuid=domain.UUIDString(),
        vcpus=vcpus,
        memory_mib=max_kib // 1024,
        macs=(),
        disk_path="",
        problem="it is running, and its QEMU process is unresponsive: shut it down first",
        left_over=orphaned,
    )


def _parse(domain: Any, *, orphaned: bool) -> Element:
    """Parse the persistent definition, resolving storage pool volumes to their files.

    :param orphaned: keep only the root disk. An orphaned domain's data disks are reported
        separately, and its cloud-init seed is not adopted.
    """
    root = parse_xml(domain.XMLDesc(libvirt.VIR_DOMAIN_XML_INACTIVE))
    for devices in root.iterfind("devices"):
        for disk in devices.findall("disk"):
            if orphaned and _disk_path(disk) != root_disk_path(root):
                devices.remove(disk)
            elif disk.get("type") == "volume":
                _resolve_pool_volume(domain.connect(), disk)
    return root


def _resolve_pool_volume(connect: Any, disk: Element) -> None:
    for source in disk.iterfind("source"):
        with suppress(libvirt.libvirtError):  # a disk that stays unresolved prevents adoption
            pool = connect.storagePoolLookupByName(source.get("pool", ""))
            volume = pool.storageVolLookupByName(source.get("volume", ""))
            if volume.info()[0] == libvirt.VIR_STORAGE_VOL_FILE:
                source.set("file", volume.path())
                disk.set("type", "file")


def _state_problem(domain: Any) -> str:
    if domain.isActive():
        return "it is running: shut it down first"
    return "it has a saved state: start it and shut it down" if domain.hasManagedSaveImage() else ""


def platform_problem(root: Element) -> str:
    """Return why Blixard cannot provide the machine that a definition describes; or ''."""
    if problem := libvirt_domain.platform_problem(root):
        return problem
    if named := ", ".join(
        filter(None, map(describe_libvirt_device, root.iterfind("devices/hostdev")))
    ):
        return (
            f"it uses host device passthrough: remove {named} from the domain. After the "
            f"adoption, {CLASS_ADVICE}"
        )
    return "it uses host device passthrough" if root.find("devices/hostdev") is not None else ""


def _disk_path(disk: Element) -> str:
    source = disk.find("source")
    return "" if source is None else source.get("file", "")


def _disk_format(disk: Element) -> str:
    driver = disk.find("driver")
    return "" if driver is None else driver.get("type", "")


def _disks_problem(disks: list[Element]) -> str:
    if not 1 <= len(disks) <= DISKS_MAX + 1:
        return (
            f"it has {len(disks)} disks, but only domains with 1 to {DISKS_MAX + 1} disks can be "
            "adopted"
        )
    return next(filter(None, map(_disk_problem, disks)), "")


def _disk_problem(disk: Element) -> str:
    path, format_ = _disk_path(disk), _disk_format(disk)
    if disk.get("type") != "file" or not path:
        return f"its disk {target(disk)} is not a file: {_IMPORT_HINT} block devices"
    if format_ not in _FORMATS:
        return (
            f"its disk format is {format_ or 'not specified'}, but only raw and qcow2 can be "
            f"adopted: {_IMPORT_HINT} vmdk, vdi, vhd and vhdx"
        )
    if disk.find("source/slices") is not None or disk.find(".//encryption") is not None:
        return "its disk is encrypted or is a slice of a file"
    try:
        return _chain_problem(Path(path), format_)
    except (OSError, BlixardError) as error:
        return f"its disk cannot be read: {error}"


def _chain_problem(path: Path, format_: str) -> str:
    """Return why a disk and its backing chain are unsafe to read; or ''.

    QEMU would probe the format of a backing file that has no explicit format. That is unsafe,
    because a guest can write a qcow2 header into its raw disk, and the header can name any host
    file as its backing file. An external data file can also be any host file, and `check_unchanged`
    would miss a write to it.
    """
    for _ in range(CHAIN_MAX):
        if not path.is_file():
            return f"its disk {path} {explain_missing(path)}"
        header = read_header(path) if format_ == "qcow2" else None
        if header is not None and header.incompatible_features & EXTERNAL_DATA:
            return (
                f"{path} keeps its data in an external data file: make a standalone disk with "
                "qemu-img convert, and use that disk in the domain"
            )
        if header is None or not header.backing_path:
            return ""
        if header.backing_format not in _FORMATS:
            return f"{path} does not specify the format of its backing file {header.backing_path}"
        if ":" in header.backing_path.partition("/")[0]:
            return f"{path} is backed by {header.backing_path}, which is not a file"
        path, format_ = path.parent / header.backing_path, header.backing_format
    return f"its disk has a backing chain of more than {CHAIN_MAX} files"


def check_unchanged(path: Path, before: os.stat_result) -> None:
    """Raise CONFLICT if the file was written or replaced since `before`."""
    after = path.stat()
    if (after.st_ino, after.st_size, after.st_mtime_ns) != (
        before.st_ino,
        before.st_size,
        before.st_mtime_ns,
    ):
        raise BlixardError(
            Code.CONFLICT,
            f"the disk {path} was modified while it was being read: check whether its domain was "
            "started",
        )
