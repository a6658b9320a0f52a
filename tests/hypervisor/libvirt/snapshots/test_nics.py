"""Parsing snapshots and their saved NICs, on libvirt's test driver."""

from __future__ import annotations

import pytest

pytest.importorskip("libvirt", reason="the Python binding of libvirt is not installed")

import libvirt

from blixard.hypervisor.libvirt.snapshots.operations import parse_snapshots, saved_nics
from blixard.hypervisor.libvirt.xml.nics import NETWORK, NicDefinition

MAC = "52:54:00:00:00:07"

DOMAIN = f"""<domain type="test"><name>web1</name><memory>1024</memory><os><type>hvm</type></os>
<devices><interface type="network"><mac address="{MAC}"/><source network="default"/></interface>
</devices></domain>"""


def test_only_a_snapshot_with_memory_has_saved_nics() -> None:
    connect = libvirt.open("test:///default")
    domain = connect.defineXML(DOMAIN)
    without_memory = domain.snapshotCreateXML("<domainsnapshot><name>s1</name></domainsnapshot>")
    assert saved_nics(without_memory.getXMLDesc()) == ()
    domain.create()
    with_memory = domain.snapshotCreateXML("<domainsnapshot><name>s2</name></domainsnapshot>")
    nic = NicDefinition(mac=MAC, kind=NETWORK, source="default")
    assert saved_nics(with_memory.getXMLDesc()) == (nic,)
    connect.close()


def test_snapshot_deleted_during_listing_is_omitted() -> None:
    connect = libvirt.open("test:///default")
    domain = connect.defineXML(DOMAIN)
    for name in ("s1", "s2"):
        domain.snapshotCreateXML(f"<domainsnapshot><name>{name}</name></domainsnapshot>")
    listed = domain.listAllSnapshots()
    domain.snapshotLookupByName("s1").delete()
    assert [snapshot.name for snapshot in parse_snapshots(listed)] == ["s2"]
    connect.close()
