"""Takes, loads and deletes the internal snapshots of UEFI guests with QMP commands.

libvirt refuses to snapshot a guest whose firmware variables are in a raw file. For such a guest,
QEMU also refuses the commands with which libvirt loads and deletes snapshots. This module uses
commands that take an explicit list of disks, and omits the raw file from that list. libvirt still
stores the metadata. See docs/design/vms.md#uefi-and-tpm-guests.

libvirt cannot take an internal snapshot of an active guest without its memory either, so disk-only
snapshots use these commands too.

Functions that take a ``virDomain`` block, and may raise libvirtError.
"""

from __future__ import annotations

import time
from contextlib import suppress
from typing import Any
from xml.etree.ElementTree import Element, SubElement

import libvirt

from blixard.hypervisor.disks.changes import NOT_FOUND_TEXTS
from blixard.hypervisor.host.files import file_errors
from blixard.hypervisor.libvirt.checkpoints.backup_job import while_frozen
from blixard.hypervisor.libvirt.checkpoints.bitmaps import (
    qmp_command,
    top_node_name,
)
from blixard.hypervisor.libvirt.domain.nvram import write_variables
from blixard.hypervisor.libvirt.xml.disks import target
from blixard.hypervisor.libvirt.xml.domain import ROOT_DISK
from blixard.hypervisor.libvirt.xml.rbd import source_path
from blixard.hypervisor.libvirt.xml.text import from_xml, to_xml
from blixard.model.errors import BlixardError, Code

_JOB_ID = "blixard-snapshot"
_POLL_SECONDS = 0.05
_PORTABLE_XML = libvirt.VIR_DOMAIN_XML_SECURE | libvirt.VIR_DOMAIN_XML_MIGRATABLE


def variables_path(definition: Element) -> str:
    """Return the file of a definition's UEFI variables; '' for BIOS firmware. No I/O."""
    return definition.findtext("os/nvram", "")


def writable_sources(definition: Element) -> dict[str, Element]:
    """Return the ``<source>`` of each disk that a snapshot includes, by target name. No I/O."""
    return {
        target(disk): source
        for disk in definition.iterfind("devices/disk")
        if disk.find("readonly") is None
        for source in disk.iterfind("source")
    }


def save(domain: Any, name: str) -> None:
    """Store an active guest's disks and memory as a snapshot. QEMU pauses the guest meanwhile."""
    delete(domain, name)  # an interrupted attempt may have left a partial snapshot
    _run_job(domain, "snapshot-save", name)


def save_disks(domain: Any, name: str, *, quiesce: bool) -> None:
    """Store an active guest's disks at one instant, without the memory. Works with any firmware."""
    live, persistent = (
        {source_path(source) for source in writable_sources(from_xml(xml)).values()}
        for xml in (domain.XMLDesc(), domain.XMLDesc(libvirt.VIR_DOMAIN_XML_INACTIVE))
    )
    if live != persistent:  # A revert changes the disks of the persistent definition.
        message = "a change of the VM's volumes has not reached the guest: restart the VM first"
        raise BlixardError(Code.FAILED_PRECONDITION, message)
    delete(domain, name)  # an interrupted attempt may have left a snapshot without metadata
    actions = [
        {"type": "blockdev-snapshot-internal-sync", "data": {"device": node, "name": name}}
        for node in _nodes(domain).values()
    ]
    while_frozen(
        domain, lambda: qmp_command(domain, "transaction", actions=actions), quiesce=quiesce
    )


def delete(domain: Any, name: str) -> None:
    """Delete a snapshot from those disks of an active guest that have it."""
    for node in _nodes(domain).values():
        try:
            qmp_command(domain, "blockdev-snapshot-delete-internal-sync", device=node, name=name)
        except BlixardError as error:
            if not any(text in error.message for text in NOT_FOUND_TEXTS):
                raise


def define_metadata(domain: Any, snapshot: Element, *, disk_only: bool = False) -> None:
    """Register a snapshot that was just stored in the disks, as libvirt would have done.

    :param snapshot: a ``<domainsnapshot>`` with the name and the description.
    :param disk_only: describe the snapshot as that of a stopped guest.
    """
    state = "shutoff"
    flags = _PORTABLE_XML | (libvirt.VIR_DOMAIN_XML_INACTIVE if disk_only else 0)
    definition = from_xml(domain.XMLDesc(flags))
    snapshot.append(definition)
    if domain.isActive() and not disk_only:
        state = "running" if domain.state()[0] == libvirt.VIR_DOMAIN_RUNNING else "paused"
        inactive = from_xml(domain.XMLDesc(_PORTABLE_XML | libvirt.VIR_DOMAIN_XML_INACTIVE))
        inactive.tag = "inactiveDomain"
        snapshot.append(inactive)
    SubElement(snapshot, "state").text = state
    SubElement(snapshot, "creationTime").text = str(int(time.time()))
    SubElement(snapshot, "memory", snapshot="no" if state == "shutoff" else "internal")
    disks, included = SubElement(snapshot, "disks"), writable_sources(definition)
    for name in map(target, definition.iterfind("devices/disk")):
        SubElement(disks, "disk", name=name, snapshot="internal" if name in included else "no")
    domain.snapshotCreateXML(to_xml(snapshot), libvirt.VIR_DOMAIN_SNAPSHOT_CREATE_REDEFINE)


def load(connect: Any, snapshot: Element) -> Any:
    """Revert a stopped domain to a snapshot with memory. Return the paused virDomain."""
    live, inactive = snapshot.find("domain"), snapshot.find("inactiveDomain")
    assert live is not None, "a snapshot with memory has a definition"
    # createXML leaves the persistent definition unchanged, including the metadata that marks the
    # revert as pending.
    domain = connect.createXML(to_xml(live), libvirt.VIR_DOMAIN_START_PAUSED)
    try:
        _run_job(domain, "snapshot-load", snapshot.findtext("name", ""))
        with file_errors("writing the UEFI variables"):
            write_variables(domain)
        # Replace the persistent definition last, because that removes the metadata and so marks the
        # revert as done.
        persistent = live if inactive is None else inactive
        persistent.tag = "domain"
        connect.defineXMLFlags(to_xml(persistent), 0)
    except (BlixardError, libvirt.libvirtError):
        with suppress(libvirt.libvirtError):  # QEMU may have exited
            domain.destroy()
        raise
    return domain


def _nodes(domain: Any) -> dict[str, str]:
    sources = writable_sources(from_xml(domain.XMLDesc()))
    nodes = {
        node["node-name"] for node in qmp_command(domain, "query-named-block-nodes", flat=True)
    }
    return {name: top_node_name(source, nodes) for name, source in sources.items()}


def _run_job(domain: Any, command: str, name: str) -> None:
    _finish_job(domain)  # an interrupted attempt may have left a job
    nodes = _nodes(domain)
    devices = list(nodes.values())
    qmp_command(
        domain, command, job_id=_JOB_ID, tag=name, vmstate=nodes[ROOT_DISK], devices=devices
    )
    if error := _finish_job(domain):
        message = f"{command} failed in the QEMU process of {domain.name()}: {error}"
        raise BlixardError(Code.FAILED_PRECONDITION, message)


def _finish_job(domain: Any) -> str:
    """Wait for the snapshot job, if there is one, and dismiss it. Return its error; '' for none."""
    while jobs := [job for job in qmp_command(domain, "query-jobs") if job["id"] == _JOB_ID]:
        if jobs[0]["status"] == "concluded":
            qmp_command(domain, "job-dismiss", id=_JOB_ID)
            return str(jobs[0].get("error", ""))
        time.sleep(_POLL_SECONDS)  # poll, because this connection receives no events
    return ""
