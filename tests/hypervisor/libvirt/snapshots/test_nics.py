"""Snapshots as libvirt's test driver has them: the cards of a guest, and which there are."""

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


def test_a_guest_in_memory_goes_on_with_the_cards_that_it_had() -> None:
    connect = libvirt.open("test:///default")
    domain = connect.defineXML(DOMAIN)
    off = domain.snapshotCreateXML("<domainsnapshot><name>s1</name></domainsnapshot>")
    assert saved_nics(off.getXMLDesc()) == ()
    domain.create()
    on = domain.snapshotCreateXML("<domainsnapshot><name>s2</name></domainsnapshot>")
    card = NicDefinition(mac=MAC, kind=NETWORK, source="default")
    assert saved_nics(on.getXMLDesc()) == (card,)
    connect.close()


def test_a_snapshot_that_goes_while_they_are_listed_is_not_there() -> None:
    connect = libvirt.open("test:///default")
    domain = connect.defineXML(DOMAIN)
    for name in ("s1", "s2"):
        domain.snapshotCreateXML(f"<domainsnapshot><name>{name}</name></domainsnapshot>")
    listed = domain.listAllSnapshots()
    domain.snapshotLookupByName("s1").delete()
    assert [one.name for one in parse_snapshots(listed)] == ["s2"]
    connect.close()
