"""The job by which a running guest's disks are read over NBD as they were when it began.

QEMU copies each block to a scratch file before the guest overwrites it. Functions that take a
``virConnect`` block and may raise libvirtError.

Sources: https://libvirt.org/formatbackup.html, https://libvirt.org/formatcheckpoint.html
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any
from xml.etree.ElementTree import Element, SubElement, tostring

import libvirt

from blixard.vm.libvirt import backups
from blixard.vm.libvirt.bitmaps import Survey, ask_qemu, forget_records, went_off

CHANGES = "changes"
"""The bitmap that the export of an incremental disk has."""
OVERLAY = "overlay"
"""The export that tells which blocks the root disk has of its own, where that is not incremental.

It is the disk as it is now, not at the checkpoint. That may name too much and never too little:
an overlay gives no block back to its image, not even one that the guest discards.
"""


def begin(
    connect: Any,
    /,
    *,
    uuid: str,
    owner: str,
    found: Survey,
    checkpoint: str,
    since: str,
    incremental: Collection[str],
    socket: str,
) -> backups.Began:
    """Take the checkpoint and serve each disk under its name.

    :param incremental: the names of the disks that have the bitmap `since`.
    """
    assert found.boot is not None
    domain = backups.running(connect, uuid, owner, found.boot)
    job, new = job_xml(found, since, incremental, socket), checkpoint_xml(found, checkpoint)
    try:
        backups.note(domain)
        if incremental:
            redefine = libvirt.VIR_DOMAIN_CHECKPOINT_CREATE_REDEFINE
            domain.checkpointCreateXML(checkpoint_xml(found, since, known=True), redefine)
        began = backups.begin_job(domain, job, new)
        forget_records(domain)
        root = found.disks[0]
        if root.name not in incremental:  # it goes with the job's server
            export = {"id": OVERLAY, "name": OVERLAY, "node_name": root.node}
            ask_qemu(domain, "block-export-add", type="nbd", allocation_depth=True, **export)
    except libvirt.libvirtError as error:
        if domain.isActive():
            raise
        raise went_off(uuid) from error
    return began


def job_xml(found: Survey, since: str, incremental: Collection[str], socket: str) -> str:
    """Pure."""
    root = Element("domainbackup", mode="pull")
    SubElement(root, "server", transport="unix", socket=socket)
    disks = SubElement(root, "disks")
    for one in found.disks:
        disk = SubElement(
            disks, "disk", name=one.name, backup="yes", type="file", exportname=one.name
        )
        if one.name in incremental:
            disk.attrib |= {"backupmode": "incremental", "incremental": since}
            disk.set("exportbitmap", CHANGES)
        SubElement(disk, "scratch", file=str(backups.scratch_file(found.directory, one.name)))
        SubElement(disk, "driver", type="qcow2")
    return tostring(root, encoding="unicode")


def checkpoint_xml(found: Survey, name: str, *, known: bool = False) -> str:
    """Pure. :param known: its bitmaps are there, and libvirt is only told of it."""
    root = Element("domaincheckpoint")
    SubElement(root, "name").text = name
    if known:
        SubElement(root, "creationTime").text = "1"
    disks = SubElement(root, "disks")
    for one in found.disks:
        if not one.read_only:
            SubElement(disks, "disk", name=one.name, checkpoint="bitmap", bitmap=name)
    return tostring(root, encoding="unicode")
