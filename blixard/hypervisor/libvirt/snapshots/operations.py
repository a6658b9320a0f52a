"""Creates, deletes and reverts to snapshots over an open connection.

Functions that take a ``virConnect`` block, may raise libvirtError, and are safe to repeat.

Snapshots are internal: QEMU stores them in the guest's writable qcow2 files, and libvirt stores the
domain's definition with each. Read-only disks, such as the seed, are excluded. Source:
https://libvirt.org/formatsnapshot.html.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from typing import Any
from xml.etree.ElementTree import Element, SubElement, fromstring, tostring

import libvirt

from blixard.hypervisor.contract.snapshots import SeenSnapshot
from blixard.hypervisor.libvirt.connection.errors import is_no_snapshot, is_wrong_state
from blixard.hypervisor.libvirt.domain.lookup import definition_of, our_domain
from blixard.hypervisor.libvirt.domain.managed_save import is_saved
from blixard.hypervisor.libvirt.networks.host import prepare
from blixard.hypervisor.libvirt.xml.domain import REVERT_PREFIX, read_definition, revert_xml
from blixard.hypervisor.libvirt.xml.machine import pin_added_vcpus
from blixard.hypervisor.libvirt.xml.metadata import REVERT_NAMESPACE
from blixard.hypervisor.libvirt.xml.nics import Card, cards
from blixard.hypervisor.networks.table import NetworkTable
from blixard.model.errors import BlixardError, Code
from blixard.model.vm import Power

TIMEOUT_SECONDS = 3600.0
"""Long enough to save or restore hundreds of gigabytes of guest memory on a slow disk."""

MIB = 1024 * 1024

_POWERS = {"running": Power.RUNNING, "paused": Power.PAUSED}
_FAILURES = {libvirt.VIR_ERR_OPERATION_FAILED, libvirt.VIR_ERR_INTERNAL_ERROR}
_REFUSALS = {libvirt.VIR_ERR_OPERATION_UNSUPPORTED, libvirt.VIR_ERR_CONFIG_UNSUPPORTED}


def snapshots(connect: Any, /, *, uuid: str, owner: str) -> tuple[SeenSnapshot, ...]:
    """Return the domain's snapshots, sorted by name."""
    domain = our_domain(connect, uuid, owner)
    return read(domain.listAllSnapshots())


def read(listed: Iterable[Any]) -> tuple[SeenSnapshot, ...]:
    """Parse ``virDomainSnapshot`` objects and sort them by name.

    A snapshot that was deleted after the listing is omitted.
    """
    found = []
    for snapshot in listed:
        try:
            found.append(_seen(snapshot.getXMLDesc()))
        except libvirt.libvirtError as error:
            if not is_no_snapshot(error):
                raise
    return tuple(sorted(found, key=lambda seen: seen.name))


def create(connect: Any, /, *, uuid: str, owner: str, name: str, description: str) -> None:
    """Take a snapshot, unless it exists or an earlier job on the domain creates it first."""
    domain = our_domain(connect, uuid, owner)
    if _find(domain, name) is not None:
        return
    if not domain.isActive() and is_saved(domain):
        raise BlixardError(
            Code.FAILED_PRECONDITION,
            "the domain has saved memory, which a disk snapshot would not include: start the "
            "domain first",
        )
    _check_space(domain)
    try:
        domain.snapshotCreateXML(_xml(name, description))
    except libvirt.libvirtError as error:
        if _find(domain, name) is None:
            _explain(domain, error)
            raise


def delete(connect: Any, /, *, uuid: str, owner: str, name: str) -> None:
    """Remove a snapshot; later ones stay as they are."""
    domain = our_domain(connect, uuid, owner)
    snapshot = _find(domain, name)
    if snapshot is None:
        return
    try:
        snapshot.delete()
    except libvirt.libvirtError:
        if _find(domain, name) is not None:
            raise


def note_revert(connect: Any, /, *, uuid: str, owner: str, order: int) -> None:
    """Record the request number in the persistent definition, which the revert replaces."""
    our_domain(connect, uuid, owner).setMetadata(
        libvirt.VIR_DOMAIN_METADATA_ELEMENT,
        revert_xml(order),
        REVERT_PREFIX,
        REVERT_NAMESPACE,
        libvirt.VIR_DOMAIN_AFFECT_CONFIG,
    )


def revert(
    connect: Any,
    /,
    *,
    uuid: str,
    owner: str,
    name: str,
    run: bool | None,
    networks: NetworkTable,
) -> None:
    """Revert the domain to a snapshot, first preparing its networks as for a start.

    FORCE permits the steps that libvirt considers risky: ending a running guest, and replacing a
    definition that has changed since the snapshot.
    """
    domain = our_domain(connect, uuid, owner)
    snapshot = _find(domain, name)
    if snapshot is None:
        raise BlixardError(
            Code.NOT_FOUND, f"domain {uuid} has no snapshot {name!r}", field="snapshot"
        )
    kept = definition_of(domain).addresses
    prepare(connect, cards_in_memory(snapshot.getXMLDesc()), networks, owner, kept)
    _pin(domain, snapshot)
    flags = libvirt.VIR_DOMAIN_SNAPSHOT_REVERT_FORCE
    if run is not None:
        running, paused = (
            libvirt.VIR_DOMAIN_SNAPSHOT_REVERT_RUNNING,
            libvirt.VIR_DOMAIN_SNAPSHOT_REVERT_PAUSED,
        )
        flags |= running if run else paused
    if is_saved(domain):
        # The saved memory matches the current disk and would corrupt the reverted file systems.
        domain.managedSaveRemove()
    domain.revertToSnapshot(snapshot, flags)


def cards_in_memory(xml: str) -> tuple[Card, ...]:
    """Return the NICs of the guest whose memory a snapshot holds; none if it was off. No I/O."""
    root = fromstring(xml)  # noqa: S314 - see _parsed
    domain = root.find("domain")
    if domain is None or root.findtext("state", "") not in _POWERS:
        return ()
    return cards(domain)


def _pin(domain: Any, snapshot: Any) -> None:
    """Redefine a memory snapshot that has hot-plugged vCPUs, so that QEMU can load it."""
    root = _parsed(snapshot.getXMLDesc(libvirt.VIR_DOMAIN_SNAPSHOT_XML_SECURE))
    definition = root.find("domain")
    if _powered(root) is Power.STOPPED or definition is None or not pin_added_vcpus(definition):
        return
    flags = libvirt.VIR_DOMAIN_SNAPSHOT_CREATE_REDEFINE
    if snapshot.isCurrent():
        flags |= libvirt.VIR_DOMAIN_SNAPSHOT_CREATE_CURRENT
    domain.snapshotCreateXML(tostring(root, encoding="unicode"), flags)


def _parsed(xml: str) -> Element:
    # S314 concerns untrusted XML. This XML comes from libvirtd, which runs as root.
    return fromstring(xml)  # noqa: S314


def _powered(root: Element) -> Power:
    return _POWERS.get(root.findtext("state", ""), Power.STOPPED)


def _xml(name: str, description: str) -> str:
    root = Element("domainsnapshot")
    SubElement(root, "name").text = name
    if description:
        # XML cannot represent every character that the VM's record allows.
        shown = "".join(char if char.isprintable() else "?" for char in description)
        SubElement(root, "description").text = shown
    return tostring(root, encoding="unicode")


def _seen(xml: str) -> SeenSnapshot:
    root = _parsed(xml)
    return SeenSnapshot(
        name=root.findtext("name", ""),
        power=_powered(root),
        created_at_ms=int(root.findtext("creationTime", "0")) * 1000,
    )


def _find(domain: Any, name: str) -> Any:
    try:
        return domain.snapshotLookupByName(name)
    except libvirt.libvirtError as error:
        if is_no_snapshot(error):
            return None
        raise


def _check_space(domain: Any) -> None:
    """Raise RESOURCE_EXHAUSTED if the guest's resident memory does not fit on the file system.

    This is checked first, because a failed attempt would fill the disk and pause every guest on it.
    """
    if not domain.isActive():
        return
    memory = domain.maxMemory() * 1024
    try:
        memory = min(memory, domain.memoryStats().get("rss", 0) * 1024)
    except libvirt.libvirtError as error:
        if not is_wrong_state(error):  # the guest may just have stopped
            raise
        return
    free = _free_bytes(domain)
    if free is not None and free < memory:
        raise _no_room(free, memory)


def _free_bytes(domain: Any) -> int | None:
    definition = read_definition(domain.XMLDesc(libvirt.VIR_DOMAIN_XML_INACTIVE))
    if definition is None or not definition.disk_path:
        return None
    try:
        found = os.statvfs(definition.disk_path)
    except OSError:
        return None  # the problem is reported when the disk is used
    return found.f_bavail * found.f_frsize


def _no_room(free: int, memory: int) -> BlixardError:
    return BlixardError(
        Code.RESOURCE_EXHAUSTED,
        f"not enough free space to save the guest's memory: {memory // MIB} MiB are needed, and "
        f"{free // MIB} MiB are free",
    )


def _explain(domain: Any, error: libvirt.libvirtError) -> None:
    """Raise a clearer error in place of libvirt's if the cause is known."""
    if error.get_error_code() in _FAILURES and domain.isActive():
        # QEMU's message for a full disk varies by version, and may be "Input/output error".
        free, memory = _free_bytes(domain), domain.maxMemory() * 1024
        if free is not None and free < memory:
            raise _no_room(free, memory) from error
    if error.get_error_code() not in _REFUSALS:
        return
    flash = "pflash" in domain.XMLDesc(libvirt.VIR_DOMAIN_XML_INACTIVE)
    why = (
        "its UEFI firmware stores variables in a flash file"
        if flash
        else "its configuration is not supported"
    )
    raise BlixardError(
        Code.FAILED_PRECONDITION,
        f"this version of libvirt cannot take a snapshot of the domain, because {why}: {error}",
        field="firmware" if flash else "",
    ) from error
