"""Writes and reads the sources of RBD disks in domain XML. No I/O.

A source is first written with only the image's name. `set_connections` adds the monitors and the
user, which can change while the disk's path stays the same. The key is in a libvirt secret.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from uuid import UUID
from xml.etree.ElementTree import Element, SubElement

from blixard.hypervisor.ceph import secure_mode
from blixard.hypervisor.ceph.connection import CephConnection
from blixard.hypervisor.host import rbd_names
from blixard.hypervisor.libvirt.xml.text import from_xml, to_xml
from blixard.model.errors import BlixardError, Code

ConnectionLookup = Callable[[str], CephConnection]
"""Returns the connection to the pool of the RBD disk at a path."""


def no_connections(path: str) -> CephConnection:
    """Implement `ConnectionLookup` for a caller that knows no RBD pool."""
    raise BlixardError(Code.FAILED_PRECONDITION, f"the pool of the disk {path} is unknown")


def source_path(source: Element) -> str:
    """Return the path of a disk's source; '' unless it is a file or an RBD image of Blixard."""
    if source.get("protocol") != "rbd":
        return source.get("file", "")
    path = f"rbd:{source.get('name')}"
    return path if rbd_names.is_rbd(path) else ""


def rbd_sources(root: Element) -> dict[str, Element]:
    """Return the sources of the RBD disks in a domain or in a single disk, by path."""
    sources = (source for disk in root.iter("disk") for source in disk.iterfind("source"))
    return {path: source for source in sources if rbd_names.is_rbd(path := source_path(source))}


def set_connections(root: Element, find_connection: ConnectionLookup) -> bool:
    """Write the current connection settings into each RBD source. Return whether any differed."""
    changed = False
    for path, source in rbd_sources(root).items():
        connection, before = find_connection(path), _connection_settings(source)
        source[:] = [child for child in source if child.tag not in {"host", "config", "auth"}]
        for monitor in connection.monitors:
            SubElement(source, "host", _host_attributes(monitor))
        if connection.is_secure:
            SubElement(source, "config", file=str(secure_mode.CONFIGURATION))
        auth = SubElement(source, "auth", username=connection.user)
        SubElement(auth, "secret", type="ceph", uuid=secret_uuid(connection))
        changed |= _connection_settings(source) != before
    return changed


def with_connections(xml: str, find_connection: ConnectionLookup) -> str:
    """Return a definition after `set_connections`."""
    root = from_xml(xml)
    return to_xml(root) if set_connections(root, find_connection) else xml


def secret_uuid(connection: CephConnection) -> str:
    """Return the UUID of a pool's secret. A migration needs the same UUID on all hosts."""
    digest = hashlib.sha256(_secret_name(connection).encode()).digest()
    return str(UUID(bytes=digest[:16], version=4))


def secret_xml(connection: CephConnection) -> str:
    """Return the definition of a pool's secret, which libvirt neither stores nor reveals."""
    secret = Element("secret", ephemeral="yes", private="yes")
    SubElement(secret, "uuid").text = secret_uuid(connection)
    SubElement(SubElement(secret, "usage", type="ceph"), "name").text = _secret_name(connection)
    return to_xml(secret)


def _secret_name(connection: CephConnection) -> str:
    return f"blixard-{connection.pool_id}"


def _host_attributes(monitor: str) -> dict[str, str]:
    host, _, port = monitor.rpartition(":")
    if not host or monitor.endswith("]"):
        return {"name": monitor.strip("[]")}
    return {"name": host.strip("[]"), "port": port}


def _connection_settings(source: Element) -> list[dict[str, str]]:
    return [
        part.attrib for tag in ("host", "config", "auth", "secret") for part in source.iter(tag)
    ]
