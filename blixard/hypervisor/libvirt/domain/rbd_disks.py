"""Gives libvirt what QEMU needs to open RBD disks. Functions block, and may raise libvirtError.

A pool's key is an ephemeral secret: libvirt keeps the key only in memory, and passes it to QEMU in
encrypted form. libvirtd loses the secret when it restarts, so the secret is defined again before
each call that makes QEMU connect to Ceph.
"""

from __future__ import annotations

import base64
from collections.abc import Iterable
from typing import Any
from xml.etree.ElementTree import Element

import libvirt

from blixard.hypervisor.ceph import secure_mode
from blixard.hypervisor.host.rbd_names import is_rbd
from blixard.hypervisor.libvirt.xml import rbd
from blixard.hypervisor.libvirt.xml.rbd import ConnectionLookup
from blixard.hypervisor.libvirt.xml.text import from_xml, to_xml


def define_secrets(
    connect: Any, /, *, paths: Iterable[str], find_connection: ConnectionLookup
) -> None:
    """Define the secrets for those of `paths` that are RBD disks."""
    for connection in set(map(find_connection, filter(is_rbd, paths))):
        if connection.is_secure:
            secure_mode.install_configuration()
        secret = connect.secretDefineXML(rbd.secret_xml(connection))
        secret.setValue(base64.b64decode(connection.key))


def prepare(connect: Any, root: Element, find_connection: ConnectionLookup) -> bool:
    """Make the RBD disks of a domain or a disk ready to open. Return whether `root` has changed."""
    define_secrets(connect, paths=rbd.rbd_sources(root), find_connection=find_connection)
    return rbd.set_connections(root, find_connection)


def prepare_start(connect: Any, domain: Any, find_connection: ConnectionLookup) -> None:
    """Prepare the persistent definition, whose monitors or user may be outdated."""
    root = from_xml(domain.XMLDesc(libvirt.VIR_DOMAIN_XML_INACTIVE | libvirt.VIR_DOMAIN_XML_SECURE))
    if prepare(connect, root, find_connection):
        connect.defineXML(to_xml(root))
